"""Data, load and commands for scenarios that back up and restore a server."""

import asyncio
import contextlib
import json
import random
from collections.abc import AsyncIterator, Iterator
from typing import Any

from tests.scenarios.conftest import open_clients
from tests.support.forkserver import run_wukong
from tests.support.http import Api
from tests.support.server import ServerProcess
from tests.support.traffic import ticks
from tests.support.wire import GROUP, SUCCESS

GROUPS = [f"group-{number}" for number in range(6)]
UIDS = [f"user-{number}" for number in range(12)]
LIMIT_S = 60


async def wukong(*arguments: object, status: int = 0) -> Any:
    """Run a command and return its JSON output."""
    code, out, err = await asyncio.to_thread(run_wukong, *arguments, "--json")
    assert code == status, (arguments, code, out[-2_000:], err[-2_000:])
    return json.loads(out)


@contextlib.contextmanager
def started(*nodes: ServerProcess) -> Iterator[None]:
    """Run the servers. Each must exit with status 0 and log no problems."""
    try:
        for node in nodes:
            node.start()
        yield
        for node in nodes:
            assert node.stop() == 0
            assert node.complaints() == [], node.complaints()
    finally:
        for node in nodes:
            node.kill()


async def fill(api: Api, rng: random.Random, messages: int) -> None:
    """Create groups, allow and deny lists, a ban, messages and read positions."""
    for group in GROUPS:
        await api.create(group, rng.sample(UIDS, 8))
        await api.add(group, ["sender", rng.choice(UIDS)])
        await api.remove(group, [rng.choice(UIDS)])
    for uid in UIDS[:4]:
        await api.change_list("blacklist_add", uid, rng.sample(UIDS, 3), kind=1)
        await api.change_list("whitelist_add", uid, rng.sample(UIDS, 3), kind=1)
    await api.create(UIDS[0], kind=1, send_ban=1)
    for number in range(messages):
        await api.send("sender", rng.choice(GROUPS), b"%d %s" % (number, rng.randbytes(rng.randrange(200))))
    for uid in UIDS:
        body = {"uid": uid, "channel_id": GROUPS[0], "channel_type": GROUP, "unread": 1}
        await api.post("/conversations/setUnread", body)


class Load:
    """Background writes. acknowledged: (group, payload), in the order of the responses."""

    def __init__(self, api: Api, rng: random.Random) -> None:
        self._api, self._rng = api, rng
        self.acknowledged: list[tuple[str, bytes]] = []
        self.added: list[tuple[str, str]] = []
        self._stop = asyncio.Event()

    async def _send(self, sender: int) -> None:
        async for number in ticks(self._stop, per_second=100, fast=100):
            group, payload = self._rng.choice(GROUPS), b"load %d %d" % (sender, number)
            await self._api.send("sender", group, payload)
            self.acknowledged.append((group, payload))

    async def _add(self) -> None:
        async for number in ticks(self._stop, per_second=100, fast=100):
            group, uid = self._rng.choice(GROUPS), f"late-{number}"
            await self._api.add(group, [uid])
            self.added.append((group, uid))
            await self._api.change_list("blacklist_add", self._rng.choice(UIDS), [uid], kind=1)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as tasks:
            for sender in range(4):
                tasks.create_task(self._send(sender))
            tasks.create_task(self._add())
            try:
                yield
            finally:
                self._stop.set()


async def until(count: int, of: list[Any]) -> None:
    async with asyncio.timeout(LIMIT_S):
        while len(of) < count:
            await asyncio.sleep(0.01)


async def check_use(api: Api, node: ServerProcess, group: str) -> None:
    """Check that clients can log in, send and receive, and that seqs continue without a gap."""
    before = await api.history("sender", group)
    async with open_clients() as clients:
        client = await clients.connect("sender", to=node)
        reader = await clients.connect("reader", to=node)
        await api.add(group, ["reader"])
        ack = await client.send(group, b"after the restore", kind=GROUP)
        assert ack.reason_code == SUCCESS
        assert ack.message_seq == len(before) + 1
        assert ack.message_id > max(each["message_id"] for each in before)
        await reader.until_received(1, LIMIT_S)
        assert [each.payload for each in reader.received] == [b"after the restore"]
    assert [each["message_seq"] for each in await api.history("sender", group)] == [*range(1, len(before) + 2)]
