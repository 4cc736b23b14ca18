"""Entries move from a real write-ahead log to the archive, and leave both by age."""

import asyncio
from contextlib import asynccontextmanager

import msgspec
import pytest

from tests.raft.runtime_environment import Machine, running
from tests.support.clock import FakeClock
from tests.support.disk import read_files
from tests.support.waiting import until
from wukong.backup.room import server_room_bytes
from wukong.channel.commands import encode_entry, encode_pack
from wukong.limits import DAY_MS, GIB, HOUR_MS, MINUTE_MS
from wukong.node.archive import log_archive
from wukong.node.archive.files import ArchiveFiles
from wukong.node.disk_monitor import DiskMonitor
from wukong.raft.config import RaftConfig
from wukong.store.disk_usage import DiskUsage
from wukong.util.tasks import cancel_and_wait


class Site:
    """A node with one slot, whose clock the test sets."""

    def __init__(self, path):
        self.path, self.clock, self.machine = path, FakeClock(), Machine()

    @asynccontextmanager
    async def running(self, limit_bytes=GIB, **options):
        async with running(self.path, self.machine, groups=1, **options) as (self.runtime, _):
            self.files, self.log = ArchiveFiles(self.path / "archive", 1, disk=1), self.runtime._wal.logs[0]
            self.archive = log_archive.LogArchive(
                self.files, self.runtime._wal, self.runtime, self.clock, retention_ms=DAY_MS, limit_bytes=limit_bytes
            )
            await self.archive.load()
            await self.archive.expire()
            yield

    async def write(self, text, age_ms=0):
        index = self.log.last_index + 1
        pack = encode_pack(1, 1, 1, 1, self.clock.now_ms() - age_ms, [msgspec.msgpack.encode(text)])
        self.machine.offer(0, encode_entry([pack]))
        await until(lambda: self.runtime.applied_index(0) == index)

    async def wait(self, ms):
        await self.archive.expire()
        self.clock.advance(ms / 1000)
        await self.archive.expire()

    async def readable(self):
        after, found = self.archive.reader.base_index(0), b""
        while entries := (await self.archive.reader.read(0, after))[1:]:
            found += b"".join(command for command, _, _ in entries)
            after = entries[-1][1]
        return found

    def wal(self):
        return read_files(self.path / "wal")


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(log_archive, "_REPLICATION_S", 0.01)
    return Site(tmp_path)


async def test_a_quiet_node_keeps_an_entry_for_a_day_across_a_restart(site):
    async with site.running():
        await site.write("first")
    site.clock.advance(20 * 3600)
    async with site.running():
        await site.write("second")
        await site.wait(4 * HOUR_MS + 14 * MINUTE_MS)
        assert b"first" in await site.readable() and b"first" in site.wal()
        await site.wait(17 * MINUTE_MS)
        assert b"first" not in await site.readable() + site.wal()
        assert b"second" in await site.readable()
        await site.wait(DAY_MS)
        assert not list(site.path.glob("archive/*")) and b"second" not in site.wal()


@pytest.mark.parametrize(("age_ms", "left_ms"), [(23 * HOUR_MS, 2 * HOUR_MS), (-10 * HOUR_MS, 25 * HOUR_MS)])
async def test_neither_a_late_arrival_nor_a_fast_clock_extends_the_life_of_an_entry(site, age_ms, left_ms):
    async with site.running():
        await site.write("secret", age_ms)
        await site.wait(left_ms)
        assert b"secret" not in await site.readable() + site.wal()


async def test_trimmed_entries_are_read_from_the_archive_until_a_purge(site):
    async with site.running(config=RaftConfig(trim_bytes=1_000)):
        for number in range(30):
            await site.write(f"<{number}>")
        await until(lambda: site.log.base_index > 10)
        found = await site.readable()
        assert all(found.count(b"<%d>" % number) == 1 for number in range(30))
        await site.archive.purge()
        assert b"<29>" not in site.wal() and not await site.readable() and not list(site.path.glob("archive/*"))
        await site.write("later")
        await site.wait(HOUR_MS)
        assert b"later" in await site.readable()


@pytest.mark.parametrize("cause", ["wukong.logArchiveBytes", "too little free space", "File exists"])
async def test_entries_that_cannot_be_archived_stay_in_the_log_until_they_expire(site, caplog, cause):
    if cause == "File exists":
        (site.path / "archive").touch()
    async with site.running(limit_bytes=10 if "Bytes" in cause else GIB):
        await site.write("first")
        site.archive.set_spare_disk_bytes(-GIB if "space" in cause else GIB)
        await site.wait(HOUR_MS)
        assert cause in caplog.text and site.files.size_bytes == 0
        assert b"first" in await site.readable()
        await site.wait(DAY_MS)
        assert b"first" not in await site.readable() + site.wal()


async def test_the_oldest_files_go_as_soon_as_the_disk_fills(site):
    async with site.running():
        for text in ("first", "second"):
            await site.write(text)
            await site.wait(HOUR_MS)
        oldest, newest = sorted(site.path.glob("archive/*"))
        task = asyncio.create_task(site.archive.run())
        site.archive.set_spare_disk_bytes(-1)
        await until(lambda: not oldest.exists())
        await cancel_and_wait([task])
        assert newest.exists()


@pytest.mark.parametrize("total_bytes", [GIB // 2, 500 * GIB])
async def test_the_archive_outlasts_a_canceled_full_backup_but_not_a_full_disk(site, total_bytes):
    monitor, room_bytes = DiskMonitor(), server_room_bytes(total_bytes)
    async with site.running():
        for free_bytes, is_kept in ((room_bytes, True), (room_bytes // 3, False), (room_bytes - 1, False)):
            monitor.update(DiskUsage(free_bytes, total_bytes))
            site.archive.set_spare_disk_bytes(monitor.spare_bytes, monitor.archive_floor_bytes)
            await site.write("entry")
            await site.wait(HOUR_MS)
            assert bool(site.files.size_bytes) == is_kept
