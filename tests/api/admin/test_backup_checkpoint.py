"""Full backups that a child process reads from a checkpoint of a real store."""

import errno
import os
import random
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from tests.api.admin.test_backup import read
from tests.support.backups import backups_of
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.api.admin.backup import ResponseAborted
from wukong.backup import checkpoint
from wukong.backup.checkpoint import Checkpoints
from wukong.backup.framing import END_FRAME, UNREADABLE, Pair, decode_pairs
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId
from wukong.errors import RequestRefused
from wukong.limits import KIB, MIB
from wukong.node.disk_monitor import DiskMonitor
from wukong.node.view_space import ViewSpace
from wukong.store.disk_usage import DiskUsage
from wukong.store.generations import META_PREFIX
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore

pytestmark = pytest.mark.slow

CHAT = ChannelId(2, "lunch")
SLOT_COUNT = 3
DISK_BYTES = 24 * MIB


class Site:
    """A node whose chat has more data than the socket of a child can hold."""

    def __init__(self, stack: Stack, store: RocksStore) -> None:
        self.stack, self.store, self.disk = stack, store, DiskMonitor()
        self.slot = stack.node.slot(CHAT.id)
        self.backups, _ = backups_of(
            stack,
            cluster=1,
            space=ViewSpace(store, self.disk),
            checkpoints=Checkpoints(store, self.disk),
            idle_timeout_ms=20,
        )

    async def send(self, count: int) -> None:
        for _ in range(count):
            await self.stack.client_sends(CHAT, "ann", random.randbytes(32 * KIB))
        await self.stack.node.wait_until_written()

    def rows(self, slot: int) -> list[Pair]:
        prefix = self.stack.node.generations.prefix(slot)
        return [(key[len(prefix) :], value) for key, value in self.store.scan(prefix, prefix_end(prefix))]

    def damage_largest_table(self) -> None:
        table = max(Path(self.store.path).glob("*.sst"), key=lambda path: path.stat().st_size)
        with table.open("r+b") as file:
            os.pwrite(file.fileno(), b"damage", table.stat().st_size // 2)

    async def begin(self) -> str:
        return (await self.backups.begin(is_full=True)).id

    async def wait_until_clean(self) -> None:
        await until(lambda: not self.store.checkpoint_folders() and not self.store.unused_files())
        assert self.children() == []

    def children(self) -> list[psutil.Process]:
        running = (each for each in psutil.Process().children() if each.status() != psutil.STATUS_ZOMBIE)
        return [each for each in running if self.store.path in " ".join(each.cmdline())]


@pytest.fixture
async def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    monkeypatch.setattr(checkpoint, "CHILD_FROM_BYTES", MIB)
    with closing(RocksStore(tmp_path, write_buffer_bytes=4 * MIB, has_secondaries=False)) as store:
        site = Site(await Stack(slot_count=SLOT_COUNT, store=store).start(), store)
        await site.stack.execute(CHAT.id, PutChannel(CHAT, None, ["ann"]))
        await site.send(200)
        store.compact(b"", META_PREFIX)
        yield site
        site.backups.stop()
        await site.wait_until_clean()


async def test_one_child_reads_the_rows_of_the_start_despite_later_writes(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.send(1)
    before, started = [site.rows(slot) for slot in range(SLOT_COUNT)], []
    start_module = checkpoint.start_module
    monkeypatch.setattr(checkpoint, "start_module", lambda *given: started.append(1) or start_module(*given))
    backup = await site.begin()
    # The node itself can read no rows now.
    site.backups._session.view.close()
    for slot in range(SLOT_COUNT):
        await site.send(2)
        site.store.compact(b"", META_PREFIX)
        assert await read(site.backups.rows(backup, slot, b"")) == before[slot]
    assert started == [1]


async def test_a_retry_replaces_the_child_and_continues_after_its_key(site: Site) -> None:
    backup, rows = await site.begin(), site.rows(site.slot)
    abandoned = site.backups.rows(backup, site.slot, b"")
    first = decode_pairs((await anext(abandoned))[len(END_FRAME) :])
    assert first + await read(site.backups.rows(backup, site.slot, first[-1][0])) == rows
    assert END_FRAME not in [frame async for frame in abandoned]
    assert await read(site.backups.rows(backup, 0, b"")) == site.rows(0)
    assert site.store.checkpoint_folders()


async def test_the_node_reads_the_rest_if_the_child_is_killed(site: Site) -> None:
    backup = await site.begin()
    frames = site.backups.rows(backup, site.slot, b"")
    found = decode_pairs((await anext(frames))[len(END_FRAME) :])
    (child,) = site.children()
    child.kill()
    with pytest.raises(ResponseAborted):
        await read(frames)
    await until(lambda: not site.store.checkpoint_folders())
    assert found + await read(site.backups.rows(backup, site.slot, found[-1][0])) == site.rows(site.slot)


async def test_a_damaged_table_cancels_the_backup(site: Site) -> None:
    backup = await site.begin()
    site.damage_largest_table()
    with pytest.raises(ResponseAborted):
        await read(site.backups.rows(backup, site.slot, b""))
    assert END_FRAME not in [frame async for frame in site.backups.rows(backup, site.slot, b"")]
    with pytest.raises(RequestRefused, match=UNREADABLE):
        site.backups.rows(backup, site.slot, b"")
    assert site.store.is_damaged


@pytest.mark.parametrize("cause", ["idle", "disk"])
async def test_a_cancelled_backup_leaves_neither_child_nor_checkpoint(site: Site, cause: str) -> None:
    backup = await site.begin()
    frames = site.backups.rows(backup, site.slot, b"")
    await anext(frames)
    assert site.children()
    await site.send(1)
    site.store.compact(b"", META_PREFIX)
    if cause == "idle":
        site.stack.clock.ms += 50
    else:
        site.disk.update(DiskUsage(8 * MIB, DISK_BYTES))
    await site.wait_until_clean()
    assert END_FRAME not in [frame async for frame in frames]
    with pytest.raises(RequestRefused, match={"idle": "read nothing", "disk": r"kept 6\S* MiB of old files"}[cause]):
        site.backups.rows(backup, 0, b"")


@pytest.mark.parametrize("obstacle", ["no links", "full disk", "little memory", "many files", "large manifest"])
async def test_the_node_reads_the_rows_itself_if_a_checkpoint_would_harm_it(
    site: Site, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    def refuse_link(*paths: object) -> None:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    match obstacle:
        case "no links":
            monkeypatch.setattr(os, "link", refuse_link)
        case "full disk":
            site.disk.update(DiskUsage(MIB, DISK_BYTES))
        case "little memory":
            monkeypatch.setattr(checkpoint, "available_memory_bytes", lambda: 256 * MIB)
        case "many files":
            monkeypatch.setattr(checkpoint, "_FILES_LIMIT_COUNT", 0)
        case "large manifest":
            monkeypatch.setattr(checkpoint, "_MANIFEST_LIMIT_BYTES", 10)
    backup = await site.begin()
    assert not site.store.checkpoint_folders()
    assert await read(site.backups.rows(backup, site.slot, b"")) == site.rows(site.slot)
