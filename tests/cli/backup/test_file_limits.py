"""Files never cost a backup its messages, and backups copy a bucket unless they are told otherwise."""

import errno
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.cli.backup.file_site import Site, copy_of
from tests.support.files import stored_files
from wukong.backup import room
from wukong.backup.files import saving
from wukong.backup.files.saved import FILE_LIST
from wukong.backup.files.saving import CopyWriter
from wukong.backup.manifest import MANIFEST, FilesPart, list_backups, write_manifest
from wukong.cli.backup import job
from wukong.limits import GIB, MIB
from wukong.store.disk_usage import DiskUsage

FILES_FAILED = ["the backup of the files"]
in_bucket = pytest.mark.parametrize("site", ["a-bucket"], indirect=True)


def used_bytes(directory: Path) -> int:
    return sum({(status := path.stat()).st_ino: status.st_size for path in directory.rglob("wkfile*")}.values())


def fail_writes(monkeypatch: pytest.MonkeyPatch, number: int, when) -> None:
    """Let the writes of copies and lists fail. when: gets the path and the bytes."""
    write = CopyWriter.write

    def write_or_fail(writer: CopyWriter, data: bytes) -> None:
        if when(writer._path, data):
            raise OSError(number, os.strerror(number), str(writer._path))
        write(writer, data)

    monkeypatch.setattr(CopyWriter, "write", write_or_fail)


@pytest.mark.slow
async def test_only_incremental_backups_use_the_last_two_reserves_of_a_disk(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(room, "read_disk_usage", lambda path: DiskUsage(2 * GIB + 2 * MIB, 100 * GIB))
    first = await site.back_up()
    await site.upload(b"a change")
    monkeypatch.setattr(room, "read_disk_usage", lambda path: DiskUsage(2 * GIB, 100 * GIB))
    with pytest.raises(OSError, match=r"less than 2\.0 GiB"):
        await site.back_up()
    assert list(site.directory.iterdir()) == [first.path]
    assert (await site.back_up(is_incremental=True)).manifest.pairs


@pytest.mark.slow
async def test_files_leave_room_for_messages_and_follow_once_there_is_more(site: Site, monkeypatch, capsys) -> None:
    large, disk_bytes = [bytes([number]) * 3 * MIB for number in range(4)], 11 * MIB + room.server_room_bytes(GIB)

    def read_usage(path: Path) -> DiskUsage:
        return DiskUsage(disk_bytes - sum(map(len, stored_files(site.directory))), GIB)

    monkeypatch.setattr(saving, "read_disk_usage", read_usage)
    monkeypatch.setattr("wukong.cli.files.transfers.PARALLEL_COUNT", 1)
    for data in (*large, b"small"):
        await site.upload(data)
    assert await site.run_job() == FILES_FAILED
    assert sorted(map(len, stored_files(site.directory))) == [5, 3 * MIB, 3 * MIB]
    assert (len(site.exported), site.newest.manifest.files.lacking, site.last_backup_ms) == (3, 2, 0)
    assert "the backup disk is too full" in capsys.readouterr().err
    disk_bytes = 0
    assert (await site.back_up(status=1)).manifest.files.count == 3, "links need no room"
    disk_bytes = GIB
    assert (await site.run_job(), stored_files(site.directory)) == ([], {*large, b"small"})


@pytest.mark.slow
@pytest.mark.parametrize("number", [errno.EFBIG, errno.EIO, errno.ENOSPC])
async def test_a_copy_that_cannot_be_written_is_fetched_by_the_next_run(
    site: Site, monkeypatch, capsys, number
) -> None:
    assert await site.run_job() == []
    small = {b"%d" % each for each in range(10)}
    file_ids = [await site.upload(data) for data in (b"large", *small)]
    with monkeypatch.context() as patch:
        fail_writes(patch, number, lambda path, data: data == b"large")
        assert await site.run_job() == FILES_FAILED
    errors = capsys.readouterr().err
    assert os.strerror(number) in errors and file_ids[0] not in errors
    assert site.newest.manifest.base and (number != errno.EFBIG or stored_files(site.directory) == small)
    assert (await site.run_job(), stored_files(site.directory)) == ([], {b"large", *small})


async def test_files_that_have_used_up_a_quota_give_some_of_it_back(site: Site, monkeypatch) -> None:
    for number in range(12):
        await site.upload(bytes([number]) * MIB)
    monkeypatch.setattr("wukong.cli.files.transfers.PARALLEL_COUNT", 1)
    fail_writes(monkeypatch, errno.EDQUOT, lambda path, data: used_bytes(site.directory) + len(data) > 8 * MIB)
    files = (await site.back_up(status=1)).manifest.files
    assert (files.count, files.lacking, used_bytes(site.directory)) == (3, 9, 3 * MIB)


async def test_a_backup_without_room_for_its_list_keeps_its_messages(site: Site, monkeypatch, capsys) -> None:
    await site.upload(b"one")
    with monkeypatch.context() as patch:
        fail_writes(patch, errno.EFBIG, lambda path, data: path.name == FILE_LIST)
        assert await site.run_job() == FILES_FAILED
    assert "lacks 1 file" in capsys.readouterr().err
    assert (site.newest.manifest.files.lacking, stored_files(site.directory)) == (1, set())
    assert (await site.run_job(), stored_files(site.directory)) == ([], {b"one"})


@pytest.mark.slow
async def test_the_job_stops_fetching_at_its_time_limit_and_goes_on_next_time(site: Site, monkeypatch, capsys) -> None:
    contents = {b"%d" % number for number in range(12)}
    for data in contents:
        await site.upload(data)

    async def pass_ten_minutes() -> None:
        site.stack.clock.advance(600)

    site.before_export = pass_ten_minutes
    monkeypatch.setattr("wukong.cli.files.transfers.PARALLEL_COUNT", 1)
    monkeypatch.setattr("wukong.cli.backup.file_download.monotonic", lambda: site.stack.clock.ms / 1000)
    assert (await site.run_job(), len(stored_files(site.directory))) == (FILES_FAILED, 3)
    assert "at most 30 minutes" in capsys.readouterr().err
    assert (await site.run_job(), len(stored_files(site.directory))) == (FILES_FAILED, 6)
    await site.back_up(is_incremental=True)
    assert stored_files(site.directory) == contents


async def test_a_new_copy_that_the_disk_has_damaged_does_not_cost_the_backup(site: Site, monkeypatch) -> None:
    file_id, take_backup = await site.upload(b"intact"), job.take_backup

    async def take_and_damage(*arguments, **options):
        backup, result = await take_backup(*arguments, **options)
        copy_of(backup, file_id).write_bytes(b"d4m4ge")
        return backup, result

    with monkeypatch.context() as patch:
        patch.setattr(job, "take_backup", take_and_damage)
        assert await site.run_job() == FILES_FAILED
    assert (await site.run_job(), stored_files(site.directory)) == ([], {b"intact"})
    assert len(list_backups(site.directory)) == 2


@pytest.mark.slow
@in_bucket
async def test_a_bucket_is_copied_except_by_a_backup_that_is_told_otherwise(site: Site, monkeypatch) -> None:
    await site.upload(b"in the bucket")
    assert stored_files((await site.back_up(files=False)).path) == set()
    assert "left out, as --without-files" in site.result.text
    monkeypatch.setenv("BACKUP_FILES", "false")
    assert (await site.run_job(), stored_files(site.directory)) == ([], set())
    monkeypatch.setenv("BACKUP_FILES", "never")
    assert await site.run_job() == ["the check of the settings"]
    assert (site.newest.manifest.files.store, stored_files(site.newest.path)) == ("bucket", {b"in the bucket"})


@pytest.mark.slow
@in_bucket
async def test_a_job_that_left_its_bucket_out_goes_on_so_until_it_is_told_otherwise(site: Site, monkeypatch) -> None:
    await site.upload(bytes(2000))
    old = await site.back_up(files=False)
    (old.path / MANIFEST).unlink()
    write_manifest(old.path, replace(old.manifest, files=FilesPart(store="bucket")))
    assert await site.run_job() == []
    assert "(2.0 kB) are left out" in site.job_output and "BACKUP_FILES=true" in site.job_output
    await site.back_up(files=False)
    job.delete_backups([old.path])
    assert (await site.run_job(), stored_files(site.directory)) == ([], set())
    await site.back_up(is_incremental=True, files=True)
    assert stored_files((await site.back_up()).path) == {bytes(2000)}
