"""Which files a backup needs, and how stopped nodes' files get into a backup and out of it again."""

import errno
import hashlib
import json
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.backup.backup_files import CHUNK, applied, make
from tests.support.files import stored_files
from tests.support.memory_store import MemoryStore
from tests.support.waiting import until
from wukong.backup.branch import group_by_branch
from wukong.backup.files import restoring, saving
from wukong.backup.files import saved as saved_files
from wukong.backup.files.restoring import FileRestore
from wukong.backup.files.saved import FileProgress, files_of_slot, read_file_list, verify_files
from wukong.backup.files.saving import FileFaults, FileSaver, FileSource, save_stopped_files
from wukong.backup.files.selection import plan_files, required_files, survey_chain, uploaded_ids
from wukong.backup.framing import entry_pair
from wukong.backup.manifest import Backup, FilesPart
from wukong.channel.commands import FinishUpload, encode_command, encode_entry, encode_pack
from wukong.channel.messages.files.rows import FileRow, FileState
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.errors import DataError
from wukong.files.directory import INCOMING_FOLDER
from wukong.files.store import object_name
from wukong.limits import GIB, MIB
from wukong.raft.log import REGULAR
from wukong.store.disk_usage import DiskUsage
from wukong.store.overlay import Overlay

PART = row_keys.channel_part(ChannelId(2, "lunch"))


def id_of(number: int) -> str:
    return f"wkfile{number:036x}"


def data_of(number: int) -> bytes:
    return b"file %d" % number


def backup_with(folder: Path, states: list[FileState]) -> Backup:
    """A full backup whose rows have a file in each of the states, between chunks of other rows."""
    rows = [(b"%s%d" % (prefix, number), b"") for prefix in (b"\x01", b"\xff") for number in range(2 * CHUNK)]
    for number, state in enumerate(states):
        data = data_of(number)
        row = FileRow(state, 0, PART, b"", number + 1, len(data), "image/png", hashlib.sha256(data).digest())
        rows.append((row_keys.FILE + id_of(number).encode(), encode(row)))
    return make(folder, [("rows", 9, 2, sorted([applied(9, 2), *rows]))])


class Disks:
    """A stopped node with three live files, and the backups of it, newest first."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.store, self.backups = folder, folder / "store", []
        for number in range(3):
            self.path_of(number).parent.mkdir(parents=True, exist_ok=True)
            self.path_of(number).write_bytes(data_of(number))

    def path_of(self, number: int) -> Path:
        return self.store / object_name(id_of(number))

    def back_up(self, **source: object) -> tuple[Backup, FileFaults]:
        backup = backup_with(self.folder / f"backups/{len(self.backups)}", [FileState.LIVE] * 3)
        part, faults = save_stopped_files(backup, FileSource(**source), self.backups)
        self.backups.insert(0, Backup(backup.path, replace(backup.manifest, files=part)))
        return self.backups[0], faults

    async def restore(self, cluster: str = "5eed", count: int = 3, **changes: str) -> FileRestore:
        """changes: to the row of file 0."""
        files = required_files(self.backups[0].path, self.backups[0].manifest.slots)
        files[id_of(0)] = replace(files[id_of(0)], **changes)
        restore = FileRestore(self.folder / "restored", cluster, group_by_branch(self.backups)[0])
        await restore.check()
        await restore.fill("", dict(list(files.items())[:count]), self.backups, lambda done, total: None)
        return restore


async def published_files(restore: FileRestore) -> set[bytes]:
    """Waits for the store's threads, which delete the part of a refused copy in the background."""
    await until(lambda: not os.listdir(restore.directory / INCOMING_FOLDER))
    return stored_files(restore.directory)


@pytest.fixture
def disks(tmp_path: Path) -> Disks:
    return Disks(tmp_path)


def test_a_full_backup_needs_the_complete_files_of_all_chunks_of_its_rows(tmp_path: Path) -> None:
    states = list(FileState) * CHUNK
    backup = backup_with(tmp_path / "1", states)
    complete = (FileState.UNSENT, FileState.LIVE, FileState.RELEASED)
    expected = [id_of(number) for number, state in enumerate(states) if state in complete]
    assert list(required_files(backup.path, backup.manifest.slots)) == expected


def test_a_backup_of_stopped_nodes_lacks_damaged_files_unless_an_earlier_one_has_them(disks: Disks) -> None:
    disks.path_of(0).write_bytes(b"f1le 0")
    disks.path_of(1).write_bytes(b"file 1 and more")
    backup, faults = disks.back_up(directory=disks.store)
    assert (stored_files(backup.path), backup.manifest.files.lacking) == ({data_of(2)}, 2)
    assert faults == FileFaults(damaged_count=1)
    disks.path_of(0).write_bytes(data_of(0))
    disks.path_of(2).write_bytes(b"f1le 2")
    backup, faults = disks.back_up(directory=disks.store)
    assert (stored_files(backup.path), faults) == ({data_of(0), data_of(2)}, FileFaults())
    assert (backup.manifest.files.count, backup.manifest.files.bytes) == (2, 12)
    assert [each.id for each in read_file_list(backup) if not each.sha256] == [id_of(1)]
    assert verify_files(backup, lambda done, total: None) == []


def test_a_backup_of_stopped_nodes_with_a_bucket_takes_the_copies_of_earlier_ones(disks: Disks) -> None:
    disks.path_of(1).unlink()
    disks.back_up(directory=disks.store)
    for source in ({"is_bucket": True}, {}):
        files = disks.back_up(**source)[0].manifest.files
        assert (files.store, files.count, files.lacking) == ("bucket", 2, 1)
    backup, _ = disks.back_up(are_wanted=False)
    assert (backup.manifest.files.is_left_out, stored_files(backup.path)) == (True, set())


async def test_a_restore_takes_each_file_from_a_backup_that_has_it_intact(disks: Disks) -> None:
    first, second = (disks.back_up(directory=disks.store)[0] for _ in range(2))
    next(first.path.rglob(id_of(2))).write_bytes(b"both 2")
    (copy := next(second.path.rglob(id_of(1)))).unlink()
    copy.write_bytes(b"f1le 1")
    restore = await disks.restore()
    assert ([each.id for each in restore.missing], restore.count) == ([id_of(2)], 3)
    assert await published_files(restore) == {data_of(0), data_of(1)}


async def test_a_restore_takes_no_copy_that_differs_from_the_upload(disks: Disks) -> None:
    disks.back_up(directory=disks.store)
    restore = await disks.restore(digest="0" * 64)
    assert [each.id for each in restore.missing] == [id_of(0)]
    assert await published_files(restore) == {data_of(1), data_of(2)}


@pytest.mark.parametrize(("state", "expected"), [("erased", 3), ("deleting", 2), ("receiving", 2)])
async def test_a_restore_writes_an_erased_file_but_does_not_need_it(disks: Disks, state: str, expected: int) -> None:
    disks.back_up(directory=disks.store)
    restore = await disks.restore(state=state)
    assert (len(stored_files(restore.directory)), restore.count, restore.missing) == (expected, 2, [])


async def test_a_failed_restore_with_a_random_cluster_id_can_be_repeated(disks: Disks) -> None:
    backup, _ = disks.back_up(directory=disks.store)

    async def restore(cluster: str, progress: FileProgress) -> None:
        run = FileRestore(disks.folder / "restored", cluster, group_by_branch([backup])[0], is_alone=True)
        await run.check()
        await run.fill("", required_files(backup.path, backup.manifest.slots), [backup], progress)

    with pytest.raises(ZeroDivisionError):
        await restore("a", lambda done, total: 1 / 0)
    # A killed run also leaves the part of a file.
    (part := disks.folder / "restored" / INCOMING_FOLDER / f"{id_of(7)}.0123").write_bytes(b"fi")
    await restore("b", lambda done, total: None)
    assert not part.exists()
    with pytest.raises(DataError, match="another restore, of cluster b"):
        await restore("c", lambda done, total: None)


async def test_a_restore_completes_its_own_directory_and_refuses_all_others(disks: Disks, monkeypatch) -> None:
    monkeypatch.setattr(restoring, "_PAGE_COUNT", 1)
    disks.back_up(directory=disks.store)
    directory = (await disks.restore()).directory
    next(directory.rglob(id_of(0))).write_bytes(b"short")
    await disks.restore()
    assert stored_files(directory) == stored_files(disks.store)
    with pytest.raises(DataError, match="another restore"):
        await disks.restore("bad")
    with pytest.raises(DataError, match="to another time"):
        await disks.restore(count=2)
    (directory / "owner").unlink()
    with pytest.raises(DataError, match="is not empty"):
        await disks.restore()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "is_taken"),
    [({}, True), ({"cluster": "other"}, False), ({"installation": "other"}, False), ({"epoch": 0}, False)],
)
async def test_a_restore_writes_nothing_into_a_directory_that_a_cluster_uses(disks: Disks, change, is_taken) -> None:
    disks.back_up(directory=disks.store)
    directory = (await disks.restore()).directory
    next(directory.rglob(id_of(0))).unlink()
    owner = json.dumps(json.loads((directory / "owner").read_text()) | {"epoch": 5} | change)
    (directory / "owner").write_text(owner)
    if is_taken:
        assert (await disks.restore()).missing == []
    else:
        with pytest.raises(DataError, match="has the files of cluster"):
            await disks.restore()
    assert (len(stored_files(directory)), (directory / "owner").read_text()) == (2, owner)


def test_the_files_of_a_slot_are_read_across_pages(monkeypatch) -> None:
    monkeypatch.setattr(saved_files, "_PAGE_ROWS", 2)
    state = State(0, Overlay(MemoryStore()).view(b"s"))
    for number in range(5):
        state.put(row_keys.FILE + id_of(number).encode(), encode(FileRow(FileState.ERASED, 0, PART, b"", 7, 3, "a/b")))
    found = [(each.id, each.state, each.channel_id, each.message_seq, each.size) for each in files_of_slot(state)]
    assert found == [(id_of(number), "erased", "lunch", 7, 3) for number in range(5)]


def test_uploads_are_found_in_all_entries_of_an_incremental_backup(tmp_path: Path) -> None:
    base = backup_with(tmp_path / "1", [])
    uploads = [encode_command(FinishUpload(id_of(number))) for number in range(2 * CHUNK)]
    packs = [encode_pack(1, 1, number, 0, 5, [command]) for number, command in enumerate(uploads)]
    entries = [
        entry_pair(10 + number, 2, bytes((REGULAR,)) + encode_entry([pack])) for number, pack in enumerate(packs)
    ]
    backup = make(tmp_path / "2", [("entries", 9 + len(entries), 2, entries)], base)
    assert list(uploaded_ids(*backup)) == [id_of(number) for number in range(len(uploads))]


def test_a_chain_has_only_the_copies_of_the_right_size(disks: Disks) -> None:
    disks.path_of(2).unlink()
    backup, _ = disks.back_up(directory=disks.store)
    os.truncate(next(backup.path.rglob(id_of(1))), 2)
    listed, checksums = survey_chain([backup])
    assert (len(listed), checksums) == (3, {id_of(0): hashlib.sha256(data_of(0)).hexdigest()})


def test_only_the_check_of_a_new_backup_skips_linked_copies_and_deletes_damaged_ones(disks: Disks) -> None:
    away = disks.path_of(1).rename(disks.folder / "away")
    disks.back_up(directory=disks.store)
    away.rename(disks.path_of(1))
    backup, _ = disks.back_up(directory=disks.store)
    for number in (0, 1):
        next(backup.path.rglob(id_of(number))).write_bytes(b"d4m4ge")
    assert (len(verify_files(backup, lambda done, total: None)), len(list(backup.path.rglob("wkfile*")))) == (2, 3)
    (fault,) = verify_files(backup, lambda done, total: None, is_new=True)
    assert id_of(1) in fault and sorted(each.name for each in backup.path.rglob("wkfile*")) == [id_of(0), id_of(2)]


def test_copies_leave_room_for_two_full_backups(disks: Disks, monkeypatch) -> None:
    path, manifest = backup_with(disks.folder / "1", [FileState.LIVE] * 3)
    wanted = required_files(path, manifest.slots)
    full = Backup(path, replace(manifest, slots=[replace(manifest.slots[0], size_bytes=GIB)]))
    saver = FileSaver(Backup(path, replace(manifest, base="1")), [full], wanted, lambda done, total: None)
    # Before and after each copy. Another writer fills the disk during the second one.
    free_bytes = iter([2 * GIB, *[2 * GIB + 5 * MIB] * 3, 2 * GIB])
    monkeypatch.setattr(saving, "read_disk_usage", lambda path: DiskUsage(next(free_bytes), 9 * GIB))
    saver.copy_from(disks.store)
    assert (stored_files(path), list(wanted)) == ({data_of(1)}, [id_of(0), id_of(2)])


def test_a_backup_of_a_stopped_node_says_why_it_cannot_read_a_file(tmp_path: Path) -> None:
    disks = Disks(tmp_path)
    disks.path_of(0).unlink()
    disks.path_of(0).symlink_to(disks.path_of(0))
    backup, faults = disks.back_up(directory=disks.store)
    assert faults.problem.endswith(os.strerror(errno.ELOOP))
    assert (backup.manifest.files.count, backup.manifest.files.lacking) == (2, 1)


@pytest.mark.parametrize(
    ("earlier", "store", "are_wanted", "expected"),
    [
        ([], "bucket", None, (False, False)),
        ([("bucket", None), ("directory", None)], "bucket", None, (True, True)),
        ([("directory", None), ("bucket", None)], "bucket", None, (False, False)),
        ([("bucket", None)], "directory", None, (False, False)),
        ([("bucket", None), ("bucket", False), ("bucket", True)], "bucket", None, (False, False)),
        ([("bucket", True)], "bucket", True, (False, False)),
        ([("bucket", True)], "bucket", False, (True, True)),
        ([("bucket", False)], "bucket", False, (True, False)),
    ],
)
def test_files_are_left_out_on_request_or_as_a_bucket_always_was(
    tmp_path, earlier, store, are_wanted, expected
) -> None:
    path, manifest = backup_with(tmp_path / "1", [])
    parts = [None, *(FilesPart(store=kind, skips_bucket=skips) for kind, skips in earlier)]
    part = plan_files(store, are_wanted, [Backup(path, replace(manifest, files=each)) for each in parts])
    assert (part.is_left_out, part.skips_bucket) == expected
