"""Programs with default options get exactly the messages of their memberships, while nodes are killed."""

import asyncio
import random
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.scenarios.chats.conftest import SECRET
from tests.scenarios.chats.receivers import JsReceiver, PythonReceiver
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.seeds import seeds
from tests.support.waiting import until
from wukong.client import AdminClient, ApiUnavailable, text_payload
from wukong.constants import GROUP

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1_200)]
GROUPS = [f"group{number}" for number in range(8)]
PROGRAMS_PER_LANGUAGE = 3
REPLIES = "-replies"
"""Ends the name of the row that has the replies in all threads of a group."""


async def repeat[T](request: Callable[[], Awaitable[T]]) -> T:
    while True:
        with suppress(ApiUnavailable):
            return await request()
        await asyncio.sleep(0.05)


class Site:
    """The backend changes each group one request at a time, so it knows the members at each message."""

    def __init__(self, cluster: ClusterProcesses, admin: AdminClient, seed: int) -> None:
        self.cluster, self.admin, self.random = cluster, admin, random.Random(seed)
        self.programs = {
            (uid := f"{kind}{number}"): program(kind, SimpleNamespace(uid=uid))
            for kind, program in (("python-calls", PythonReceiver), ("js", JsReceiver))
            for number in range(PROGRAMS_PER_LANGUAGE)
        }
        self.members: defaultdict[str, set[str]] = defaultdict(set)
        self.expected: dict[str, defaultdict[str, list[str]]] = {uid: defaultdict(list) for uid in self.programs}
        self.root_ids: defaultdict[str, list[int]] = defaultdict(list)
        self.message_count = self.delivery_count = 0

    async def start(self, uid: str) -> None:
        program, nodes = self.programs[uid], self.random.sample(list(self.cluster), 3)
        ports = [node.ws_port if isinstance(program, JsReceiver) else node.tcp_port for node in nodes]
        await program.start(",".join(f"127.0.0.1:{port}" for port in ports), "now")

    async def send(self, group: str, root_id: int = 0) -> None:
        self.message_count += 1
        word, row = str(self.message_count), group + REPLIES * bool(root_id)
        options = {"from_uid": "office", "client_msg_no": word, "thread_root_message_id": root_id}
        sent = await repeat(partial(self.admin.send_message, group, GROUP, text_payload(f"{word} {row}"), **options))
        if not root_id:
            self.root_ids[group].append(sent.message_id)
        for uid in self.members[group]:
            self.expected[uid][row].append(word)
        self.delivery_count += len(self.members[group])

    async def change(self, group: str, uid: str) -> None:
        request = self.admin.remove_subscribers if uid in self.members[group] else self.admin.add_subscribers
        await repeat(partial(request, group, GROUP, [uid]))
        self.members[group] ^= {uid}

    async def run_group(self, group: str, delivery_count: int) -> None:
        while self.delivery_count < delivery_count:
            uid, choice = self.random.choice(list(self.programs)), self.random.random()
            if choice < 0.15:
                await self.change(group, uid)
            elif choice < 0.2 and uid in self.members[group]:
                # Another device of the user reads the chat.
                await repeat(partial(self.admin.clear_unread, uid, group, GROUP))
            elif choice > 0.7 and self.root_ids[group]:
                await self.send(group, self.random.choice(self.root_ids[group][-5:]))
            else:
                await self.send(group)

    async def send_until(self, delivery_count: int) -> None:
        await asyncio.gather(*(self.run_group(group, delivery_count) for group in GROUPS))

    async def run_round(self, delivery_count: int) -> None:
        """Kill a node amid the traffic, while one program of each language is down and later resumes."""
        first, uids = self.delivery_count, list(self.programs)
        resuming = [self.random.choice(uids[:PROGRAMS_PER_LANGUAGE]), self.random.choice(uids[PROGRAMS_PER_LANGUAGE:])]
        victim = self.cluster[self.random.choice([self.cluster.busiest_leader(), self.random.randint(1, 3)])]
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.send_until(first + delivery_count))
            await until(lambda: self.delivery_count > first + delivery_count // 4)
            await asyncio.gather(*(self.programs[uid].stop() for uid in resuming))
            victim.kill()
            await until(lambda: self.delivery_count > first + delivery_count // 2)
            await asyncio.gather(asyncio.to_thread(victim.start), *map(self.start, resuming))
        await asyncio.to_thread(self.cluster.wait_healthy)

    def received(self) -> dict[str, Any]:
        return {uid: program.words for uid, program in self.programs.items()}


@pytest.mark.parametrize("seed", seeds([1]))
@pytest.mark.parametrize(
    ("slot_count", "round_count", "deliveries_per_round"),
    [(3, 2, 1_000), *(pytest.param(count, 12, 2_500, marks=pytest.mark.exhaustive) for count in (1, 6))],
)
async def test_members_who_come_and_go_get_exactly_the_messages_of_their_memberships(
    tmp_path: Path, seed: int, slot_count: int, round_count: int, deliveries_per_round: int
) -> None:
    own = {"slotCount": slot_count, "searchOn": False, "tokenSecret": SECRET, "userCalls": ["read"]}
    with running_cluster(tmp_path, settings={"tokenAuthOn": True, "wukong": own}, proxied=False) as cluster:
        async with AdminClient([node.http_url for node in cluster]) as admin:
            site = Site(cluster, admin, seed)
            try:
                await asyncio.gather(*map(site.start, site.programs))
                for _ in range(round_count):
                    await site.run_round(deliveries_per_round)
                with suppress(TimeoutError):
                    await until(lambda: site.received() == site.expected)
            finally:
                await asyncio.gather(*(each.stop() for each in site.programs.values()), return_exceptions=True)
    print(f"{site.delivery_count} deliveries of {site.message_count} messages")
    for uid, rows in site.received().items():
        for row in rows.keys() | site.expected[uid].keys():
            assert rows.get(row) == site.expected[uid][row], f"{uid} in {row}"
