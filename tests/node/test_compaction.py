"""What the compactor and the purge rewrite in a real store, and when."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.support.file_search import find_in_files
from tests.support.stack import Stack
from tests.support.waiting import run_pending, until
from wukong.api.admin.erasing import EraseBody
from wukong.channel.commands import EraseMessages, PutChannel, React, RecallMessage, TrimMessages
from wukong.channel.queries import log_key
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import MESSAGE
from wukong.errors import DataError
from wukong.limits import HOUR_MS, KIB
from wukong.node import compaction, purge
from wukong.node.compaction import Compactor
from wukong.node.purge import Purger
from wukong.store.generations import META_PREFIX
from wukong.store.rocks import RocksStore
from wukong.store.stale_ranges import StaleRanges
from wukong.util.tasks import cancel_and_wait

GROUP = ChannelId(2, "lunch")
SECRET = "w3f9a1c07be52d84"
RETENTION_MS = 40


class Environment(Stack):
    def __init__(self, store: RocksStore) -> None:
        super().__init__(slot_count=2, store=store)
        self.path = Path(store.path)
        self.stale = self.node.generations.stale_ranges
        self.compactor = Compactor(store, self.node, lambda: False)
        self.node._on_deleted = self.compactor.add_deleted
        self.purger = Purger(
            store, self.node, self.compactor, retention_ms=RETENTION_MS, purge_log=self.purge_log, purge_index=None
        )
        self.has_log = True

    async def purge_log(self) -> None:
        await run_pending()
        self.has_log = False

    def has_secret(self) -> bool:
        return bool(find_in_files(self.path, [SECRET]))

    async def fill(self, count: int) -> None:
        for _ in range(count):
            await self.client_sends(GROUP, "ben", random.randbytes(32 * KIB))
        self.store.compact(b"", META_PREFIX)

    async def pass_deadline(self) -> None:
        self.clock.ms += RETENTION_MS
        await until(lambda: self.stale.erased_at_ms is None)


@pytest.fixture
async def env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Environment]:
    monkeypatch.setattr(compaction, "DELAY_S", 0.0)
    monkeypatch.setattr(purge, "_FILES_POLL_S", 0.01)
    monkeypatch.setattr(purge, "_RESUME_S", 0.0)
    with closing(RocksStore(tmp_path, write_buffer_bytes=64 * KIB, has_secondaries=False)) as store:
        env = await Environment(store).start()
        await env.execute(GROUP.id, PutChannel(GROUP, None, ["ann", "ben"]))
        tasks = [asyncio.create_task(each.run()) for each in (env.compactor, env.purger)]
        yield env
        await cancel_and_wait(tasks)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["recalled", "expired", "reaction"])
async def test_an_erasure_that_finds_no_message_still_purges_the_content(env: Environment, kind: str) -> None:
    if kind == "reaction":
        sent = await env.client_sends(GROUP, "ben")
        await env.execute(GROUP.id, React(GROUP, 1, sent.message_id, "ann", SECRET))
    else:
        sent = await env.client_sends(GROUP, "ann", SECRET.encode())
    await env.fill(0)
    deletions = {"recalled": RecallMessage(GROUP, 1, sent.message_id, "ann"), "expired": TrimMessages(GROUP, False, 1)}
    if kind in deletions:
        await env.execute(GROUP.id, deletions[kind])
    assert env.stale.erased_at_ms is None
    assert (await env.use_cases.erasing.erase(EraseBody(uid="ann", reactions=True))).erased == 0
    assert env.has_secret()
    assert any(start <= env.node.generations.prefix(env.node.slot(GROUP.id)) < end for start, end in env.stale.ranges)
    await env.pass_deadline()
    assert not env.has_secret()


@pytest.mark.slow
async def test_a_purge_leaves_the_files_of_other_messages_alone(env: Environment) -> None:
    await env.fill(200)
    files = set(env.path.glob("*.sst"))
    await env.execute(GROUP.id, EraseMessages(GROUP, False, "ben", [100]))
    await env.pass_deadline()
    assert 0 < len(files - set(env.path.glob("*.sst"))) < len(files) / 2
    assert env.stale.ranges == []


@pytest.mark.slow
async def test_retention_frees_disk_space_without_a_purge(env: Environment) -> None:
    await env.fill(40)
    await env.execute(GROUP.id, TrimMessages(GROUP, False, 39))
    await until(lambda: env.store.stats()["sst_bytes"] < 100 * KIB)


@pytest.mark.slow
async def test_a_purge_is_not_done_while_a_backup_reads_old_files(env: Environment) -> None:
    await env.client_sends(GROUP, "ann", SECRET.encode())
    await env.fill(0)
    view = env.store.snapshot(META_PREFIX)
    await env.execute(GROUP.id, EraseMessages(GROUP, False, "ann", [1]))
    env.purger.request(of_all_rows=False)
    await until(lambda: "backup" in env.purger.status()[1])
    assert env.has_secret()
    assert not env.has_log
    view.close()
    await until(lambda: env.purger.status()[0] == "done")
    assert not env.has_secret()


async def test_a_purge_that_a_backup_delays_is_overdue_after_the_deadline(env: Environment) -> None:
    await env.client_sends(GROUP, "ann", SECRET.encode())
    await env.fill(0)
    view = env.store.snapshot(META_PREFIX)
    await env.execute(GROUP.id, EraseMessages(GROUP, False, "ann", [1]))
    assert not env.purger.is_waiting_for_reader
    env.clock.ms += RETENTION_MS + HOUR_MS
    await until(lambda: env.purger.is_waiting_for_reader)
    assert env.purger.overdue_s == 0
    env.clock.ms += 90_000
    assert env.purger.overdue_s == 90
    view.close()
    await until(lambda: env.purger.overdue_s == 0)
    assert not env.has_secret()


async def test_after_a_snapshot_a_purge_is_overdue_only_a_deadline_after_it_has_begun(env: Environment) -> None:
    await env.fill(0)
    view = env.store.snapshot(META_PREFIX)
    env.stale.add_all(2)
    env.stale.add_erasure(0)
    assert env.purger.overdue_s == 0
    await until(lambda: env.purger.is_waiting_for_reader)
    assert env.purger.overdue_s == 0
    env.clock.ms += RETENTION_MS + HOUR_MS + 90_000
    assert env.purger.overdue_s == 90
    view.close()
    await until(lambda: env.purger.overdue_s == 0)


@pytest.mark.parametrize("finder", ["the purge", "a reader"])
async def test_a_purge_keeps_the_log_of_a_damaged_store(env: Environment, finder: str) -> None:
    await env.fill(3)
    table = max(env.path.glob("*.sst"), key=lambda each: each.stat().st_size)
    with table.open("r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(b"damaged")
    if finder == "a reader":
        with pytest.raises(DataError):
            env.store.scan(b"", META_PREFIX)
    env.purger.request(of_all_rows=finder == "the purge")
    await until(lambda: env.purger.status()[0] != "running")
    assert env.has_log
    assert "The database is damaged" in env.purger.status()[1]
    with suppress(OSError):
        env.store.close()


async def test_a_purge_on_a_full_disk_uses_the_space_of_the_log(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    compact = env.store.compact

    def compact_if_it_fits(start: bytes, end: bytes) -> None:
        if env.has_log:
            raise OSError("no space")
        compact(start, end)

    monkeypatch.setattr(env.store, "compact", compact_if_it_fits)
    env.purger.request(of_all_rows=True)
    await until(lambda: env.purger.status()[0] != "running")
    assert env.purger.status() == ("done", "") and not env.stale.ranges


async def test_a_failed_purge_is_reported_and_repeated(env: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(start: bytes, end: bytes) -> None:
        raise OSError("no space")

    await env.client_sends(GROUP, "ann", SECRET.encode())
    await env.fill(0)
    await env.execute(GROUP.id, EraseMessages(GROUP, False, "ann", [1]))
    with monkeypatch.context() as patch:
        patch.setattr(env.store, "compact", fail)
        env.purger.request(of_all_rows=False)
        await until(lambda: env.purger.status() == ("failed", "no space"))
        assert not env.has_log
    await env.pass_deadline()
    assert not env.has_secret()


async def test_deleted_keys_leave_the_manifest_and_the_text_log(tmp_path: Path) -> None:
    keys = [b"%04d" % number + SECRET.encode() for number in range(3)]
    with closing(RocksStore(tmp_path, write_buffer_bytes=64 * KIB, has_secondaries=False)) as store:
        store.write({key: random.randbytes(8 * KIB) for key in keys})
        store.compact(keys[0], b"1")
        store.write(dict.fromkeys(keys))
        store.compact(keys[0], b"1")
        # RocksDB's thread may report the end of a compaction or flush before it has deleted the replaced files.
        await until(lambda: {path[:3] for _, path in find_in_files(tmp_path, [SECRET])} == {"LOG", "MAN"})
        store.remove_logged_keys()
        await until(lambda: not find_in_files(tmp_path, [SECRET]))


async def test_an_erasure_covers_its_message_and_every_other_kind_of_row(env: Environment) -> None:
    await env.execute(GROUP.id, EraseMessages(GROUP, False, "ann", [5]))
    prefix = env.node.generations.prefix(env.node.slot(GROUP.id))
    keys = [log_key(GROUP, 5, is_cmd=False), *(bytes([kind]) for kind in range(256))]
    assert [key for key in keys if not any(start <= prefix + key < end for start, end in env.stale.ranges)] == [MESSAGE]


async def test_the_rows_that_a_snapshot_replaces_are_purged(env: Environment) -> None:
    await env.client_sends(GROUP, "ann", SECRET.encode())
    await env.fill(0)
    generations, slot = env.node.generations, env.node.slot(GROUP.id)
    generations.activate(slot, generations.stage(slot))
    generations.delete(slot, 0)
    assert env.has_secret()
    await env.pass_deadline()
    assert not env.has_secret()


async def test_an_interrupted_compaction_of_a_whole_slot_keeps_its_progress(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    await env.fill(40)
    env.store.compact(b"", META_PREFIX)
    monkeypatch.setattr(compaction, "_BATCH_BYTES", 1)
    env.stale.add_all(2)
    all_bytes = env.store.table_files().overlapping_bytes(env.stale.ranges)
    compact = env.store.compact

    def fail_halfway(start: bytes, end: bytes) -> None:
        if env.compactor.remaining_bytes < all_bytes * 0.6:
            raise OSError("the node stops")
        compact(start, end)

    monkeypatch.setattr(env.store, "compact", fail_halfway)
    with pytest.raises(OSError, match="stops"):
        await env.compactor.compact()
    stored = StaleRanges(env.store, META_PREFIX).ranges
    assert stored == env.stale.ranges
    assert 0.2 < env.store.table_files().overlapping_bytes(stored) / all_bytes < 0.7
