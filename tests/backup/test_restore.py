"""Restoring backups to data directories: their content, and refused cases."""

import json
import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.backup.backup_files import applied, make, point_of, some_rows
from wukong.backup.framing import Pair, entry_pair
from wukong.backup.manifest import Backup, write_manifest
from wukong.backup.restore import Target, check_empty, restore, restored_formation
from wukong.errors import DataError
from wukong.node.node import APPLIED_KEY
from wukong.raft.log import Member
from wukong.raft.wal import Wal
from wukong.store.datadir import DataDir
from wukong.store.generations import slot_prefix
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore

FORMATION = restored_formation(77, [1, 2, 3])


def rows_of(seed: int, index: int, term: int) -> list[Pair]:
    """Random rows with key letters that the state machine does not use."""
    rows = [(b"~" + key, value) for key, value in some_rows(random.Random(seed), 60)]
    return [applied(index, term), *rows]


@pytest.fixture
def backup(tmp_path: Path) -> Backup:
    return make(tmp_path / "b" / "1", [("rows", 9, 2, rows_of(1, 9, 2)), ("rows", 12, 3, rows_of(2, 12, 3))])


def later(backup: Backup, entries: list[Pair], index: int) -> Backup:
    contents = [("entries", index, 4, entries), ("rows", 20, 4, rows_of(3, 20, 4))]
    return make(backup.path.parent / "2", contents, backup)


def test_a_restored_directory_has_the_rows_and_a_log_and_belongs_to_the_node(tmp_path: Path, backup: Backup) -> None:
    directory = tmp_path / "data"
    point, steps = point_of(backup.path), list[int]()
    restore(point, Target(2, directory), FORMATION, steps.append)
    assert sum(steps) == pytest.approx(point.rows_bytes, rel=0.05)
    with closing(DataDir(directory, node_id=2, slot_count=2)) as found:
        assert found.formation == FORMATION
        assert (2, found.disk) in FORMATION.members
    assert json.loads((directory / "node.json").read_text())["format"] == 1, (
        "version 0.1 can open data of its own format"
    )
    with closing(RocksStore(str(directory / "store"))) as store:
        for slot, rows in ((0, rows_of(1, 9, 2)), (1, rows_of(2, 12, 3))):
            prefix = slot_prefix(slot, 0)
            stored = {key[6:]: value for key, value in store.scan(prefix, prefix_end(prefix))}
            marks = {b"Zr": b"", b"Cl": stored[b"Cl"]} if slot == 0 else {}
            assert stored == {**dict(rows), b"z": stored[b"z"], **marks}
    wal = Wal.open(directory / "wal", node_id=2, group_count=2)
    with closing(wal):
        members = tuple(Member(node, disk, True) for node, disk in FORMATION.members)
        assert [(log.base_index, log.last_index, log.term, log.vote) for log in wal.logs] == [
            (9, 9, 2, 0),
            (12, 12, 3, 0),
        ]
        assert [log.term_at(log.base_index) for log in wal.logs] == [2, 3]
        assert [log.members_now() for log in wal.logs] == [members] * 2


def test_other_users_cannot_read_the_data_in_a_public_directory(tmp_path: Path, backup: Backup) -> None:
    (directory := tmp_path / "data").mkdir()
    restore(point_of(backup.path), Target(1, directory), FORMATION)
    assert [path.name for path in directory.iterdir() if path.stat().st_mode & 0o077] == []


def test_the_names_of_new_directories_are_synced(
    tmp_path: Path, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[Path] = []
    monkeypatch.setattr("wukong.store.datadir.fsync_directory", synced.append)
    restore(point_of(backup.path), Target(1, tmp_path / "root" / "data"), FORMATION)
    assert {tmp_path, tmp_path / "root"} <= set(synced)


def test_log_entries_are_applied_to_the_restored_rows(tmp_path: Path, backup: Backup) -> None:
    newest = later(backup, [entry_pair(10, 2, b"\1"), entry_pair(11, 4, b"\1")], 11)
    restore(point_of(newest.path), Target(1, tmp_path / "data"), FORMATION)
    with closing(RocksStore(str(tmp_path / "data" / "store"))) as store:
        assert store.get(slot_prefix(0, 0) + APPLIED_KEY) == applied(11, 4)[1]
        assert store.get(slot_prefix(1, 0) + APPLIED_KEY) == applied(20, 4)[1]
        assert store.get(slot_prefix(0, 0) + rows_of(1, 9, 2)[1][0]) is not None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("entries", "index", "told"),
    [
        ([entry_pair(11, 4, b"\1")], 11, "entry 11 is empty or out of order after entry 9"),
        ([entry_pair(10, 4, b"\1")], 11, "ends at log position"),
        ([entry_pair(10, 4, b"")], 10, "entry 10 is empty"),
        ([entry_pair(10, 4, b"\0\xff")], 10, "cannot be applied"),
    ],
)
def test_invalid_entries_abort_the_restore_and_leave_no_files(
    tmp_path: Path, backup: Backup, entries: list[Pair], index: int, told: str
) -> None:
    directory = tmp_path / "data"
    with pytest.raises(DataError, match=told):
        restore(point_of(later(backup, entries, index).path), Target(1, directory), FORMATION)
    assert not directory.exists()


def test_no_node_starts_in_the_directory_of_a_restore_that_was_killed(tmp_path: Path, backup: Backup) -> None:
    def copy_as_it_is(size: int) -> None:
        shutil.copytree(tmp_path / "data", tmp_path / "killed", dirs_exist_ok=True)

    restore(point_of(backup.path), Target(1, tmp_path / "data"), FORMATION, copy_as_it_is)
    with pytest.raises(DataError, match=r"no node\.json.* If a restore into it was interrupted"):
        DataDir(tmp_path / "killed", node_id=1, slot_count=2)
    with pytest.raises(DataError, match="not empty"):
        check_empty(tmp_path / "killed")


def test_a_damaged_file_aborts_the_restore_and_leaves_no_files(tmp_path: Path, backup: Backup) -> None:
    path = backup.path / backup.manifest.slots[1].file
    content = bytearray(path.read_bytes())
    content[-40] ^= 1
    path.write_bytes(content)
    (tmp_path / "data" / "lost+found").mkdir(parents=True)
    with pytest.raises(DataError, match=str(path)):
        restore(point_of(backup.path), Target(1, tmp_path / "data"), FORMATION)
    assert [each.name for each in (tmp_path / "data").iterdir()] == ["lost+found"]


def test_rows_with_a_different_index_than_the_manifest_are_refused(tmp_path: Path) -> None:
    wrong = make(tmp_path / "b" / "1", [("rows", 9, 2, rows_of(1, 8, 2))])
    with pytest.raises(DataError, match="ends at log position"):
        restore(point_of(wrong.path), Target(1, tmp_path / "data"), FORMATION)


def test_a_directory_that_is_not_empty_is_refused(tmp_path: Path, backup: Backup) -> None:
    directory = tmp_path / "data"
    directory.mkdir()
    (directory / "lost+found").mkdir()
    check_empty(directory)
    (directory / "notes").write_text("mine")
    with pytest.raises(DataError, match="holds notes"):
        restore(point_of(backup.path), Target(1, directory), FORMATION)
    assert sorted(each.name for each in directory.iterdir()) == ["lost+found", "notes"]


def test_a_backup_of_a_newer_program_is_refused_before_anything_is_written(tmp_path: Path, backup: Backup) -> None:
    write_manifest(backup.path, replace(backup.manifest, entries=99))
    with pytest.raises(DataError, match="newer version"):
        restore(point_of(backup.path), Target(1, tmp_path / "data"), FORMATION)
    assert not (tmp_path / "data").exists()


def test_disk_ids_are_derived_from_the_cluster_id() -> None:
    assert restored_formation(77, [3, 1, 2]) == FORMATION
    disks = {disk for cluster in (77, 78) for _, disk in restored_formation(cluster, [1, 2, 3]).members}
    assert len(disks) == 6
    assert all(0 < disk <= 1 << 62 for disk in disks)
    for nodes, cluster in (([1, 1], 5), ([], 5), ([0], 5), ([5_000], 5), ([1], 0), ([1], 1 << 63)):
        with pytest.raises(ValueError, match=r"\d"):
            restored_formation(cluster, nodes)


def test_a_restored_node_json_has_the_same_fields_as_one_of_a_node(tmp_path: Path, backup: Backup) -> None:
    restore(point_of(backup.path), Target(3, tmp_path / "data"), FORMATION)
    facts = json.loads((tmp_path / "data" / "node.json").read_text())
    with closing(DataDir(tmp_path / "other", node_id=3, slot_count=2)) as other:
        other.require_log()
        other.set_formation(FORMATION)
    # Its first start records which programs have used the data.
    assert facts.keys() | {"known", "final"} == json.loads((tmp_path / "other" / "node.json").read_text()).keys()
