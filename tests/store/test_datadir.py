"""Ownership and identity of data directories."""

import errno
import json
import os
import stat
from contextlib import closing
from pathlib import Path

import pytest

from wukong.errors import DataError
from wukong.store.datadir import (
    FORMAT,
    SECOND_CLUSTER_FILE,
    DataDir,
    Formation,
    running_server_pid,
    translate_disk_errors,
    write_first_info,
)


def test_a_directory_is_created_once_and_reopened(tmp_path: Path) -> None:
    DataDir(tmp_path / "d", node_id=1, slot_count=16).close()
    again = DataDir(tmp_path / "d", node_id=1, slot_count=16)
    assert json.loads((tmp_path / "d" / "node.json").read_text())["slot_count"] == 16
    again.close()


def test_a_data_directory_that_is_given_as_root_directory_does_not_start_an_empty_node(tmp_path: Path) -> None:
    DataDir(tmp_path, node_id=1, slot_count=16).close()
    with pytest.raises(DataError, match=f"set dataDir: {tmp_path} "):
        DataDir(tmp_path / "data", node_id=1, slot_count=16)
    assert not (tmp_path / "data").exists()


def test_a_node_that_already_runs_below_another_data_directory_still_starts(tmp_path: Path) -> None:
    DataDir(tmp_path / "data", node_id=1, slot_count=16).close()
    DataDir(tmp_path, node_id=1, slot_count=16).close()
    DataDir(tmp_path / "data", node_id=1, slot_count=16).close()


def test_a_file_system_without_directory_sync_is_accepted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fsync = os.fsync

    def of_files(handle: int) -> None:
        if stat.S_ISDIR(os.fstat(handle).st_mode):
            raise OSError(errno.EINVAL, "Invalid argument")
        fsync(handle)

    monkeypatch.setattr(os, "fsync", of_files)
    DataDir(tmp_path, node_id=1, slot_count=16).close()


def test_a_second_process_is_refused_with_the_pid_of_the_first(tmp_path: Path) -> None:
    assert running_server_pid(tmp_path) == 0
    first = DataDir(tmp_path, node_id=1, slot_count=16)
    assert running_server_pid(tmp_path) == os.getpid()
    with pytest.raises(DataError, match=rf"in use by another wukong process \(pid {os.getpid()}\)"):
        DataDir(tmp_path, node_id=1, slot_count=16)
    first.close()
    assert running_server_pid(tmp_path) == 0, "the check does not release the lock"
    DataDir(tmp_path, node_id=1, slot_count=16).close()


@pytest.mark.parametrize(
    ("node", "slots", "words"), [(2, 16, "belongs to node 1"), (1, 64, "has 16 slots.*remove the")]
)
def test_a_directory_of_another_node_or_slot_count_is_refused(
    tmp_path: Path, node: int, slots: int, words: str
) -> None:
    with closing(DataDir(tmp_path, node_id=1, slot_count=16)) as directory:
        directory.set_formation(Formation(7, ((1, directory.disk),)))
    with pytest.raises(DataError, match=words):
        DataDir(tmp_path, node_id=node, slot_count=slots)
    DataDir(tmp_path, node_id=1, slot_count=16).close()


def test_an_empty_directory_has_the_slot_count_of_its_last_start(tmp_path: Path) -> None:
    for configured, expected in ((None, 1), (16, 16), (4, 4), (None, 1)):
        with closing(DataDir(tmp_path, node_id=1, slot_count=configured)) as directory:
            assert (directory.slot_count, directory.adopts_slot_count) == (expected, configured is None)
            assert json.loads((tmp_path / "node.json").read_text())["slot_count"] == expected


@pytest.mark.parametrize("content", ["formation", "store", "log"])
def test_a_directory_with_a_cluster_or_data_keeps_its_slot_count(tmp_path: Path, content: str) -> None:
    with closing(DataDir(tmp_path, node_id=1, slot_count=None)) as directory:
        directory.set_slot_count(16)
        if content == "formation":
            directory.set_formation(Formation(7, ((1, directory.disk),)))
        elif content == "store":
            directory.store.mkdir()
        else:
            (directory.wal / "000000000001.wal").touch()
    with closing(DataDir(tmp_path, node_id=1, slot_count=None)) as again:
        assert (again.slot_count, again.adopts_slot_count) == (16, False)


@pytest.mark.parametrize("damage", ['"slot_count": 0', '"slot_count": 1025', '"slot_count": null', '"s": 16', ""])
def test_a_damaged_slot_count_is_refused_instead_of_replaced_by_the_default(tmp_path: Path, damage: str) -> None:
    write_first_info(tmp_path, log_format=1, node_id=1, slot_count=16, disk=7, formation=Formation(7, ((1, 7),)))
    file = tmp_path / "node.json"
    file.write_text(damaged := file.read_text().replace('"slot_count": 16', damage))
    with pytest.raises(DataError, match=r"node\.json cannot be read"):
        DataDir(tmp_path, node_id=1, slot_count=None)
    assert file.read_text() == damaged


def test_data_without_node_json_is_refused(tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    with pytest.raises(DataError, match=r"no node\.json"):
        DataDir(tmp_path, node_id=1, slot_count=16)


def test_a_full_disk_error_names_the_directory(tmp_path: Path) -> None:
    with pytest.raises(DataError, match=f"the disk of {tmp_path} is full; free up space"):  # noqa: SIM117
        with translate_disk_errors(tmp_path), open("/dev/full", "wb", buffering=0) as full:
            full.write(b"x")
    with (
        pytest.raises(DataError, match=f"the disk of {tmp_path} is full; free up space"),
        translate_disk_errors(tmp_path),
    ):
        raise OSError(f"{tmp_path}/store: IO error: No space left on device: While appending to file: 000004.log")


def test_files_are_private(tmp_path: Path) -> None:
    DataDir(tmp_path / "d", node_id=1, slot_count=16).close()
    assert (tmp_path / "d").stat().st_mode & 0o077 == 0
    assert (tmp_path / "d" / "node.json").stat().st_mode & 0o077 == 0


def test_a_directory_with_a_missing_log_is_refused_with_advice(tmp_path: Path) -> None:
    directory = DataDir(tmp_path, node_id=1, slot_count=4)
    (directory.wal / "000000000001.wal").write_bytes(b"x")
    directory.require_log()
    directory.close()
    (directory.wal / "000000000001.wal").unlink()
    with pytest.raises(DataError, match="move the whole directory"):
        DataDir(tmp_path, node_id=1, slot_count=4)


def test_a_directory_stores_its_disk_id_and_formation(tmp_path: Path) -> None:
    first, second = DataDir(tmp_path / "a", node_id=1, slot_count=4), DataDir(tmp_path / "b", node_id=1, slot_count=4)
    assert first.disk != second.disk
    assert first.formation is None
    formation = Formation(77, ((1, first.disk), (2, 5)))
    first.set_formation(formation)
    first.close()
    again = DataDir(tmp_path / "a", node_id=1, slot_count=4)
    assert (again.disk, again.formation, again.was_founded_alone) == (first.disk, formation, False)
    again.close()
    second.close()


def test_the_directory_of_a_second_cluster_is_not_opened_until_its_marker_is_deleted(tmp_path: Path) -> None:
    directory = DataDir(tmp_path, node_id=1, slot_count=4)
    directory.set_formation(Formation(77, ((1, directory.disk),)))
    reason = str(directory.mark_as_second_cluster(2, "two:11110"))
    directory.close()
    assert "node 2 at two:11110" in reason and f"delete {tmp_path / SECOND_CLUSTER_FILE}" in reason
    with pytest.raises(DataError) as refused:
        DataDir(tmp_path, node_id=1, slot_count=4)
    assert str(refused.value) == reason
    (tmp_path / SECOND_CLUSTER_FILE).unlink()
    again = DataDir(tmp_path, node_id=1, slot_count=4)
    assert (again.was_founded_alone, again.starts) == (True, 2)
    again.close()


def test_a_restored_directory_belongs_to_its_node_after_node_json_is_written(tmp_path: Path) -> None:
    for name in ("store", "wal"):
        (tmp_path / name).mkdir()
    (tmp_path / "wal" / "000000000001.wal").write_bytes(b"")
    with pytest.raises(DataError, match=r"no node\.json"):
        DataDir(tmp_path, node_id=2, slot_count=4)
    formation = Formation(9, ((2, 7),))
    write_first_info(tmp_path, log_format=1, node_id=2, slot_count=4, disk=7, formation=formation)
    opened = DataDir(tmp_path, node_id=2, slot_count=4)
    assert (opened.disk, opened.formation, opened.starts) == (7, formation, 1)
    assert not opened.was_founded_alone, "so it is never stopped as a second cluster"
    opened.close()


def opened(path: Path, now_ms: int) -> DataDir:
    directory = DataDir(path, node_id=1, slot_count=4, now_ms=now_ms)
    directory.close()
    return directory


def test_a_directory_records_since_when_no_older_program_has_used_it(tmp_path: Path) -> None:
    directory = DataDir(tmp_path, node_id=1, slot_count=4, now_ms=1_000)
    directory.set_formation(Formation(7, ((1, directory.disk), (2, 5))))
    directory.close()
    assert [opened(tmp_path, 2_000).format_since_ms for _ in range(2)] == [0, 0], "no older program ever used it"
    name = tmp_path / "node.json"

    def run_older(known: int) -> None:
        """Change node.json as an older program does. 0: one that does not record its format."""
        fields = json.loads(name.read_text())
        recorded = {"known": [known, 500, fields["starts"] + 1]} if known else {}
        name.write_text(json.dumps(fields | {"starts": fields["starts"] + 1} | recorded))

    for known in (0, FORMAT - 1):
        run_older(known)
        assert [opened(tmp_path, now_ms).format_since_ms for now_ms in (3_000, 4_000)] == [3_000, 3_000]
    run_older(FORMAT + 1)
    assert opened(tmp_path, 5_000).format_since_ms == 500


def test_the_time_to_go_back_begins_anew_when_a_format_becomes_final(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert opened(tmp_path, 1_000).format_since_ms == 0
    monkeypatch.setattr("wukong.store.datadir.FINAL_FORMAT", FORMAT + 1)
    assert [opened(tmp_path, now_ms).format_since_ms for now_ms in (2_000, 3_000)] == [2_000, 2_000]


def test_a_directory_that_joins_a_cluster_may_replace_an_older_one(tmp_path: Path) -> None:
    directory = DataDir(tmp_path, node_id=1, slot_count=4, now_ms=1_000)
    directory.set_formation(Formation(7, ((1, directory.disk + 1), (2, 5))))
    directory.close()
    assert directory.format_since_ms == opened(tmp_path, 2_000).format_since_ms == 1_000


def test_a_file_that_cannot_be_created_points_to_the_inodes(tmp_path: Path) -> None:
    with pytest.raises(DataError, match=r"2\.tmp: No space left.*df -i"), translate_disk_errors(tmp_path):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(tmp_path / "2.tmp"))
