"""Time limits for reads in threads."""

import asyncio
import weakref
from concurrent.futures import Future

import pytest

from tests.support.cycles import without_garbage_collection
from tests.support.memory_store import MemoryStore
from tests.support.waiting import until
from wukong.errors import Unavailable
from wukong.store import timed_reads
from wukong.store.interface import Reader
from wukong.store.timed_reads import TimedReads


class HeldStore(MemoryStore):
    """Its reads begin and end only when the test says so."""

    def get_many_in_thread(self, keys, reader):
        self.last = Future()
        return self.last


@pytest.fixture(autouse=True)
def short_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timed_reads, "TICK_S", 0.001)
    monkeypatch.setattr(timed_reads, "READ_LIMIT_S", 0.01)
    monkeypatch.setattr(timed_reads, "WAIT_LIMIT_S", 0.1)


async def test_a_stalled_read_fails_with_those_behind_it_and_may_end_later(caplog) -> None:
    reads = TimedReads(store := HeldStore())
    first, running = reads.start([b"a"], Reader.REQUESTS), store.last
    running.set_running_or_notify_cancel()
    errors = await asyncio.gather(first, reads.start([b"b"], Reader.REQUESTS), return_exceptions=True)
    assert list(map(str, errors)) == [timed_reads.STALLED] * 2
    assert reads.is_stalled and store.last.cancelled()
    running.set_result([b"late"])
    fast = reads.start([b"c"], Reader.REQUESTS)
    store.last.set_result([b"value"])
    assert await fast == [b"value"]
    assert caplog.text.count(timed_reads.STALLED) == 1
    assert reads.is_stalled


async def test_a_disk_stops_counting_as_stalled_without_a_further_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timed_reads, "STALLED_FOR_S", 0.01)
    reads = TimedReads(store := HeldStore())
    result = reads.start([b"a"], Reader.APPLY)
    store.last.set_running_or_notify_cancel()
    with pytest.raises(Unavailable, match="too slowly"):
        await result
    store.last.set_result([b"late"])
    await until(lambda: not reads.is_stalled)


async def test_a_read_that_finds_no_free_thread_fails_without_blaming_the_disk() -> None:
    reads = TimedReads(HeldStore())
    with pytest.raises(Unavailable, match="too busy"):
        await reads.start([b"a"], Reader.REQUESTS)
    assert not reads.is_stalled


async def test_the_error_of_a_read_reaches_its_caller() -> None:
    result = TimedReads(store := HeldStore()).start([b"a"], Reader.REQUESTS)
    store.last.set_exception(OSError("damaged"))
    with pytest.raises(OSError, match="damaged"):
        await result


async def test_the_rows_of_a_read_are_freed_without_a_garbage_collection() -> None:
    with without_garbage_collection():
        result = TimedReads(store := HeldStore()).start([b"a"], Reader.REQUESTS)
        store.last.set_result([b"value"])
        await result
        holder = weakref.ref(store.last)
        del store.last
        assert holder() is None
