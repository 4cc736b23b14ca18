"""When a backup of a real store is cancelled for the disk space that it keeps in use."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.backups import backups_of
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId
from wukong.errors import RequestRefused
from wukong.limits import KIB, MIB
from wukong.node.disk_monitor import DiskMonitor
from wukong.node.view_space import ViewSpace
from wukong.store.disk_usage import DiskUsage
from wukong.store.generations import META_PREFIX
from wukong.store.rocks import RocksStore

CHAT = ChannelId(2, "lunch")
# The reserve is 6 MiB, and the disk is low below 12 MiB.
DISK_BYTES = 24 * MIB


class Site:
    def __init__(self, stack: Stack, store: RocksStore) -> None:
        self.stack, self.store, self.disk = stack, store, DiskMonitor()
        self.space = ViewSpace(store, self.disk)
        self.backups, _ = backups_of(stack, cluster=1, space=self.space, idle_timeout_ms=20)

    async def add_and_rewrite(self, size_bytes: int) -> None:
        for _ in range(size_bytes // (32 * KIB)):
            await self.stack.client_sends(CHAT, "ann", random.randbytes(32 * KIB))
        self.store.compact(b"", META_PREFIX)


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    with closing(RocksStore(tmp_path, write_buffer_bytes=MIB, has_secondaries=False)) as store:
        site = Site(await Stack(slot_count=2, store=store).start(), store)
        await site.stack.execute(CHAT.id, PutChannel(CHAT, None, ["ann"]))
        yield site
        site.backups.stop()


async def test_a_backup_that_keeps_the_last_free_space_is_cancelled_and_its_client_learns_why(site: Site) -> None:
    await site.add_and_rewrite(4 * MIB)
    begun = await site.backups.begin()
    await site.add_and_rewrite(32 * KIB)
    for free_mib in (20, 11):
        site.disk.update(DiskUsage(free_mib * MIB, DISK_BYTES))
        assert await site.space.excess_bytes() == 0
    assert site.disk.is_low
    site.disk.update(DiskUsage(8 * MIB, DISK_BYTES))
    await until(lambda: not site.store.unused_files())
    with pytest.raises(RequestRefused, match=r"cancelled it, because it kept 4\S* MiB of old files on the node's disk"):
        site.backups.rows(begun.id, 0, b"")


@pytest.mark.slow
async def test_the_wait_of_a_copy_ends_when_its_view_keeps_the_last_free_space(site: Site) -> None:
    await site.add_and_rewrite(4 * MIB)
    with closing(site.store.snapshot(META_PREFIX)):
        excess = asyncio.create_task(site.space.wait_for_excess())
        await until(lambda: site.space._files_at_start)
        await site.add_and_rewrite(32 * KIB)
        assert not excess.done()
        site.disk.update(DiskUsage(8 * MIB, DISK_BYTES))
        assert 4 * MIB <= await excess < 5 * MIB


@pytest.mark.slow
@pytest.mark.parametrize(("stored_bytes", "is_rewritten"), [(4 * MIB, False), (MIB, True)])
async def test_a_backup_that_keeps_little_may_run_on_a_full_disk(
    site: Site, tmp_path: Path, stored_bytes: int, is_rewritten: bool
) -> None:
    await site.add_and_rewrite(stored_bytes)
    site.disk.update(DiskUsage(MIB, DISK_BYTES))
    await site.backups.begin()
    if is_rewritten:
        await site.add_and_rewrite(32 * KIB)
    # Like the output of a running compaction.
    (tmp_path / "999999.sst").write_bytes(bytes(4 * MIB))
    assert site.disk.is_full
    assert await site.space.excess_bytes() == 0
