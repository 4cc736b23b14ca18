"""Committed entries that wait for their rows: their order, their limits, and what the runtime does meanwhile."""

import asyncio
import math
import random

import pytest

from tests.raft.runtime_environment import WITHIN_S, running
from tests.support.seeds import seeds
from tests.support.waiting import run_pending, until
from wukong.raft.apply_queue import LOADING_LIMIT_COUNT, ApplyQueue
from wukong.raft.config import RaftConfig
from wukong.raft.statemachine import Committed


class Loads(dict):
    """The reads of entries whose data begins with "cold", by data. They end when the test says so."""

    def __call__(self, entry):
        if not entry.data.startswith(b"cold"):
            return None
        self[entry.data] = asyncio.get_running_loop().create_future()
        return self[entry.data]


def take(queue, deadline=math.inf):
    return list(queue.pop_until(lambda: 0.0, deadline, []))


@pytest.mark.parametrize("seed", seeds(range(10)))
async def test_each_group_keeps_its_order_whenever_reads_end_and_snapshots_arrive(seed):
    chance, loads = random.Random(seed), Loads()
    queue, waiting, taken_count = ApplyQueue(loads, lambda: None), {group: [] for group in range(3)}, 0

    def take_in_order(deadline):
        for entry in take(queue, deadline):
            assert entry == waiting[entry.group].pop(0)
            assert entry.data not in loads
            yield entry

    for index in range(1_000):
        action, group = chance.random(), chance.randrange(3)
        if action < 0.45:
            waiting[group].append(Committed(group, index, 1, chance.choice((b"cold", b"warm")) + b"%d" % index))
            if chance.random() < 0.5:
                queue.expect(waiting[group][-1])
            queue.add(waiting[group][-1:])
        elif action < 0.7 and loads:
            loads.pop(chance.choice(list(loads))).set_result(None)
        elif action < 0.72:
            queue.discard_group(group)
            waiting[group].clear()
        else:
            taken_count += len(list(take_in_order(chance.choice((0.0, math.inf)))))
        if chance.random() < 0.5:
            await asyncio.sleep(0)
        assert bool(queue.size_bytes) == any(waiting.values())
    while queue.size_bytes:
        while loads:
            loads.popitem()[1].set_result(None)
        await asyncio.sleep(0)
        list(take_in_order(math.inf))
    assert taken_count > 100
    assert not any(waiting.values())


async def test_only_a_limited_number_of_entries_are_loaded_at_a_time():
    queue = ApplyQueue(loads := Loads(), lambda: None)
    queue.add(Committed(0, index, 1, b"cold%d" % index) for index in range(2 * LOADING_LIMIT_COUNT))
    assert (take(queue), len(loads), queue.has_work) == ([], LOADING_LIMIT_COUNT, False)
    loads[b"cold1"].set_result(None)
    await asyncio.sleep(0)
    assert (take(queue), len(loads)) == ([], LOADING_LIMIT_COUNT + 1)


async def test_rows_are_read_once_from_the_append_on_unless_the_entry_is_replaced():
    queue = ApplyQueue(loads := Loads(), lambda: None)
    queue.expect(kept := Committed(0, 2, 1, b"cold kept"))
    queue.expect(Committed(0, 3, 1, b"warm replaced"))
    loads.pop(kept.data).set_result(None)
    queue.add([kept, Committed(0, 3, 2, b"cold new")])
    assert (take(queue), list(loads)) == ([kept], [b"cold new"])


async def test_the_rows_of_an_entry_are_read_before_it_is_committed(tmp_path):
    indexes = []

    def note_commit_index(entry):
        if entry.data == b"new":
            indexes.append((runtime.commit_index(0), entry.index))

    async with running(tmp_path, load_rows=note_commit_index) as (runtime, machine):
        await machine.put(0, b"new")
        assert indexes == [(runtime.commit_index(0) - 1, runtime.commit_index(0))]


async def test_an_entry_that_waits_for_its_rows_delays_only_its_own_group(tmp_path):
    async with running(tmp_path, load_rows=(loads := Loads())) as (runtime, machine):
        cold = asyncio.ensure_future(machine.put(0, b"cold"))
        await until(lambda: loads)
        behind = asyncio.ensure_future(machine.put(0, b"behind"))
        await until(lambda: runtime.commit_index(0) == runtime.applied_index(0) + 2)
        barrier = asyncio.ensure_future(runtime.barrier([0], WITHIN_S))
        await machine.put(1, b"other")
        await runtime.barrier([1], WITHIN_S)
        assert machine.values == {1: [b"other"]}
        assert not barrier.done()
        loads[b"cold"].set_result(None)
        await barrier
        assert machine.values[0] == [b"cold", b"behind"]
        await asyncio.gather(cold, behind)


async def test_nothing_is_proposed_while_too_many_bytes_wait_for_their_rows(tmp_path):
    config = RaftConfig(apply_queue_bytes=1_000)
    async with running(tmp_path, config=config, load_rows=(loads := Loads())) as (runtime, machine):
        machine.offer(0, large := b"cold" + bytes(1_000))
        # The rows are read from the append on, but the entry counts only once it is committed.
        await until(lambda: runtime.backlog_bytes() > 1_000)
        later = asyncio.ensure_future(machine.put(1, b"later"))
        await run_pending()
        assert machine.waiting == {1: [b"later"]}
        loads[large].set_result(None)
        await later


async def test_a_stop_waits_for_an_entry_whose_rows_are_being_read(tmp_path):
    async with running(tmp_path, load_rows=(loads := Loads())) as (runtime, machine):
        machine.offer(0, b"cold")
        await until(lambda: loads)
        stop = asyncio.ensure_future(runtime.stop(WITHIN_S))
        await run_pending()
        loads[b"cold"].set_result(None)
        assert await stop
        assert machine.values == {0: [b"cold"]}
