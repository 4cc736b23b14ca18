"""Which backups are deleted, and which are always kept."""

import os
import shutil
import time
from pathlib import Path

import pytest

from tests.backup.backup_files import applied, make
from wukong.backup.framing import entry_pair
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup, backup_chain, backup_name, list_backups, verify
from wukong.backup.prune import delete_backups, plan_pruning
from wukong.limits import DAY_MS, MINUTE_MS


def full(directory: Path, day: int, cluster: str = "c1") -> Backup:
    rows = [("rows", day, 1, [applied(day, 1)])]
    return make(directory / backup_name(day), rows, number=f"{cluster}-{day}", cluster=cluster, at_ms=day)


def later(base: Backup, day: int) -> Backup:
    index = base.manifest.slots[0].index
    entries = [("entries", index + 1, 1, [entry_pair(index + 1, 1, b"\1")])]
    cluster = base.manifest.cluster
    return make(
        base.path.parent / backup_name(day), entries, base, number=f"{cluster}-{day}", cluster=cluster, at_ms=day
    )


def days(backups: list[Backup]) -> list[int]:
    return [each.manifest.at_ms for each in backups]


def test_the_newest_full_backups_and_their_increments_are_kept(tmp_path: Path) -> None:
    for day in (10, 20, 30):
        first = full(tmp_path, day)
        later(later(first, day + 1), day + 2)
    found = plan_pruning(Lineage(tmp_path), 2)
    assert days(found.kept) == [20, 21, 22, 30, 31, 32]
    assert days(found.obsolete) == [10, 11, 12]
    delete_backups([each.path for each in reversed(found.obsolete)])
    assert [each.name for each in list_backups(tmp_path)] == [backup_name(day) for day in days(found.kept)]
    assert all(verify(backup_chain(each)) == [] for each in found.kept)
    assert plan_pruning(Lineage(tmp_path), 2).obsolete == plan_pruning(Lineage(tmp_path), 3).obsolete == []


def test_the_base_of_the_newest_backup_is_kept_however_old_it_is(tmp_path: Path) -> None:
    old = full(tmp_path, 1)
    full(tmp_path, 2)
    later(old, 3)
    found = plan_pruning(Lineage(tmp_path), 1)
    assert (days(found.kept), days(found.obsolete)) == ([1, 3], [2])


def test_backups_are_counted_per_cluster(tmp_path: Path) -> None:
    for day in (1, 2, 3):
        full(tmp_path, day)
        full(tmp_path, day + 10, "c2")
    assert days(plan_pruning(Lineage(tmp_path), 1).obsolete) == [1, 2, 11, 12]


def test_an_incomplete_backup_does_not_count_as_kept(tmp_path: Path) -> None:
    for day in (1, 2, 3):
        full(tmp_path, day)
    os.truncate(tmp_path / backup_name(3) / "slot-000.rows", 30)
    (tmp_path / backup_name(4)).mkdir()
    found = plan_pruning(Lineage(tmp_path), 1)
    assert (days(found.kept), days(found.obsolete)) == ([2, 3], [1])
    assert [backup_name(day) in text for day, text in zip((4, 3), found.unreadable, strict=True)] == [True, True]


@pytest.mark.parametrize("age_s", [0, 7200])
def test_an_interrupted_backup_is_deleted_but_not_one_in_progress(tmp_path: Path, age_s: int) -> None:
    full(tmp_path, 1)
    folder = tmp_path / (backup_name(2) + ".unfinished")
    folder.mkdir()
    (folder / "slot-000.rows").write_bytes(b"some")
    for each in (folder / "slot-000.rows", folder):
        os.utime(each, (time.time() - age_s,) * 2)
    assert plan_pruning(Lineage(tmp_path), 1).interrupted == ([folder] if age_s else [])


def test_a_copied_backup_counts_once(tmp_path: Path) -> None:
    *_, newest = (full(tmp_path, day) for day in (1, 2, 3))
    shutil.copytree(newest.path, tmp_path / "before-upgrade")
    assert days(plan_pruning(Lineage(tmp_path), 2).obsolete) == [1]


def test_another_programs_folder_is_not_taken_for_an_interrupted_backup(tmp_path: Path) -> None:
    full(tmp_path, 1)
    (folder := tmp_path / "2026-photos.unfinished").mkdir()
    os.utime(folder, (0, 0))
    assert plan_pruning(Lineage(tmp_path), 1).interrupted == []


@pytest.mark.parametrize(
    ("taken_days", "deleted_count"),
    [
        ([1, 2, 3, 4, 5], 2),
        ([1, 2, 2, 3, 3, 3, 3, 4, 4], 1),
        ([1, 2, 3, 4, 400], 1),
        ([1, 2, 3, 400, -400, 3, 4], 1),
        ([1, 8, 15, 22, 29, 36, 43, 50], 2),
    ],
    ids=["nightly", "extra backups", "a clock far ahead", "a corrected clock", "a weekly job"],
)
def test_the_job_keeps_its_days(tmp_path: Path, taken_days: list[int], deleted_count: int) -> None:
    backups = []
    for number, day in enumerate(taken_days, 1):
        at_ms, rows = (20_000 + day) * DAY_MS + 7 * MINUTE_MS + number, [("rows", number, 1, [applied(number, 1)])]
        backups.append(make(tmp_path / backup_name(at_ms), rows, number=str(number), at_ms=at_ms))
    assert plan_pruning(Lineage(tmp_path), 3, by_day=True).obsolete == backups[:deleted_count]
