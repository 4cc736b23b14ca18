"""Which of the users' files a backup has, also if they change meanwhile or their store fails."""

import asyncio
import errno
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.cli.backup.file_site import Site, copy_of, faults, replace_copy
from tests.cli.backup.test_download import CHAT
from tests.support.files import stored_files
from wukong.backup.files.saved import FILE_LIST, read_file_list
from wukong.backup.manifest import list_backups
from wukong.channel.commands import (
    DeleteFile,
    EraseFiles,
)
from wukong.cli.backup import file_download
from wukong.cli.files import transfers
from wukong.client.errors import ApiUnavailable
from wukong.files.store import object_name

pytestmark = pytest.mark.slow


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
    assert "damaged copies of at least 1 file" in capsys.readouterr().err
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
    assert "lacks 1 file (" in errors and "seq 1). The file store has lost" in errors and lost not in errors
    assert (stored_files(backup.path), site.last_backup_ms) == ({b"saved before"}, backup.manifest.at_ms)
    await site.back_up(is_incremental=True, status=1)
    await site.execute(DeleteFile(lost))
    await site.back_up(is_incremental=True)


async def test_the_job_keeps_a_backup_while_the_store_is_down_and_completes_it_later(site: Site) -> None:
    contents = {b"%d" % number for number in range(3 * transfers.FAILURES_LIMIT_COUNT)}
    for data in contents:
        await site.upload(data)
    away = site.store.rename(site.store.with_name("unmounted"))
    assert await site.run_job() == ["the backup of the files"]
    assert len(set(site.exported)) < len(contents), "it gives up"
    assert site.last_backup_ms == 0
    away.rename(site.store)
    assert await site.run_job() == []
    full, incremental = (each.backup for each in list_backups(site.directory))
    assert (incremental.manifest.base, stored_files(incremental.path)) == (full.manifest.id, contents)
    assert site.last_backup_ms == incremental.manifest.at_ms


async def test_a_file_that_is_too_short_in_the_store_is_not_saved(site: Site) -> None:
    short, _ = await site.upload(bytes(600_000)), await site.upload(b"whole")
    os.truncate(site.store / object_name(short), 300_000)
    assert stored_files((await site.back_up(status=1)).path) == {b"whole"}


async def test_a_file_that_the_store_has_damaged_is_lacking_until_it_is_intact_again(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    saved = await site.upload(b"saved")
    await site.back_up()
    damaged, _ = await site.upload(b"damaged"), await site.upload(b"intact")
    for file_id, data in ((saved, b"s4ved"), (damaged, b"d4maged")):
        site.path_of(file_id).write_bytes(data)
    assert stored_files((await site.back_up(is_incremental=True, status=1)).path) == {b"intact"}
    assert "the file store contains 1 damaged file" in capsys.readouterr().err
    backup = await site.back_up(status=1)
    assert (stored_files(backup.path), site.last_backup_ms) == ({b"saved", b"intact"}, backup.manifest.at_ms)
    assert [each.id for each in read_file_list(backup) if not each.sha256] == [damaged]
    site.path_of(damaged).write_bytes(b"damaged")
    assert stored_files((await site.back_up(is_incremental=True)).path) == {b"damaged"}


@pytest.mark.parametrize("is_incremental", [False, True])
async def test_a_copy_that_was_made_of_damaged_bytes_does_not_count(site: Site, is_incremental: bool) -> None:
    file_id = await site.upload(b"intact")
    first = await site.back_up()
    replace_copy(first, file_id, b"d4m4ge")
    assert stored_files((await site.back_up(is_incremental=is_incremental)).path) == {b"intact"}


async def test_a_file_without_a_digest_keeps_its_earliest_copy(site: Site) -> None:
    file_id = await site.upload(b"intact", has_digest=False)
    await site.back_up()
    site.path_of(file_id).write_bytes(b"d4m4ge")
    await site.back_up(files=False)
    backup = await site.back_up(is_incremental=True)
    assert (stored_files(backup.path), [each.digest for each in read_file_list(backup)]) == ({b"intact"}, [""])


async def test_many_short_files_do_not_keep_the_others_out_of_the_backup(site: Site) -> None:
    file_ids = sorted([await site.upload(b"whole") for _ in range(2 * transfers.FAILURES_LIMIT_COUNT)])
    for file_id in file_ids[:-1]:
        os.truncate(site.path_of(file_id), 2)
    assert stored_files((await site.back_up(status=1)).path) == {b"whole"}


async def test_an_incremental_backup_without_a_list_of_files_lacks_the_new_ones(site: Site, monkeypatch) -> None:
    async def refuse(admin: object) -> AsyncIterator[None]:
        raise ApiUnavailable("node", "/file/list", "it has stopped")
        yield

    await site.upload(b"old")
    first = await site.back_up()
    new = await site.upload(b"new")
    monkeypatch.setattr(file_download, "list_pages", refuse)
    backup = await site.back_up(is_incremental=True, status=1)
    assert ([each.id for each in read_file_list(backup)], site.last_backup_ms) == ([new], first.manifest.at_ms)
