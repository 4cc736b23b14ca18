"""Snapshot transfers between nodes: complete, exactly as of their index, over any network."""

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.node.snapshots.environment import (
    MEMBERS,
    SLOT_COUNT,
    Environment,
    fill,
    in_virtual_time,
    rows_of,
)
from tests.support.memory_store import MemoryStore
from tests.support.seeds import seeds
from wukong.node.node import APPLIED_KEY
from wukong.node.snapshots.options import SnapshotOptions
from wukong.raft.log import Snapshot
from wukong.store.interface import Store, StoreView
from wukong.store.rocks import RocksStore

pytestmark = pytest.mark.slow


@pytest.fixture(params=["memory", "rocks"])
def stores(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[Store]]:
    made: list[Store] = [
        MemoryStore() if request.param == "memory" else RocksStore(tmp_path / str(number)) for number in range(3)
    ]
    yield made
    for store in made:
        store.close()


@pytest.mark.parametrize("count", [0, 1, 63, 64, 65, 1000])
@in_virtual_time
async def test_a_slot_is_transferred_exactly_and_other_slots_are_unchanged(
    env: Environment, stores: list[Store], count: int
) -> None:
    leader, follower = env.pair(stores, 0)
    for slot in (0, 1, 2):
        fill(leader, slot, max(count, 1) if slot != 1 else count, tag=b"leader's ")
        fill(follower, slot, 50, tag=b"follower's ")
    leader.applied[1] = max(leader.applied[1], 60)
    leader.apply(1, {b"\x00": b"", b"\xff" * 9: b"last"})
    leader.trim_log()
    neighbours = {slot: follower.current(slot) for slot in (0, 2)}
    received_bytes: list[int] = []
    follower.snapshots.receiver.on_growth = received_bytes.append
    await env.transfer(leader, follower)
    await env.until(lambda: not follower.snapshots.progress())
    assert follower.current(1) == leader.current(1) == leader.model[1]
    assert sum(received_bytes) == sum(len(key) + len(value) for key, value in leader.model[1].items())
    assert follower.generations.current(1) == 1
    assert rows_of(follower.store, 1, 0) == {}, "the old generation is deleted"
    assert {slot: follower.current(slot) for slot in (0, 2)} == neighbours
    index = leader.applied[1]
    assert follower.installs == [(1, 1, 1, Snapshot(index, 1, MEMBERS))]
    await env.until(lambda: not leader.snapshots.sender._views, 1.0)


@in_virtual_time
async def test_changes_during_a_transfer_are_not_included(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 2000)

    async def write() -> None:
        while True:
            keys = env.chance.sample(sorted(leader.model[1]), 20)
            changes: dict[bytes, bytes | None] = {
                key: None if env.chance.random() < 0.5 else b"new" for key in keys if key != APPLIED_KEY
            }
            leader.apply(1, {**changes, b"k%d" % env.chance.randrange(10**9): b"added"})
            await asyncio.sleep(0.002)

    env.spawn(write())
    await env.transfer(leader, follower)
    index = follower.installs[0][3].index
    assert index < leader.applied[1] - 10, "nothing was written meanwhile"
    assert follower.current(1) == leader.history[1, index]


@pytest.mark.parametrize("seed", seeds(range(8)))
@in_virtual_time
async def test_a_transfer_succeeds_over_an_unreliable_network(env: Environment, seed: int) -> None:
    leader, follower = env.pair(rows=1500)
    env.drop = env.chance.choice((0.0, 0.1, 0.3))
    env.double = env.chance.choice((0.0, 0.3))
    env.delay_s = env.chance.choice((0.0, 0.05, 1.5))

    async def write() -> None:
        while True:
            leader.apply(1, {b"k%d" % env.chance.randrange(2000): b"%d" % leader.applied[1]})
            await asyncio.sleep(0.05)

    env.spawn(write())
    await env.transfer(leader, follower, 3000)
    assert follower.current(1) == leader.history[1, follower.installs[0][3].index]
    assert follower.snapshots.receiver.invalid_chunks == 0


@in_virtual_time
async def test_a_broken_link_costs_one_chunk(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 2000)

    def cut(origin: int, to: int, slot: int, body: dict[str, Any]) -> None:
        if body["op"] == "chunk" and len(env.chunks()) == 20:
            env.cut = {(1, 2), (2, 1)}

    env.on_send = cut
    env.send_heartbeats(leader, follower)
    await env.until(lambda: bool(env.cut))
    await asyncio.sleep(12)
    env.on_send = lambda *message: None
    env.cut = set()
    before = env.loop.now
    follower.snapshots.connected(1)
    await env.until(lambda: bool(follower.installs))
    assert env.loop.now - before < 1, "the pull is repeated at once"
    afters = [body["after"] for body in env.chunks()]
    assert len(afters) - len(set(afters)) == 1
    assert follower.current(1) == leader.current(1)


@in_virtual_time
async def test_a_new_leader_takes_over_a_transfer_whose_sender_is_gone(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 0)
    third = env.start_node(3, stores[2])
    fill(leader, 1, 2000, tag=b"first ")
    fill(third, 1, 1000, tag=b"third ")
    third.term = 2
    third.apply(1, {b"by": b"the new leader"})
    leader.trim_log()
    third.trim_log()
    beats = env.send_heartbeats(leader, follower)
    await env.until(lambda: len(env.chunks()) >= 10)
    await leader.end()
    follower.term = 2
    beats.cancel()
    env.send_heartbeats(third, follower)
    await env.until(lambda: bool(follower.installs))
    await env.until(lambda: not follower.snapshots.progress())
    assert follower.installs == [(1, 3, 2, Snapshot(third.applied[1], 2, MEMBERS))]
    assert follower.current(1) == third.current(1)
    assert follower.generations._staged.get(1) is None
    assert (rows_of(follower.store, 1, 0), rows_of(follower.store, 1, 1)) == ({}, {})


class CountingStore(MemoryStore):
    """Records how many rows each loop iteration read from views and wrote. views: number of views opened."""

    def __init__(self, loop: Any) -> None:
        super().__init__()
        self.loop = loop
        self.views = 0
        self.scanned: dict[int, int] = {}
        self.written: dict[int, int] = {}

    def snapshot(self, end: bytes) -> Any:
        self.views += 1
        view: StoreView = super().snapshot(end)
        scan = view.scan

        def counted(start: bytes, end: bytes, **limits: Any) -> list[tuple[bytes, bytes]]:
            rows = scan(start, end, **limits)
            self.scanned[self.loop.turns] = self.scanned.get(self.loop.turns, 0) + len(rows)
            return rows

        view.scan = counted  # type: ignore[method-assign]
        return view

    def write(self, changes: Any) -> None:
        self.written[self.loop.turns] = self.written.get(self.loop.turns, 0) + len(changes)
        super().write(changes)


@in_virtual_time
async def test_20_000_rows_never_block_the_loop_for_more_than_one_slice(env: Environment) -> None:
    stores: list[Store] = [CountingStore(env.loop), CountingStore(env.loop)]
    leader = env.side(1, stores[0])
    follower = env.side(2, stores[1])
    leader.snapshots.start()
    follower.snapshots.start()
    leader.keeps_history = False
    fill(leader, 1, 20_000)
    leader.trim_log()
    await env.transfer(leader, follower)
    assert follower.current(1) == leader.model[1]
    source, target = stores
    assert isinstance(source, CountingStore)
    assert isinstance(target, CountingStore)
    options = SnapshotOptions()
    assert max(source.scanned.values()) == options.slice_rows
    assert sum(source.scanned.values()) <= 20_100 + len(env.chunks())
    assert max(target.written.values()) == options.slice_rows + 1  # and the progress
    assert max(len(body["rows"]) for body in env.chunks()) <= options.chunk_rows
    sizes = [sum(len(key) + len(value) for key, value in body["rows"]) for body in env.chunks()]
    assert max(sizes) <= options.chunk_bytes


@in_virtual_time
async def test_a_row_larger_than_a_chunk_gets_its_own_chunk(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 0)
    big = random.Random(1).randbytes(3 << 20)
    leader.apply(1, {b"a": b"small", b"b": big, b"c": b"small", b"d": big[: 1 << 20]})
    leader.trim_log()
    await env.transfer(leader, follower)
    assert follower.current(1) == leader.current(1)
    assert [[key for key, _ in body["rows"]] for body in env.chunks()] == [
        [APPLIED_KEY, b"a"],
        [b"b"],
        [b"c"],
        [b"d"],
        [],
    ]


@in_virtual_time
async def test_followers_share_one_view(env: Environment, stores: list[Store]) -> None:
    source = CountingStore(env.loop)
    leader, follower = env.pair([source, stores[1]], 2000)
    third = env.start_node(3, stores[2])
    env.send_heartbeats(leader, follower)
    await env.until(lambda: len(env.chunks()) >= 10)
    env.send_heartbeats(leader, third)
    leader.apply(1, {b"later": b"not in the view"})
    await env.until(lambda: bool(follower.installs) and bool(third.installs))
    assert source.views == 1
    assert follower.current(1) == third.current(1) == leader.history[1, leader.base[1]]


@in_virtual_time
async def test_simultaneous_transfers_are_limited_and_all_complete(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 0, view_limit=3, receive_limit=2)
    slots = tuple(range(SLOT_COUNT))
    for slot in slots:
        fill(leader, slot, 300)
        leader.trim_log(slot)
    env.send_heartbeats(leader, follower, slots)
    most_views = most_receiving = 0

    def look(*message: Any) -> None:
        nonlocal most_views, most_receiving
        most_views = max(most_views, len(leader.snapshots.sender._views))
        most_receiving = max(most_receiving, len(follower.snapshots.receiver.progress()))

    env.on_send = look
    await env.until(lambda: len(follower.installs) == SLOT_COUNT)
    assert (most_views, most_receiving) == (3, 2)
    assert [follower.current(slot) for slot in slots] == leader.model


@in_virtual_time
async def test_the_rate_limit_applies_to_all_followers_together(env: Environment, stores: list[Store]) -> None:
    rate = 50_000
    leader, follower = env.pair(stores, 3000, bytes_per_s=rate)
    third = env.start_node(3, stores[2])
    env.send_heartbeats(leader, follower)
    env.send_heartbeats(leader, third)
    await env.until(lambda: bool(follower.installs) and bool(third.installs))
    sent = [(at, sum(len(k) + len(v) for k, v in body["rows"])) for at, *_, body in env.sent if body["op"] == "chunk"]
    total = sum(size for _, size in sent)
    took = sent[-1][0] - sent[0][0]
    assert total > 300_000
    assert rate * took * 0.9 < total <= rate * took + 4096


@in_virtual_time
async def test_progress_is_reported_on_both_sides(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 2000)
    assert leader.snapshots.progress() == follower.snapshots.progress() == []
    env.send_heartbeats(leader, follower)
    await env.until(lambda: len(env.chunks()) > 20)
    [there] = leader.snapshots.progress()
    [here] = follower.snapshots.progress()
    assert (there.slot, there.node, there.is_sending, there.index) == (1, 2, True, leader.base[1])
    assert (here.slot, here.node, here.is_sending, here.index) == (1, 1, False, leader.base[1])
    assert there.rows >= here.rows > 500
    assert there.bytes >= here.bytes > 500 * 100
    # The cluster's status shows these lines to operators.
    assert str(there._replace(rows=1_200, bytes=3 << 20)) == "slot 1 to node 2: 1,200 rows, 3.0 MiB"
    assert str(here._replace(rows=1_200, bytes=3 << 20)) == "slot 1 from node 1: 1,200 rows, 3.0 MiB"
    await env.until(lambda: not follower.snapshots.progress())
    assert leader.snapshots.sender.sent_rows == 2001


@in_virtual_time
async def test_an_idle_node_has_no_timers(env: Environment, stores: list[Store]) -> None:
    leader, follower = env.pair(stores, 100)
    beats = env.send_heartbeats(leader, follower)
    await env.until(lambda: bool(follower.installs))
    beats.cancel()
    await asyncio.sleep(1)
    turns = env.loop.turns
    await asyncio.sleep(1000)
    assert env.loop.turns - turns < 5
