"""Which of the users' files a backup has, also if they change meanwhile or their store fails."""

import asyncio
import errno
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.cli.backup.test_download import CHAT, Server
from tests.support.backups import write_logs
from tests.support.files import stored_files
from tests.support.stack import NODE_ID, Stack
from wukong.api.files.ownership import Identity
from wukong.backup.manifest import Backup, list_backups, verify
from wukong.backup.saved_files import FILE_LIST, read_file_list, verify_files
from wukong.channel.cluster.last_backup import last_backup_ms
from wukong.channel.commands import (
    BeginUpload,
    Command,
    DeleteFile,
    EraseFiles,
    FinishUpload,
    ReserveFile,
    SetInstallationId,
)
from wukong.channel.messages.files.ids import id_of_token, upload_token
from wukong.channel.schema.ids import slot_of
from wukong.cli.backup import file_download, job
from wukong.cli.backup.take import take_backup
from wukong.cli.common.api_clients import FailoverClient
from wukong.config.keys import BucketConfig, FilesConfig
from wukong.files.directory import DirectoryStore
from wukong.files.store import object_name

SLOT_COUNT = 2
SLOT = slot_of(CHAT.id, SLOT_COUNT)


class Site(Server):
    """A node with a directory of files. exported: the ids that backups have requested."""

    def __init__(self, stack: Stack, folder: Path) -> None:
        super().__init__(stack)
        self.store, self.directory = folder / "store", folder / "backups"
        self.exported: list[str] = []
        self.before_export: Callable[[], Awaitable[object]] | None = None

    async def execute(self, command: Command) -> None:
        await self.stack.execute(CHAT.id, command)

    async def upload(self, data: bytes, uid: str = "alice") -> str:
        async def chunks() -> AsyncIterator[bytes]:
            yield data

        file_id = id_of_token(upload_token(SLOT, secrets.token_bytes(16)))
        await self.execute(ReserveFile(file_id, CHAT, uid, len(data), "image/png"))
        await self.execute(BeginUpload(file_id))
        await self.stack.use_cases.files.store.put(file_id, len(data), chunks())
        await self.execute(FinishUpload(file_id))
        return file_id

    def connect(self) -> FailoverClient:
        write_logs(self.stack, self.logs)
        self.stack.clock.ms += 1
        self.exported.clear()
        return FailoverClient([self.api.url("")], self.api.own_token)

    async def back_up(self, *, is_incremental: bool = False, status: int = 0) -> Backup:
        async with self.connect() as admin:
            backup, self.result = await take_backup(admin, self.directory, is_incremental=is_incremental)
        assert (self.result.exit_status, bool(backup.manifest.base)) == (status, is_incremental)
        assert verify([backup]) == faults(backup) == []
        return backup

    @property
    def last_backup_ms(self) -> int:
        return last_backup_ms(self.stack.node.states[0])


def faults(backup: Backup) -> list[str]:
    return verify_files(backup, lambda done, total: None)


def copy_of(backup: Backup, file_id: str) -> Path:
    return next(backup.path.rglob(file_id))


@pytest.fixture
async def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    store, download = DirectoryStore(tmp_path / "store"), file_download._download
    config = FilesConfig(url="http://files.example", s3=BucketConfig(getattr(request, "param", "")))
    stack = await Stack(slot_count=SLOT_COUNT, files_config=config, file_store=store).start()
    await stack.use_cases.slots.execute_in_slot(0, SetInstallationId("site"))
    await stack.use_cases.members.put_members(CHAT, ["alice"])
    await stack.use_cases.slots.execute_in_slot(1, SetInstallationId("unused"))
    stack.use_cases.files.ownership.identity = Identity(NODE_ID, "1")
    assert await stack.use_cases.files.ownership.check() is None
    site = Site(stack, tmp_path)

    async def watched(node: Any, file: Any, folder: Path) -> str:
        site.exported.append(file.id)
        if site.before_export:
            await site.before_export()
        return await download(node, file, folder)

    monkeypatch.setattr(file_download, "_download", watched)
    monkeypatch.setattr(file_download, "RETRY_DELAYS_S", (0.0,))
    async with site.api:
        yield site
    site.backups.stop()
    await store.close()


async def test_a_full_backup_links_earlier_copies_and_an_incremental_one_has_only_new_files(site: Site) -> None:
    old = await site.upload(b"old")
    await site.stack.client_sends(CHAT, "alice", old.encode())
    first = await site.back_up()
    (saved,) = read_file_list(first)
    assert (saved.channel_id, saved.message_seq, saved.type, saved.state) == ("g", 1, "image/png", "live")
    new = await site.upload(b"")
    second = await site.back_up(is_incremental=True)
    assert (stored_files(second.path), site.exported) == ({b""}, [new])
    third = await site.back_up()
    assert (stored_files(third.path), site.exported) == ({b"old", b""}, [])
    assert copy_of(third, old).samefile(copy_of(first, old))
    assert old not in (third.path / "manifest.json").read_text()


async def test_copies_are_made_where_hard_links_are_not_possible(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*paths: Path) -> None:
        raise OSError(errno.EPERM, "no links")

    await site.upload(b"old")
    await site.back_up()
    monkeypatch.setattr(os, "link", refuse)
    assert (stored_files((await site.back_up()).path), site.exported) == ({b"old"}, [])


async def test_a_damaged_copy_is_reported_and_fetched_again(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    flipped, removed = await site.upload(b"one"), await site.upload(b"two")
    first = await site.back_up()
    copy_of(first, flipped).write_bytes(b"0ne")
    copy_of(first, removed).unlink()
    assert len(faults(first)) == 2
    assert stored_files((await site.back_up(is_incremental=True)).path) == {b"two"}
    second = await site.back_up()
    assert stored_files(second.path) == {b"one", b"two"}
    assert "damaged copies of 1 file" in capsys.readouterr().err
    with (second.path / FILE_LIST).open("r+b") as lines:
        lines.write(b"?")
    assert (len(faults(second)), len(list(read_file_list(second)))) == (1, 1)


async def test_an_erased_file_is_only_in_an_incremental_backup_that_has_its_upload(site: Site) -> None:
    await site.upload(b"before")
    await site.back_up()
    await site.upload(b"between")
    await site.execute(EraseFiles("alice"))
    assert stored_files((await site.back_up(is_incremental=True)).path) == {b"between"}
    assert stored_files((await site.back_up()).path) == set()
    assert stored_files((await site.back_up(is_incremental=True)).path) == set()


async def test_files_that_come_and_go_during_a_backup_are_no_loss(site: Site) -> None:
    deleted, _ = await site.upload(b"deleted"), await site.upload(b"erased", "bob")
    is_changed = asyncio.Lock()

    async def change() -> None:
        async with is_changed:
            if len(stored_files(site.store)) == 2:
                await site.execute(DeleteFile(deleted))
                await site.execute(EraseFiles("bob"))
                await site.upload(b"late")

    site.before_export = change
    assert stored_files((await site.back_up()).path) == {b"erased"}
    assert stored_files((await site.back_up(is_incremental=True)).path) == {b"late"}


async def test_a_lost_file_fails_each_backup_until_it_is_deleted(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    saved = await site.upload(b"saved before")
    await site.back_up()
    lost = await site.upload(b"lost")
    await site.stack.client_sends(CHAT, "alice", lost.encode())
    for file_id in (saved, lost):
        (site.store / object_name(file_id)).unlink()
    backup = await site.back_up(status=1)
    errors = capsys.readouterr().err
    assert "lacks 1 file (" in errors and "seq 1). The store has lost" in errors and lost not in errors
    assert (stored_files(backup.path), site.last_backup_ms) == ({b"saved before"}, backup.manifest.at_ms)
    await site.back_up(is_incremental=True, status=1)
    await site.execute(DeleteFile(lost))
    await site.back_up(is_incremental=True)


async def test_the_job_keeps_a_backup_while_the_store_is_down_and_completes_it_later(site: Site) -> None:
    contents = {b"%d" % number for number in range(3 * file_download.FAILURES_LIMIT_COUNT)}
    for data in contents:
        await site.upload(data)
    site.directory.mkdir()

    async def run_job() -> list[str]:
        async with site.connect() as admin:
            await (run := job.Job(admin, site.directory, -1)).run("7", "7d")
        return run.failed

    away = site.store.rename(site.store.with_name("unmounted"))
    assert await run_job() == ["the backup of the files"]
    assert len(set(site.exported)) < len(contents), "it gives up"
    assert site.last_backup_ms == 0
    away.rename(site.store)
    assert await run_job() == []
    full, incremental = (each.backup for each in list_backups(site.directory))
    assert (incremental.manifest.base, stored_files(incremental.path)) == (full.manifest.id, contents)
    assert site.last_backup_ms == incremental.manifest.at_ms


async def test_a_file_that_is_too_short_in_the_store_is_not_saved(site: Site) -> None:
    short, _ = await site.upload(bytes(600_000)), await site.upload(b"whole")
    os.truncate(site.store / object_name(short), 300_000)
    assert stored_files((await site.back_up(status=1)).path) == {b"whole"}


@pytest.mark.parametrize("site", ["a-bucket"], indirect=True)
async def test_the_files_of_a_bucket_are_not_copied(site: Site) -> None:
    await site.upload(b"in the bucket")
    assert stored_files((await site.back_up()).path) == set()
    assert site.result.text.count("in a bucket") == 1
