"""Which times a directory of backups reaches, and where each slot ends."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.backup.backup_files import applied, make, write_file
from wukong.backup.framing import entry_pair
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup, file_name, read_backup, write_manifest
from wukong.backup.restore_point import choose_point
from wukong.backup.slot_file import ENTRIES
from wukong.backup.times import ParsedTime
from wukong.channel.commands import encode_entry, encode_pack
from wukong.errors import DataError
from wukong.limits import HOUR_MS
from wukong.raft.log import REGULAR


class Directory:
    """Backups of two slots whose entry N is committed at the time N. Each backup begins 2 ms before its snapshot."""

    def __init__(self, path: Path, cluster: str = "c1") -> None:
        self.path, self.cluster = path, cluster
        self.pack_times: dict[int, list[int]] = {}
        """By index, where it differs from one pack of that time."""

    def entry(self, index: int) -> tuple[bytes, bytes]:
        packs = [encode_pack(1, 1, 1, 0, ms, []) for ms in self.pack_times.get(index, [index])]
        return entry_pair(index, 1, bytes((REGULAR,)) + encode_entry(packs))

    def take(self, at: int, previous: Backup | None = None, *, is_full: bool = False) -> Backup:
        folder = self.path / f"{at}-{self.cluster}"
        manifest = make(folder, [("rows", at, 1, [applied(at, 1)])] * 2, cluster=self.cluster, at_ms=at).manifest
        if previous:
            start, logs = previous.manifest.at_ms, {}
            entries = [self.entry(index) for index in range(start + 1, at + 1)]
            for slot in range(2):
                part = write_file(folder / file_name(slot, ENTRIES), slot, ENTRIES, entries)
                logs[slot] = replace(part, index=at, term=1, from_index=start, from_term=1)
            if is_full:
                manifest = replace(manifest, previous=previous.manifest.id, history=logs)
            else:
                manifest = replace(manifest, base=previous.manifest.id, slots=list(logs.values()))
        write_manifest(folder, replace(manifest, began_ms=at - 2))
        return read_backup(folder)


def replayed(path: Path, at_ms: int) -> tuple[int, int]:
    """The indexes at which the replay of slot 0 begins and ends."""
    source = choose_point(path, ParsedTime(at_ms, True, "then"))[1].sources[0]
    return source.rows[1].index, source.end[0]


@pytest.mark.slow
def test_exactly_the_listed_times_and_the_backups_themselves_are_reached(tmp_path: Path) -> None:
    take = Directory(tmp_path).take
    take(40, take(30, take(20, take(10)), is_full=True))
    after_gap = take(70, take(60, take(50)), is_full=True)
    (after_gap.path / "slot-001.log").unlink()
    deleted = take(90, take(80, after_gap))
    take(110, take(100, deleted), is_full=True)
    shutil.rmtree(deleted.path)
    spans = [(10, 38), (50, 58), (70, 78), (110, 110)]
    assert Lineage(tmp_path).branches[0].spans() == spans
    for ms in range(120):
        if ms in (40, 60, 80) or any(first <= ms <= last for first, last in spans):
            assert replayed(tmp_path, ms) == (max(full for full in (10, 30, 50, 70, 110) if full <= ms), ms)
        else:
            problem = "begin at" if ms < 10 else "end at" if ms > 110 else "missing" if ms == 100 else "lack changes"
            with pytest.raises(DataError, match=problem):
                replayed(tmp_path, ms)


def test_a_slot_ends_before_its_first_entry_with_a_later_pack(tmp_path: Path) -> None:
    backups = Directory(tmp_path)
    backups.pack_times = {13: [11, 15, 12], 16: [11], 18: [9_999]}
    backups.take(30, backups.take(20, backups.take(10)))
    assert [replayed(tmp_path, ms)[1] for ms in (14, 15, 19, 25)] == [12, 16, 17, 25]


def test_a_later_backup_does_not_change_where_a_slot_ends(tmp_path: Path) -> None:
    backups = Directory(tmp_path)
    backups.pack_times = {index: [15] for index in range(15, 25)}
    backups.take(30, backups.take(20, backups.take(10)))
    assert replayed(tmp_path, 17) == (10, 20)


def test_backups_that_ran_at_the_same_time_leave_no_gap(tmp_path: Path) -> None:
    take = Directory(tmp_path).take
    first = take(10)
    take(20, first, is_full=True)
    take(40, take(30, first))
    assert Lineage(tmp_path).branches[0].spans() == [(10, 38)]
    assert [replayed(tmp_path, ms)[1] for ms in range(10, 39)] == [*range(10, 39)]


def test_earlier_rows_replace_a_missing_file(tmp_path: Path) -> None:
    take = Directory(tmp_path).take
    full = take(20, take(10), is_full=True)
    take(30, full)
    (full.path / "slot-000.rows").unlink()
    assert replayed(tmp_path, 25) == (10, 25)


def test_a_backup_chooses_the_cluster_if_the_directory_has_several(tmp_path: Path) -> None:
    old, new = Directory(tmp_path), Directory(tmp_path, "c2")
    old.take(30, old.take(10))
    new.take(40, new.take(20))
    for at_ms in (15, 25, 35):
        with pytest.raises(DataError, match="2 installations"):
            replayed(tmp_path, at_ms)
    assert (replayed(tmp_path / "10-c1", 25), replayed(tmp_path / "20-c2", 25)) == ((10, 25), (20, 25))


@pytest.mark.slow
@pytest.mark.parametrize("error_ms", [-8 * HOUR_MS, 8 * HOUR_MS])
@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize("wrong", [20, 30, 40])
def test_a_backup_with_a_wrong_time_changes_no_restore(
    tmp_path: Path, wrong: int, is_full: bool, error_ms: int
) -> None:
    backups, previous = Directory(tmp_path), None
    for at in range(10, 70, 10):
        previous = backups.take(at, previous, is_full=is_full or at == 50)
        path, manifest = previous
        if at == wrong:
            write_manifest(path, replace(manifest, began_ms=at - 2 + error_ms, at_ms=at + error_ms))
    assert Lineage(tmp_path).branches[0].spans() == [(10, 58)]
    assert [replayed(tmp_path, ms)[1] for ms in range(10, 59)] == [*range(10, 59)]


@pytest.mark.parametrize("error_ms", [-8 * HOUR_MS, 8 * HOUR_MS])
def test_entries_of_a_wrong_clock_are_included_if_a_later_one_is(tmp_path: Path, error_ms: int) -> None:
    backups = Directory(tmp_path)
    backups.pack_times = {index: [index + error_ms] for index in (13, 14)}
    backups.take(20, backups.take(10))
    points = [choose_point(tmp_path, ParsedTime(ms, True, "then"))[1] for ms in (11, 14, 15)]
    assert [(each.positions[0][0], each.misdated_count) for each in points] == [(11, 0), (12, 4), (15, 0)]
