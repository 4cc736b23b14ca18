"""A worker's side of the log, when its store does not show the write that the core has announced."""

from collections.abc import Callable

import pytest

from tests.support.memory_store import MemorySecondary
from tests.support.stack import NODE_ID, Stack
from wukong.channel.commands import PutChannel
from wukong.channel.ids import ChannelId
from wukong.node.feed_messages import CaughtUp, Entries, ToFeed, Written
from wukong.node.follower import Diverged, Follower
from wukong.node.node import Node
from wukong.node.origins import origin_of


class Worker:
    """Has joined a core that writes every entry."""

    def __init__(self, core: Stack, misses: Callable[[], bool] = lambda: False) -> None:
        self._core, self._store = core, MemorySecondary(core.store, misses)
        self.sent: list[ToFeed] = []
        self.follower = Follower(self._store, core.node.slot_count, self.sent.append, self._build)
        self.follower.handle(Written(core.node.applied()))

    def _build(self) -> Node:
        self.node = Node(
            node_id=origin_of(NODE_ID, 1),
            slot_count=self._core.node.slot_count,
            store=self._store,
            clock=self._core.clock,
            on_effects=lambda effects: None,
        )
        return self.node

    async def apply_change(self, uid: str) -> Written:
        """Returns the announcement of its write, which the worker has not got yet."""
        count = len(self._core.log.entries)
        await self._core.execute("g", PutChannel(ChannelId(2, "g"), None, [uid]))
        self.follower.handle(Entries(self._core.log.entries[count:]))
        return Written(self._core.node.applied())


async def test_a_worker_keeps_its_changes_until_its_store_shows_them(stack: Stack) -> None:
    worker = Worker(stack, iter([True, False]).__next__)
    hidden = await worker.apply_change("a")
    for _ in range(30):
        worker.follower.handle(hidden)
    assert worker.node.unwritten_bytes() > 0
    worker.follower.handle(await worker.apply_change("b"))
    assert (worker.node.unwritten_bytes(), worker.sent) == (0, 32 * [CaughtUp()])


async def test_a_worker_ends_when_its_store_stays_behind(stack: Stack) -> None:
    worker = Worker(stack, lambda: True)
    with pytest.raises(Diverged, match="does not show"):
        for number in range(30):
            worker.follower.handle(await worker.apply_change(f"u{number}"))


async def test_a_worker_ends_at_once_when_its_store_is_ahead(stack: Stack) -> None:
    worker = Worker(stack)
    written = await worker.apply_change("a")
    await stack.execute("g", PutChannel(ChannelId(2, "g"), None, ["b"]))
    with pytest.raises(Diverged, match="ahead"):
        worker.follower.handle(written)
