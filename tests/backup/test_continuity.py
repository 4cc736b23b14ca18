"""Whether backups are of one history, on generated logs with rollbacks, lagging disks, gaps and wrong clocks."""

import random
import shutil
from itertools import combinations
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.backup.backup_files import applied, make, point_of
from tests.backup.histories import SLOTS, Cluster, Saved
from tests.support.seeds import seeds
from wukong.backup.branch import RETIRED
from wukong.backup.continuity import Log, continues
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Mark, write_manifest
from wukong.backup.prune import plan_pruning
from wukong.backup.restore_point import choose_point
from wukong.backup.times import ParsedTime
from wukong.channel.schema import row_keys
from wukong.channel.schema.rows import OriginRow, encode
from wukong.errors import DataError

SEEDS = seeds([*range(8), 9, 80, 148, 1216, 5038, 400927001, 400927005])


def ends(saved: Saved) -> list[tuple[int, int]]:
    return [(len(log), log[-1].term) for log in saved.logs]


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("release", [7, 8, 9])
@pytest.mark.parametrize("log_format", [12, 13])
def test_one_history_is_never_taken_for_a_fork(tmp_path: Path, log_format: int, release: int, seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster(tmp_path, rng, release, log_format)
    saved = cluster.live(15)
    cluster.release = rng.randint(release, 9)
    saved += cluster.live(10)
    for each in rng.sample(saved[:-1], (len(saved) - 1) // 3):
        shutil.rmtree(each.backup.path)
    (branch,) = Lineage(tmp_path).branches
    assert branch.end == ends(saved[-1])


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("evidence", ["incarnations", "logs", "logs without a restart"])
def test_backups_that_contradict_each_other_are_never_of_one_branch(tmp_path: Path, evidence: str, seed: int) -> None:
    rng, is_new = random.Random(seed), evidence == "incarnations"
    options = {"has_gaps": is_new, "has_disks": is_new}
    old = Cluster(tmp_path, rng, 9 if is_new else 8)
    trunk = old.live(rng.randrange(6), **options)
    new = old.snapshot()
    if evidence != "logs without a restart":
        new.restart()
    sides = [each.live(rng.randrange(12), **options) for each in (old, new)]

    def check() -> None:
        lineage = Lineage(tmp_path)
        for branch in lineage.branches:
            members = [each for each in (*trunk, *sides[0], *sides[1]) if each.backup in branch]
            assert not any(one.contradicts(other) for one, other in combinations(members, 2))
        with pytest.raises(DataError, match="branches with different changes"):
            point_of(tmp_path)
        for side in sides:
            assert lineage.branch_of(side[-1].backup).end == ends(side[-1]) == point_of(side[-1].backup.path).positions

    check()
    for _ in range(2):
        plan_pruning(Lineage(tmp_path), 1).execute()
        check()
    chosen = rng.choice(sides)[-1]
    lineage = Lineage(tmp_path)
    assert len(lineage.branches) == 2
    (next(each for each in lineage.branches if chosen.backup not in each).newest.path / RETIRED).touch()
    plan_pruning(Lineage(tmp_path), 1).execute()
    assert point_of(tmp_path).positions == ends(chosen)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("evidence", ["counters in format 13", "skipped incarnations in format 12"])
def test_a_fork_is_found_whichever_release_took_the_backups(tmp_path: Path, evidence: str, seed: int) -> None:
    rng, log_format = random.Random(seed), int(evidence[-2:])
    old = Cluster(tmp_path, rng, rng.randint(7, 9), log_format)
    old.live(rng.randrange(6), has_disks=False)
    new = old.snapshot()
    new.restart()
    if log_format == 12:
        old.restart()
    sides = []
    for each in (old, new):
        each.release = rng.randint(7, 8)
        sides.append(each.live(rng.randrange(12), has_disks=False))
    for _ in range(2):
        with pytest.raises(DataError, match="2 branches with different changes"):
            point_of(tmp_path)
        for side in sides:
            assert point_of(side[-1].backup.path).positions == ends(side[-1])
        plan_pruning(Lineage(tmp_path), 1).execute()


@pytest.mark.parametrize("release", [7, 8, 9])
@pytest.mark.parametrize("is_fork", [True, False])
def test_the_entry_after_which_a_node_stopped_shows_a_fork_in_format_12_but_a_corrected_clock_does_not(
    tmp_path: Path, release: int, is_fork: bool
) -> None:
    old = Cluster(tmp_path, random.Random(1), release, 12)
    old.back_up()
    old.write(1, 3)
    new = old.snapshot()
    old.now_ms += 10**7
    old.write(1, 5)
    old.back_up()
    if not is_fork:
        new = old
        new.now_ms -= 10**7
        new.write(1)
    new.restart()
    for slot in range(SLOTS):
        new.write(slot, 30)
    new.back_up(has_gap=True)
    assert len(Lineage(tmp_path).branches) == 1 + is_fork


def test_a_command_that_counts_no_rollbacks_continues_the_branch_after_one(tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1))
    new = old.snapshot()
    old.back_up()
    new.restart()
    path, manifest = new.back_up().backup
    write_manifest(path, replace(manifest, rollback=1))
    new.release = old.release = 7
    old.now_ms = new.now_ms
    old.restart()
    old.write(1, 9)
    last = [each.back_up(has_gap=True).backup for each in (old, new)]
    assert [(each.rollback, each.newest) for each in Lineage(tmp_path).branches] == list(enumerate(last))


def test_the_saved_entries_show_a_fork_without_a_start_in_backups_without_checksums(tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1), 7, 12)
    old.back_up()
    new = old.snapshot()
    old.back_up()
    new.write(0, 30)
    new.back_up()
    assert len(Lineage(tmp_path).branches) == 2


def test_a_full_backup_of_running_nodes_is_confirmed_although_its_manifest_does_not_say_so(tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1), 7, 12)
    new = old.snapshot()
    old.write(1, 30)
    old.back_up()
    new.restart()
    new.back_up()
    assert len(Lineage(tmp_path).branches) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("release", "has_gap", "most_reads"), [(7, False, 0), (8, False, 0), (9, True, 0), (8, True, 20)]
)
def test_files_are_read_only_where_the_manifests_cannot_decide(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, release: int, has_gap: bool, most_reads: int
) -> None:
    cluster = Cluster(tmp_path, random.Random(1), release, 12)
    for number in range(20):
        cluster.write(number % SLOTS)
        cluster.back_up(is_full=release > 7 and number % 5 == 0, has_gap=has_gap)
    opened, open_path = [], Path.open
    monkeypatch.setattr(Path, "open", lambda path, *more: opened.append(path) or open_path(path, *more))
    assert len(Lineage(tmp_path).branches) == 1
    assert sum(path.name.startswith("slot-") for path in opened) <= most_reads


def test_pruning_keeps_the_logs_that_alone_show_a_fork(tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1), 8, 12)
    old.back_up()
    new = old.snapshot()
    old.back_up()
    new.write(0)
    for _ in range(3):
        new.back_up(is_full=True)
    assert plan_pruning(Lineage(tmp_path), 1).obsolete == []


def test_pruning_keeps_as_many_sets_of_each_side_if_their_manifests_show_the_fork(tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1))
    old.back_up()
    new = old.snapshot()
    new.restart()
    last = [[each.back_up(is_full=True) for _ in range(3)][-1].backup for each in (old, new)]
    assert sorted(plan_pruning(Lineage(tmp_path), 1).kept) == sorted(last)


def log(*ends: Mark, confirmed: Mark | None = None, known: Mark | None = None, is_running: bool = False) -> Log:
    return Log(
        ends,
        lambda slot, index: known if known and known.index == index else Mark(index),
        confirmed and (lambda slot: confirmed),
        is_running,
    )


@pytest.mark.parametrize(
    ("one", "other", "is_one_history"),
    [
        pytest.param(log(Mark(9, 2)), log(Mark(5, 3)), False, id="a higher term with a lower index"),
        pytest.param(log(Mark(9, 2, 7)), log(Mark(9, 2, 8)), False, id="another entry at the same position"),
        pytest.param(log(Mark(9, 2, 0, 7)), log(Mark(9, 2, 0, 8)), False, id="another time at the same position"),
        pytest.param(log(Mark(9, 2, 7)), log(Mark(9, 2)), True, id="an entry that is gone"),
        pytest.param(log(Mark(9, 2)), log(Mark(20, 3), known=Mark(9, 3)), False, id="passed in another term"),
        pytest.param(log(Mark(9, 2)), log(Mark(20, 3)), True, id="passed after a gap"),
        pytest.param(log(Mark(9, 2), confirmed=Mark(4, 2)), log(Mark(5, 3)), True, id="a replaced tail"),
        pytest.param(log(Mark(9, 2), confirmed=Mark(6, 2)), log(Mark(5, 3)), False, id="more than the tail"),
        pytest.param(
            log(Mark(9, 2, 7), confirmed=Mark(4, 2)),
            log(Mark(20, 3), known=Mark(9, 2, 8)),
            False,
            id="a tail that its own term has replaced",
        ),
        pytest.param(
            log(Mark(9, 2, incarnations=[(5, 1, 3)]), confirmed=Mark(4, 2)),
            log(Mark(20, 2, incarnations=[(4, 1, 8), (6, 1, 9)])),
            False,
            id="a skipped incarnation in the same term",
        ),
        pytest.param(log(Mark(9, 2), Mark(3, 1)), log(Mark(5, 2), Mark(8, 2)), True, id="each leads in a slot"),
    ],
)
def test_saved_logs_are_compared_alike_in_both_orders(one: Log, other: Log, is_one_history: bool) -> None:
    assert continues(one, other) == continues(other, one) == is_one_history


def test_a_running_cluster_may_not_lag() -> None:
    saved = log(*[Mark(9, 2)] * SLOTS)
    assert continues(log(Mark(9, 2), Mark(10, 2), Mark(9, 2), is_running=True), saved)
    assert not continues(log(Mark(9, 2), Mark(10, 2), Mark(8, 2), is_running=True), saved)


def test_only_the_operator_chooses_the_side_for_a_running_cluster_or_a_time(tmp_path: Path) -> None:
    old = Cluster(tmp_path, random.Random(1))
    shared = old.back_up().backup
    new = old.snapshot()
    new.now_ms = old.now_ms
    new.restart()
    old.write(1, 30)
    sides = [each.back_up().backup for each in (old, new)]
    lineage = Lineage(tmp_path)
    for named in (None, shared):
        with pytest.raises(DataError, match="2 branches"):
            lineage.history_of_cluster("c1", "", named)
    assert [lineage.history_of_cluster("c1", "", each).branch.newest for each in sides] == sides
    with pytest.raises(DataError, match="2 branches"):
        choose_point(shared.path, ParsedTime(min(each.manifest.began_ms for each in sides), True, "then"))
    assert choose_point(shared.path, ParsedTime(shared.manifest.at_ms, True, "then"))[1].backup == shared
    (sides[1].path / RETIRED).touch()
    lineage = Lineage(tmp_path)
    assert lineage.history_of_cluster("c1", "", None).branch.newest == sides[0]


@pytest.mark.parametrize(("node_count", "branch_count"), [(1, 2), (3, 1)])
def test_an_old_backup_from_the_disk_of_a_single_node_is_confirmed(
    tmp_path: Path, node_count: int, branch_count: int
) -> None:
    origins = [(row_keys.ORIGIN + bytes((0, node)), encode(OriginRow())) for node in range(node_count)]
    make(tmp_path / "1", [("rows", 30, 1, [applied(30, 1), *origins])])
    make(tmp_path / "2", [("rows", 12, 2, [applied(12, 2)])])
    assert len(Lineage(tmp_path).branches) == branch_count
