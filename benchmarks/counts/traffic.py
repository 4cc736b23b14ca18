"""The site's traffic: what fills an empty server, and the operations of a day."""

import base64
import itertools
import json
import random
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from benchmarks.counts.apps import Apps, CallingApps
from benchmarks.counts.clients import BackEnd, BinaryClient
from benchmarks.counts.lockstep import Steps
from benchmarks.counts.network import Network
from benchmarks.counts.plan import Job
from benchmarks.day_mix import Site, draw_payload
from wukong.constants import GROUP, PERSON

THREAD = 13
"""The commit that is measured may lack this constant."""
SCALE = 0.05
PAIRS_COUNT = 32
GROUP_MESSAGES_COUNT = 40
CLUBS = [f"club {number}" for number in range(8)]
"""Groups that get new members."""


class Traffic:
    """The clients of the site, and what they do."""

    def __init__(self, network: Network, job: Job) -> None:
        self.site = Site(SCALE)
        self.back_end = BackEnd(network, job.http_ports, job.webhook_port)
        self._network = network
        self._tcp_ports = itertools.cycle(job.tcp_ports)
        self.apps = Apps(self.site, network, self.back_end, self._tcp_ports)
        self.calling_apps = CallingApps(self.site, network, self.back_end, self._tcp_ports)
        self._online: dict[str, BinaryClient] = {}
        self._busy_uids: set[str] = set()
        self._roots: dict[str, list[int]] = {}

    def connect(self, uids: Iterable[str]) -> Steps[None]:
        """Log in users who stay online."""

        def log_in(uid: str) -> Steps[None]:
            client = self._online[uid] = BinaryClient(self._network, next(self._tcp_ports))
            yield from client.log_in(uid)
            # The node derives a connection's key at its first packet.
            yield from client.ping()

        return self._network.run(map(log_in, dict.fromkeys(uids)), 64)

    def _send(
        self, rng: random.Random, uid: str, channel_id: str, channel_type: int, *, by_http: bool = False
    ) -> Steps[str]:
        """Send a text, over the user's connection if there is one. Returns its client_msg_no."""
        number, payload = rng.randbytes(16).hex(), draw_payload(rng)
        if by_http or uid not in self._online:
            fields = {"from_uid": uid, "channel_id": channel_id, "channel_type": channel_type, "client_msg_no": number}
            encoded = base64.b64encode(payload).decode()
            yield from self.back_end.post("/message/send", header={"red_dot": 1}, payload=encoded, **fields)
        else:
            yield from self._online[uid].send(channel_id, channel_type, number, payload)
        return number

    def _wait_for_push(self, send: Steps[str]) -> Steps[None]:
        number = yield from send
        while number not in self.back_end.pushed:
            yield

    def _create_group(self, group: str) -> Steps[None]:
        yield from self.back_end.post("/channel", channel_id=group, channel_type=GROUP)
        members = self.site.members.get(group, [])
        for start in range(0, len(members), 1_000):
            yield from self.back_end.add_members(group, members[start : start + 1_000])

    def fill(self) -> Steps[None]:
        """Store the site's tokens, groups and messages in empty nodes."""
        site, run, rng = self.site, self._network.run, random.Random("fill")
        yield from run(map(self.back_end.set_token, [*site.peers, *site.online, *site.offline[:200]]), 64)
        yield from run(map(self._create_group, [*site.members, *CLUBS]), 4)
        yield from self.connect([*site.peers, *(members[0] for members in site.members.values())])
        pairs = [(uid, peer) for uid, peers in site.peers.items() for peer in peers]
        pairs += self._pair_with(site.online) + self._pair_with(site.offline)
        sends = [(uid, peer, PERSON) for uid, peer in pairs for _ in range(rng.randint(1, 13))]
        sends += [(uids[0], group, GROUP) for group, uids in site.members.items() for _ in range(GROUP_MESSAGES_COUNT)]
        sends += [(peer, uid, PERSON) for uid, peer in pairs]
        yield from self._network.wait_for_whole_second()
        yield from run((self._send(rng, *each) for each in sends), 128)
        while self._online:
            self._network.close(self._online.popitem()[1].socket)

    def _pair_with(self, peers: list[str]) -> list[tuple[str, str]]:
        return list(zip(self.site.online[:PAIRS_COUNT], reversed(peers), strict=False))

    def list_operations(self, apps: Apps, seed: str) -> dict[str, Callable[[], Steps[object]]]:
        """The operations by name. Their users, chats and texts depend only on the seed and on their order."""
        site, rng, cycle = self.site, random.Random(seed), itertools.cycle
        users = {chats: cycle(uids) for chats, uids in site.apps.items()}
        groups = {size: cycle(ids) for size, ids in site.groups.items()}
        online_pairs, offline_pairs = cycle(self._pair_with(site.online)), cycle(self._pair_with(site.offline))
        chat_kinds = cycle([(PERSON, site.peers), (GROUP, site.groups_of)])
        threaded_groups = cycle(site.groups[20][:2])
        online, offline, clubs = cycle(self._online.values()), cycle(site.offline), cycle(CLUBS)

        def use_app(chats: int, action: Callable[[str], Steps[object]]) -> Steps[None]:
            uid = next(users[chats])
            return self._run_alone(uid, action(uid))

        def use_chat(action: Callable[[str, dict[str, Any]], Steps[object]]) -> Steps[None]:
            kind, ids = next(chat_kinds)
            return use_app(50, lambda uid: action(uid, {"channel_id": rng.choice(ids[uid]), "channel_type": kind}))

        def send_to_group(size: int) -> Steps[None]:
            group = next(groups[size])
            return self._wait_for_push(self._send(rng, site.members[group][0], group, GROUP))

        def reply() -> Steps[None]:
            group, roots = next(threaded_groups), self._roots
            members = site.members[group]
            # The roots' author follows, and is offline.
            author = next(uid for uid in members if uid not in self._online)
            while len(roots.setdefault(group, [])) < 2:
                fields = {"from_uid": author, "channel_id": group, "channel_type": GROUP, "payload": "e30="}
                answer = yield from self.back_end.post("/message/send", **fields)
                roots[group].append(json.loads(answer)["message_id"])
            name = base64.urlsafe_b64encode(group.encode()).decode().rstrip("=")
            thread = f"t1/{GROUP}/{rng.choice(roots[group][:2])}/{name}"
            yield from self._wait_for_push(self._send(rng, members[0], thread, THREAD))

        return {
            "reply_20": reply,
            **{f"start_{chats}": partial(use_app, chats, apps.start) for chats in site.apps},
            **{f"first_sync_{chats}": partial(use_app, chats, apps.first_sync) for chats in site.apps},
            **{f"group_{size}": partial(send_to_group, size) for size in site.groups},
            "login_50": partial(use_app, 50, partial(apps.start, syncs=False)),
            "history": partial(use_chat, apps.history),
            "clear_unread": partial(use_chat, apps.clear_unread),
            **dict.fromkeys(("send_online", "pairs"), lambda: self._send(rng, *next(online_pairs), PERSON)),
            "send_offline": lambda: self._wait_for_push(self._send(rng, *next(offline_pairs), PERSON)),
            "http_send": lambda: self._wait_for_push(self._send(rng, *next(offline_pairs), PERSON, by_http=True)),
            "ping": lambda: next(online).ping(),
            "token": lambda: self.back_end.set_token(next(offline)),
            "subscriber_add": lambda: self.back_end.add_members(next(clubs), [rng.randbytes(16).hex()]),
        }

    def _run_alone(self, uid: str, operation: Steps[object]) -> Steps[None]:
        """Run one operation of a user at a time, because a second login would close the first."""
        while uid in self._busy_uids:
            yield
        self._busy_uids.add(uid)
        yield from operation
        self._busy_uids.remove(uid)
