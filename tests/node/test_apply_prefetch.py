"""The prefetch for apply reads the declared keys of new entries, within limits, and only on a cold store."""

from concurrent.futures import Future
from pathlib import Path

import pytest

from tests.support.cluster import ClusterProcesses
from tests.support.http import open_api
from tests.support.memory_store import MemoryStore
from wukong.channel.commands import SendMessage, encode_command, encode_entry, encode_pack
from wukong.channel.rule_table import keys_of
from wukong.channel.schema.ids import ChannelId
from wukong.node.apply_prefetch import APPENDS_PER_CHECK, READ_LIMIT_KEYS, READS_LIMIT_COUNT, ApplyPrefetcher
from wukong.raft.log import ENTRY, HARD_STATE, NO_OP_COMMAND, REGULAR, Record
from wukong.store.overlay import Overlay

MESSAGE = SendMessage(ChannelId(2, "lunch"), False, "ann", b"hi", "first")
# The store counts as cold, and its threads record their keys and fail.
FAILING_READS = """
from wukong.store.rocks import RocksStore
def fail(keys):
    with open({path!r}, 'ab') as file:
        file.write(b''.join(keys))
    raise OSError('cannot read')
RocksStore.is_cold = lambda store: True
RocksStore.get_many_in_thread = lambda store, keys: store._readers.submit(fail, keys)
"""


class SlowStore(MemoryStore):
    """A store with a prefetcher. Its reads in threads don't end by themselves."""

    def __init__(self) -> None:
        super().__init__()
        self.reads: dict[Future, list[bytes]] = {}
        self.prefetcher = ApplyPrefetcher(self, [Overlay(self).view(b"slot")])
        self.set_cold(True)

    def set_cold(self, is_cold: bool) -> None:
        self.is_cold = lambda: is_cold
        for _ in range(APPENDS_PER_CHECK):
            self.prefetcher.prefetch(0, [])

    def get_many_in_thread(self, keys):
        self.reads[read := Future()] = keys
        return read


def entry(messages_count: int = 1) -> Record:
    pack = encode_pack(1, 1, 1, 0, 0, [encode_command(MESSAGE)] * messages_count)
    return Record(ENTRY, 0, 2, 1, bytes((REGULAR,)) + encode_entry([pack]))


def test_prefetching_ends_when_the_store_is_warm() -> None:
    store = SlowStore()
    store.prefetcher.prefetch(0, [entry()])
    store.set_cold(False)
    store.prefetcher.prefetch(0, [entry()])
    assert list(store.reads.values()) == [[b"slot" + key for key in keys_of(MESSAGE)]]


def test_other_records_and_unreadable_entries_are_skipped() -> None:
    store = SlowStore()
    others = [entry()._replace(data=data) for data in (NO_OP_COMMAND, b"\0", b"\0\xff", entry().data[:-3])]
    store.prefetcher.prefetch(0, [Record(HARD_STATE, 0, 1, 1, b""), *others, entry()])
    assert list(map(len, store.reads.values())) == [len(keys_of(MESSAGE))]


def test_a_slow_disk_collects_only_a_limited_number_of_reads() -> None:
    store = SlowStore()
    for _ in range(2):
        store.prefetcher.prefetch(0, [entry(1_000)])
    assert list(map(len, store.reads.values())) == [READ_LIMIT_KEYS] * READS_LIMIT_COUNT
    next(iter(store.reads)).set_exception(OSError())
    store.prefetcher.prefetch(0, [entry(1_000)])
    assert len(store.reads) == READS_LIMIT_COUNT + 1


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
            while not all(path.exists() and b"lunch" in path.read_bytes() for path in paths):
                seq += 1
                assert (await api.send("ann", "lunch", b"hi"))["message_seq"] == seq < 100 * APPENDS_PER_CHECK
        assert cluster.complaints() == []
    finally:
        cluster.close()
