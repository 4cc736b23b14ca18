"""Restores and pruning in a directory with damaged files."""

import random
import shutil
from pathlib import Path

import pytest

from tests.backup.backup_files import point_of
from tests.backup.histories import SLOTS, Cluster, Saved
from tests.support.memory_store import MemoryStore
from tests.support.seeds import few_quick, seeds
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import MANIFEST, SlotSource, read_part, verify
from wukong.backup.prune import plan_pruning
from wukong.backup.replay import SlotReplay
from wukong.backup.restore_point import choose_point
from wukong.backup.times import ParsedTime
from wukong.errors import DataError
from wukong.store.generations import slot_prefix
from wukong.store.overlay import Overlay


def damage(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def check_replay(source: SlotSource, saved: Saved, slot: int) -> None:
    """Check that a source's files have exactly the entries of a backup's slot."""
    rows = {slot_prefix(slot, 0) + key: value for chunk in read_part(*source.rows) for key, value in chunk}
    replay = SlotReplay(Overlay(MemoryStore(rows)), source, lambda size: None)
    expected = [(index, each.time_ms) for index, each in enumerate(saved.logs[slot], 1)][source.rows[1].index :]
    assert [(index, pack.now_ms) for index, pack in replay.packs()] == expected
    assert source.end[0] == len(saved.logs[slot])


def is_reachable(target: Saved, slot: int, backups: list[Saved], damaged: set[Path]) -> bool:
    """Whether intact rows and logs lead to a backup's slot, in a history without uncommitted entries."""
    parts = [part for each in backups for part in each.backup.manifest.parts if part.slot == slot]
    folders = [each.backup.path for each in backups for part in each.backup.manifest.parts if part.slot == slot]
    intact = [part for folder, part in zip(folders, parts, strict=True) if folder / part.file not in damaged]
    indexes = {part.index for part in intact if part.kind == "rows"}
    for index in range(len(target.logs[slot])):
        if index in indexes and any(part.kind != "rows" and part.from_index <= index < part.index for part in intact):
            indexes.add(index + 1)
    return len(target.logs[slot]) in indexes


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(20))))
def test_a_backup_is_restored_exactly_if_intact_files_lead_to_it(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    cluster, backups = Cluster(tmp_path, rng), []
    for _ in range(8):
        cluster.write(rng.randrange(SLOTS), rng.randrange(4))
        # Some backups continue an earlier one, as in two directories that are merged later.
        cluster.previous = rng.choice(backups[-2:] or [None])
        backups.append(cluster.back_up(is_full=rng.random() < 0.3, has_gap=rng.random() < 0.1))
    damaged = set(rng.sample(sorted(tmp_path.glob("*/slot-*")), 6))
    for path in sorted(damaged):
        rng.choice((damage, Path.unlink))(path)
    for target in backups:
        if all(is_reachable(target, slot, backups, damaged) for slot in range(SLOTS)):
            for slot, source in enumerate(point_of(target.backup.path).sources):
                check_replay(source, target, slot)
        else:
            with pytest.raises(DataError, match="slot-"):
                point_of(target.backup.path)


@pytest.fixture
def days(tmp_path: Path) -> list[Saved]:
    """Two full backups, each followed by an incremental one."""
    cluster, saved = Cluster(tmp_path, random.Random(1)), []
    for number in range(4):
        cluster.write(1, 3)
        saved.append(cluster.back_up(is_full=number == 2))
    return saved


def test_earlier_rows_and_the_logs_stand_in_for_damaged_rows_of_one_slot(tmp_path: Path, days: list[Saved]) -> None:
    damage(path := days[2].backup.path / "slot-001.rows")
    for time in (None, ParsedTime(days[3].backup.manifest.began_ms, True, "then")):
        lineage, point = choose_point(tmp_path, time)
        assert [each.rows[0].parent for each in point.sources] == [days[day].backup.path for day in (2, 0, 2)]
        check_replay(point.sources[1], days[3], 1)
        assert lineage.describe_detours()[0].startswith(f"Not used: {path}: byte")
    (stretch,) = Lineage(tmp_path).only_history().stretches(1, time.ms, lambda size: None)
    assert stretch.source.rows[0].parent == days[0].backup.path


def test_the_copy_stands_in_for_a_damaged_manifest(tmp_path: Path, days: list[Saved]) -> None:
    damage(days[2].backup.path / MANIFEST)
    (days[3].backup.path / MANIFEST).unlink()
    for path in (tmp_path, days[3].backup.path):
        lineage, point = choose_point(path)
        assert (point.backup, len(lineage.faults())) == (days[3].backup, 2)
    assert len(verify([each.backup for each in days])) == 2


def test_without_an_intact_way_the_error_has_the_command_for_what_is_left(tmp_path: Path, days: list[Saved]) -> None:
    damage(path := days[3].backup.path / "slot-001.log")
    with pytest.raises(DataError, match=str(path)) as refusal:
        point_of(tmp_path)
    assert refusal.value.__notes__[-1].endswith(f"wukong restore {days[2].backup.path}")
    with pytest.raises(DataError, match=str(path)) as refusal:
        choose_point(tmp_path, ParsedTime(days[3].backup.manifest.began_ms, True, "then"))
    assert f"wukong restore {tmp_path} --until" in refusal.value.__notes__[-1]


def test_a_damaged_set_takes_the_place_of_no_intact_one(tmp_path: Path, days: list[Saved]) -> None:
    assert plan_pruning(Lineage(tmp_path), 1).obsolete == [each.backup for each in days[:2]]
    damage(path := days[2].backup.path / "slot-001.rows")
    plan = plan_pruning(Lineage(tmp_path), 1)
    assert (plan.obsolete, plan.unused_logs) == ([], []) and str(path) in plan.unreadable[0]


def test_pruning_keeps_a_log_that_a_restore_needs_although_its_previous_backup_goes(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, random.Random(1))
    oldest, saved = cluster.back_up(), []
    for _ in range(2):
        cluster.previous = oldest
        cluster.write(1, 3)
        saved.append(cluster.back_up(is_full=True))
    newest = saved[-1]
    # Only the rows of the middle backup and the log of the newest one now lead to the end of slot 1.
    for each in (oldest, newest):
        damage(each.backup.path / "slot-001.rows")
    plan_pruning(Lineage(tmp_path), 1).execute()
    assert not oldest.backup.path.exists()
    check_replay(point_of(tmp_path).sources[1], newest, 1)
    assert list(tmp_path.glob("*/*.log")) == [newest.backup.path / "slot-001.log"]


def test_a_missing_base_is_named(tmp_path: Path, days: list[Saved]) -> None:
    shutil.rmtree(days[2].backup.path)
    with pytest.raises(DataError, match="builds on backup"):
        point_of(tmp_path)
    assert [*Lineage(tmp_path).branches[0].complete.values()] == [each.backup for each in days[:2]]


def test_a_set_with_a_damaged_incremental_backup_takes_the_place_of_no_intact_one(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, random.Random(1))
    old, _, increment, _ = (cluster.back_up(is_full=is_full).backup for is_full in (True, True, False, True))
    assert plan_pruning(Lineage(tmp_path), 2).obsolete == [old]
    damage(increment.path / "slot-000.log")
    assert plan_pruning(Lineage(tmp_path), 2).obsolete == []


def test_where_two_logs_overlap_the_later_one_replaces_uncommitted_entries(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, random.Random(1))
    first = cluster.back_up()
    deposed = cluster.snapshot()
    deposed.write(0, 3)
    cluster.term += 1
    cluster.write(0, 5)
    earlier, later = deposed.back_up(), cluster.back_up()
    rows, *logs = (
        (each.backup.path / part.file, part)
        for each in (first, earlier, later)
        for part in each.backup.manifest.slots[:1]
    )
    check_replay(SlotSource(rows, logs), later, 0)
