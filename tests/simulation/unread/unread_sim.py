"""Deterministic simulation of msg.unread: random requests, faults and restores. A run ends with a violation.

python -m tests.simulation.unread.unread_sim --first 1 --count 100 [--episodes 10]
"""

import asyncio
import json
import sys
from base64 import b64encode
from collections.abc import Mapping
from math import inf
from random import Random
from typing import Any

from tests.simulation.files.cluster import NODE_IDS, Cluster, run_command_line
from tests.simulation.unread.world import CHATS, USERS, Text, World
from tests.support.stack import Stack
from wukong.channel.commands import PutSettings
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings, encode
from wukong.webhook.sender import Options, WebhookSender
from wukong.webhook.transport import DeliveryFailed, Outcome

EPISODES = 4
DELAY_S = 10
_SETTINGS = Settings(webhook_on=True, webhook_events=["msg.unread"], format=NEWEST_FORMAT, unread_after_s=DELAY_S)
_FAULTY_S, _HEALTHY_S = 80, 80
_BARRIER_LIMIT_S = 5
"""A request can show the state from when its barrier began."""
_FORGOTTEN = "eve"
"""Only this user is forgotten, and has neither blocks nor a ban, so that the world needs no rules for those."""


class Simulation:
    """One request at a time, to any node, while nodes and the back end fail. Is also that back end."""

    name = "back end"

    def __init__(self, random: Random) -> None:
        self.cluster, self._random = Cluster(random, self._run_sender), random
        self._world = World()
        self._periods: list[tuple[World, float, float]] = [(World(), 0, inf)]
        """Each state, from the start of the request that made it to the end of the next one."""
        self._timeline = [World()]
        """The states that no restore has undone."""
        self._attempts: list[tuple[dict[str, Any], float, float]] = []
        """Each request's body, when it came, and the oldest time whose state it may show."""
        self._accepted: list[dict[str, Any]] = []
        self._texts: dict[str, Text] = {}
        self._back_end_fault = ""
        self._faulty_node = 0
        self._frozen_s = (inf, inf)
        self._has_request = asyncio.Event()

    @property
    def _now_s(self) -> float:
        return self.cluster.scheduler.now

    async def _run_sender(self, stack: Stack) -> None:
        await stack.execute(0, PutSettings(encode(_SETTINGS)))
        options = {"options": Options(), "clock": stack.clock, "rng": self._random}
        stack.node.webhooks = sender = WebhookSender(node=stack.node, main=self, agent=None, **options)
        sender.start()

    async def run(self, episodes: int) -> None:
        for node_id in NODE_IDS:
            self.cluster.start(node_id)
        await asyncio.sleep(2)
        for chat in CHATS:
            await self._call("/channel", chat, subscribers=USERS)
        for _ in range(episodes):
            faults = asyncio.create_task(self._inject_faults())
            backups = []
            while not faults.done():
                await self._act()
                backups.append((list(self.cluster.entries), len(self._timeline)))
                await asyncio.sleep(self._random.expovariate(1.2))
            await faults
            if self._random.random() < 0.4:
                await asyncio.sleep(self._random.choice((0, _HEALTHY_S)))
                self._restore(*self._random.choice(backups[-30:]))
            await asyncio.sleep(_HEALTHY_S)
            self._check_attempts()
            self._check_due_users()
        self.cluster.scheduler.stop()

    # -- users and their back end --

    async def _call(self, path: str, chat: str = "", **fields: Any) -> Any:
        """Repeat a request until a node confirms it."""
        body = json.dumps(({"channel_id": chat, "channel_type": 2} if chat else {}) | fields).encode()
        while True:
            node_id = self._random.choice([each for each in NODE_IDS if each != self._faulty_node])
            response = await self.cluster.processes[node_id].call("POST", path, [body], len(body))
            if response.status == 200:
                self.cluster.counts[path] += 1
                return json.loads(response.body)
            if response.status not in (0, 503):
                self.cluster.report(f"{path}: {response}")
            await asyncio.sleep(0.3)

    async def _act(self) -> None:
        random, began_s = self._random, self._now_s
        actions = {self._send: 12, self._read: 4, self._recall: 2, self._mute: 1.5, self._block: 1}
        actions |= {self._leave_or_join: 1, self._ban: 0.7, self._forget: 0.4}
        (action,) = random.choices(list(actions), list(actions.values()))
        await action(random.choice(CHATS), random.choice(USERS))
        self._record(began_s)

    def _record(self, began_s: float) -> None:
        self._periods[-1] = (*self._periods[-1][:2], self._now_s)
        self._periods.append((self._world.copy(), began_s, inf))
        self._timeline.append(self._periods[-1][0])

    async def _send(self, chat: str, uid: str) -> None:
        if (chat, uid) not in self._world.read_seqs:
            return
        text, mentioned, began_s = f"text {len(self._texts)}", self._random.choice((*USERS, *[""] * 15)), self._now_s
        payload = json.dumps({"type": 1, "content": text, "mention": {"uids": [mentioned]}}).encode()
        sent = await self._call(
            "/message/send", chat, from_uid=uid, payload=b64encode(payload).decode(), client_msg_no=text
        )
        seq, message_id = sent["data"]["message_seq"], sent["data"]["message_idstr"]
        self._texts[text] = Text(text, chat, seq, message_id, uid, mentioned, began_s, self._now_s)
        self._world.texts.append(self._texts[text])
        self._world.read_seqs[chat, uid] = seq

    async def _read(self, chat: str, uid: str) -> None:
        if (chat, uid) in self._world.read_seqs:
            await self._call("/conversations/clearUnread", chat, uid=uid)
            self._world.read_seqs[chat, uid] = self._world.last_seq(chat)

    async def _recall(self, chat: str, uid: str) -> None:
        for text in self._world.texts[-self._random.randint(1, 8) :][:1]:
            await self._call("/message/revoke", text.chat, message_id=text.message_id)
            self._world.recalled.add(text.text)

    async def _mute(self, chat: str, uid: str) -> None:
        if (chat, uid) in self._world.read_seqs:
            self._world.muted ^= {(chat, uid)}
            await self._call("/conversations/set", chat, uid=uid, muted=int((chat, uid) in self._world.muted))

    async def _block(self, chat: str, uid: str) -> None:
        if _FORGOTTEN not in (pair := (uid, self._random.choice(USERS))) and uid != pair[1]:
            self._world.blocks ^= {pair}
            path = "/channel/blacklist_add" if pair in self._world.blocks else "/channel/blacklist_remove"
            await self._call(path, channel_id=uid, channel_type=1, uids=[pair[1]])

    async def _ban(self, chat: str, uid: str) -> None:
        if self._world.banned:
            await self._call("/user/unban", uid=self._world.banned.pop())
        elif uid != _FORGOTTEN:
            await self._call("/user/ban", uid=uid)
            self._world.banned.add(uid)

    async def _leave_or_join(self, chat: str, uid: str) -> None:
        read_seqs = self._world.read_seqs
        absent = [(each, user) for each in CHATS for user in USERS if (each, user) not in read_seqs]
        if absent and self._random.random() < 0.7:
            chat, uid = self._random.choice(absent)
            await self._call("/channel/subscriber_add", chat, subscribers=[uid])
            read_seqs[chat, uid] = self._world.last_seq(chat)
        else:
            await self._call("/channel/subscriber_remove", chat, subscribers=[uid])
            read_seqs.pop((chat, uid), None)

    async def _forget(self, chat: str, uid: str) -> None:
        page = await self._call("/user/forget", uid=_FORGOTTEN)
        while page["cursor"]:
            page = await self._call("/user/forget", uid=_FORGOTTEN, cursor=page["cursor"])
        for each in CHATS:
            self._world.read_seqs.pop((each, _FORGOTTEN), None)
            self._world.muted.discard((each, _FORGOTTEN))

    async def post(self, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        """Receive a webhook request."""
        item, oldest_s = json.loads(body), self._now_s - _BARRIER_LIMIT_S
        if self._frozen_s[0] < self._now_s and oldest_s < self._frozen_s[1]:
            oldest_s = self._frozen_s[0] - _BARRIER_LIMIT_S
        self._attempts.append((item, self._now_s, oldest_s))
        self._has_request.set()
        await asyncio.sleep(self._random.uniform(0, 0.3))
        if self._back_end_fault == "down":
            raise DeliveryFailed("connection refused", Outcome.UNREACHABLE)
        self._accepted.append(item)
        if self._back_end_fault == "flaky" and self._random.random() < 0.3:
            raise DeliveryFailed("no response", Outcome.UNANSWERED)

    # -- faults --

    async def _inject_faults(self) -> None:
        """Faults of a node, often right after it has sent an event, and of the back end."""
        cluster, random, end_s = self.cluster, self._random, self._now_s + _FAULTY_S
        while self._now_s < end_s:
            self._back_end_fault = random.choice(("", "", "down", "down", "flaky"))
            self._has_request.clear()
            await asyncio.wait([asyncio.create_task(self._has_request.wait())], timeout=random.uniform(0, 10))
            fault = random.choice(("kill", "freeze", "isolate", "hand over"))
            node_id = self._faulty_node = random.choice((cluster.leader, cluster.leader, random.choice(NODE_IDS)))
            cluster.counts[fault] += 1
            if fault == "kill":
                cluster.processes[node_id].kill()
            elif fault == "freeze":
                self._frozen_s = self._now_s, inf
                cluster.processes[node_id].loop.hold()
            elif fault == "isolate":
                cluster.isolated.add(node_id)
            await asyncio.sleep(random.uniform(0.3, 2))
            if cluster.leader == node_id:
                cluster.elect(random.choice([each for each in NODE_IDS if each != node_id]))
            await asyncio.sleep(random.uniform(0, 20))
            if fault == "kill":
                cluster.start(node_id)
            elif fault == "freeze":
                self._frozen_s = self._frozen_s[0], self._now_s
                cluster.processes[node_id].loop.resume()
            cluster.isolated.clear()
            cluster.replicate()
            await asyncio.sleep(_BARRIER_LIMIT_S)
        self._back_end_fault, self._faulty_node = "", 0

    def _restore(self, entries: list[Any], state_count: int) -> None:
        self.cluster.counts["restore"] += 1
        self.cluster.restore(entries)
        del self._timeline[state_count:]
        self._world = self._timeline[-1].copy()
        self._record(self._now_s)

    # -- judging --

    def _check_attempts(self) -> None:
        """Each request was true and not early, and a repeat had the same id."""
        ids: dict[tuple[str, str], str] = {}
        subjects: dict[str, tuple[str, str]] = {}
        for item, at_s, oldest_s in self._attempts:
            text, uid, event_id = self._texts[item["text"]], item["uid"], item["event_id"]
            worlds = (world for world, since_s, until_s in self._periods if since_s <= at_s and oldest_s <= until_s)
            if not any(world.counts(text, uid) for world in worlds):
                self.cluster.report(f"at {at_s:.3f} s, the user was not due: {item}")
            if (item["channel_id"], item["message_seq"], item["from_uid"]) != (text.chat, text.seq, text.sender):
                self.cluster.report(f"{item} is not about {text}")
            if at_s < text.began_s + DELAY_S / 2:
                self.cluster.report(f"at {at_s:.3f} s, it was too early for {item}")
            if ids.setdefault((uid, text.text), event_id) != event_id:
                self.cluster.report(f"a repeat has another id: {item}")
            if subjects.setdefault(event_id, (uid, text.chat)) != (uid, text.chat):
                self.cluster.report(f"two events share an id: {item}")
        accepted_ids = {item["event_id"] for item in self._accepted}
        self.cluster.counts["event"] = len(accepted_ids)
        self.cluster.counts["repeat"] = len(self._accepted) - len(accepted_ids)

    def _check_due_users(self) -> None:
        """A message that has always counted for a user is covered by an event of its period."""
        for text in self._world.texts:
            since_sent = [world for world in self._timeline if text in world.texts]
            for uid in [uid for uid in USERS if all(world.counts(text, uid) for world in since_sent)]:
                self.cluster.counts["due user"] += 1
                events = [item for item in self._accepted if item["uid"] == uid and self._is_near(item, text)]
                is_only_unread = since_sent[0].read_seqs[text.chat, uid] == text.seq - 1
                if not any(item["is_first"] or not is_only_unread for item in events):
                    self.cluster.report(f"{uid} has no event, or no first one, for {text}: {events}")

    def _is_near(self, item: dict[str, Any], text: Text) -> bool:
        named = self._texts[item["text"]]
        apart_s = max(named.began_s - text.confirmed_s, text.began_s - named.confirmed_s)
        is_preferred = named.seq >= text.seq or named.mentioned == item["uid"]
        return named.chat == text.chat and is_preferred and apart_s <= DELAY_S / 2 + 1


def run_seed(seed: int, episodes: int = EPISODES) -> Cluster:
    """Run one simulation. The result has its `violations` and `counts`."""
    simulation = Simulation(Random(seed))
    simulation.cluster.run(simulation.run(episodes), 1_000 + episodes * 400)
    return simulation.cluster


if __name__ == "__main__":
    sys.exit(run_command_line(run_seed, EPISODES, __doc__))
