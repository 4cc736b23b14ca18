"""Before an entry is applied, threads read those of its declared rows that may be on disk."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cluster import ClusterProcesses
from tests.support.cold_store import ColdStore
from tests.support.http import open_api
from wukong.channel.commands import SendMessage, encode_command, encode_entry, encode_pack
from wukong.channel.rule_table import keys_of
from wukong.channel.schema.ids import ChannelId
from wukong.node.apply_prefetch import READ_LIMIT_KEYS, ApplyPrefetcher
from wukong.raft.statemachine import Committed
from wukong.store import timed_reads
from wukong.store.overlay import Overlay

MESSAGE = SendMessage(ChannelId(2, "lunch"), False, "ann", b"hi", "first")
# Every row counts as being on disk, and the threads of apply record their keys and fail.
FAILING_READS = """
import threading
from wukong.store.rocks import RocksStore
get_many = RocksStore.get_many
def fail_for_apply(store, keys):
    if not threading.current_thread().name.startswith('store-apply'):
        return get_many(store, keys)
    with open({path!r}, 'ab') as file:
        file.write(b''.join(keys))
    raise OSError('cannot read')
RocksStore.uses_disk, RocksStore.uncached = lambda store: True, lambda store, keys: keys
RocksStore.get_many = fail_for_apply
"""


def cold_prefetcher():
    """A prefetcher with the view of its only slot, and its store, whose reads don't end by themselves."""
    overlay = Overlay(store := ColdStore())
    store.cool()
    store.held, view = [], overlay.view(b"slot")
    return ApplyPrefetcher(overlay, [view]), view, store


def entry(*commands):
    return Committed(0, 2, 1, encode_entry([encode_pack(1, 1, 1, 0, 0, list(map(encode_command, commands)))]))


async def test_an_entry_waits_only_for_rows_that_are_not_in_memory():
    prefetcher, view, store = cold_prefetcher()
    buffered, *others = keys_of(MESSAGE)
    view.put(buffered, b"new")
    loading = prefetcher.load_rows(entry(MESSAGE))
    assert store.prefetched == {b"slot" + key for key in others}
    store.release()
    await loading
    assert prefetcher.load_rows(entry(MESSAGE)) is None


def test_no_entry_waits_on_a_warm_store_and_none_without_commands():
    prefetcher, _, store = cold_prefetcher()
    assert prefetcher.load_rows(Committed(0, 2, 1, b"")) is None
    store.is_on = False
    assert prefetcher.load_rows(entry(MESSAGE)) is None


@pytest.mark.parametrize(("count", "shares"), [(1, [1, 1, 1]), (14, [2] * 8), (200, [READ_LIMIT_KEYS] * 12 + [10])])
async def test_the_threads_share_an_entry_and_read_each_row_once(count, shares):
    prefetcher, _, store = cold_prefetcher()
    messages = [SendMessage(MESSAGE.channel, False, "ann", b"hi", f"no{each}") for each in range(count)]
    loading = prefetcher.load_rows(entry(*messages))
    assert [len(values) for _, values in store.held] == shares
    store.release()
    await loading


async def test_an_entry_stops_waiting_at_the_time_limit_of_its_reads(monkeypatch):
    monkeypatch.setattr(timed_reads, "TICK_S", 0.001)
    monkeypatch.setattr(timed_reads, "WAIT_LIMIT_S", 0.01)
    prefetcher, _, store = cold_prefetcher()
    await asyncio.wait_for(prefetcher.load_rows(entry(MESSAGE)), 60)
    assert store.held[0][0].cancelled()


@pytest.mark.cluster
@pytest.mark.timeout(120)
async def test_the_leader_and_its_follower_prefetch_and_a_failed_read_changes_nothing(tmp_path: Path) -> None:
    cluster = ClusterProcesses(tmp_path, 2, settings={"wukong": {"slotCount": 1}})
    paths = [tmp_path / "keys-1", tmp_path / "keys-2"]
    for node, path in zip(cluster, paths, strict=True):
        node.before = FAILING_READS.format(path=str(path))
    try:
        cluster.start()
        async with open_api(cluster.http_url) as api:
            await api.create("lunch", ["ann"])
            seq = 0
            while not seq or not all(path.exists() and b"lunch" in path.read_bytes() for path in paths):
                seq += 1
                assert (await api.send("ann", "lunch", b"hi"))["message_seq"] == seq < 1_000
        assert cluster.complaints() == []
    finally:
        cluster.close()
