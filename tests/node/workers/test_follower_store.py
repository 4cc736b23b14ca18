"""A follower over a real secondary of RocksDB, whose primary flushes and compacts."""

from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.stack import Stack
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId
from wukong.node.node import Node
from wukong.node.proposals.origins import origin_of
from wukong.node.workers.feed_messages import Entries, Written
from wukong.node.workers.follower import Diverged, Follower, SlotReplaced
from wukong.store.rocks import RocksStore


class Environment:
    def __init__(self, core: Stack, secondary: RocksStore) -> None:
        self.core, self.secondary = core, secondary
        self.follower = Follower(secondary, 1, lambda message: None, self._build)
        self.announce_write()

    def _build(self) -> Node:
        origin, clock = origin_of(self.core.node.node_id, 1), self.core.clock
        self.worker = Node(node_id=origin, slot_count=1, store=self.secondary, clock=clock, on_effects=lambda _: None)
        return self.worker

    async def change(self, name: str) -> None:
        known = len(self.core.log.entries)
        await self.core.execute(0, PutChannel(ChannelId(2, "room"), None, [name]))
        self.follower.handle(Entries(self.core.log.entries[known:]))

    def announce_write(self) -> None:
        self.follower.handle(Written(self.core.node.applied()))

    def assert_same_rows(self) -> None:
        assert self.worker._views[0].scan() == self.core.node._views[0].scan()


@pytest.fixture
async def env(tmp_path: Path) -> AsyncIterator[Environment]:
    with closing(RocksStore(tmp_path / "store")) as primary:
        core = await Stack(slot_count=1, store=primary).start()  # type: ignore[arg-type]
        with closing(RocksStore(tmp_path / "store", secondary_path=tmp_path / "worker")) as secondary:
            yield Environment(core, secondary)


@pytest.mark.slow
async def test_a_worker_outlasts_a_compaction_between_a_write_and_its_catch_up(env: Environment) -> None:
    await env.change("ann")
    env.core.store.compact(b"", b"\xff")
    # The core repeats this while it is idle.
    for _ in range(100):
        env.announce_write()
        env.assert_same_rows()
    await env.change("ben")
    env.announce_write()
    env.assert_same_rows()
    assert env.worker.unwritten_bytes() == 0


async def test_a_worker_ends_if_its_store_keeps_missing_writes(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(env.secondary, "catch_up", lambda: None)
    with pytest.raises(Diverged, match="cannot see the latest database writes"):
        for number in range(100):
            await env.change(f"user-{number}")
            env.announce_write()
            env.assert_same_rows()


async def test_a_worker_ends_at_once_if_its_store_is_ahead(env: Environment) -> None:
    await env.change("ann")
    written = Written(env.core.node.applied())
    await env.core.execute(0, PutChannel(ChannelId(2, "room"), None, ["ben"]))
    with pytest.raises(Diverged, match="ahead"):
        env.follower.handle(written)


async def test_a_worker_notices_that_a_snapshot_has_replaced_a_slot_before_its_core_ends_it(env: Environment) -> None:
    await env.change("ann")
    generations = env.core.node.generations
    generations.activate(0, generations.stage(0))
    generations.delete(0, 0)
    with pytest.raises(SlotReplaced):
        env.announce_write()
