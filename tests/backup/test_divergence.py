"""Whether a copy of a backup directory has changes that the directory lacks, judged by the copy's manifests alone."""

import random
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.backup.backup_files import applied, make
from tests.backup.histories import SLOTS, Cluster, Saved
from tests.support.seeds import few_quick, seeds
from wukong.backup.branch import RETIRED
from wukong.backup.divergence import find_missing_branches
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup, Fork, write_manifest
from wukong.backup.prune import plan_pruning


def copy_manifests(directory: Path, target: Path) -> Path:
    return shutil.copytree(directory, target, ignore=shutil.ignore_patterns("slot-*"))


def lacks_changes(newest: Backup, copy: Path) -> bool:
    lineage = Lineage(newest.path.parent)
    names = {each.name for each in lineage.folders}
    return bool(find_missing_branches(lineage, lineage.branch_of(newest), names, Lineage(copy)))


@pytest.mark.slow
@pytest.mark.parametrize("release", [7, 8, 9])
@pytest.mark.parametrize("seed", seeds(range(8)))
def test_one_history_is_no_conflict_whatever_was_deleted(tmp_path: Path, seed: int, release: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster(tmp_path / "backups", rng, release, log_format=13 if release == 9 else 11)
    saved = cluster.live(15)
    copy = copy_manifests(cluster.directory, tmp_path / "copy")
    cluster.release = 9
    cluster.live(8)
    newest = cluster.back_up(is_full=True).backup
    for each in (saved[-1], *rng.sample(saved, len(saved) // 2)):
        shutil.rmtree(each.backup.path, ignore_errors=True)
    assert not lacks_changes(newest, copy)
    plan_pruning(Lineage(cluster.directory), 1).execute()
    assert not lacks_changes(newest, copy)


def go_on(cluster: Cluster, steps: int) -> Saved:
    for slot in range(SLOTS):
        cluster.write(slot)
    return cluster.live(steps, has_disks=False)[-1]


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(20))))
def test_a_clone_notices_the_copy_of_its_original(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    original = Cluster(tmp_path / "original", rng)
    original.live(5, has_disks=False)
    clone = original.snapshot()
    clone.directory = shutil.copytree(original.directory, tmp_path / "clone")
    clone.restart()
    go_on(original, rng.randrange(10))
    go_on(clone, rng.randrange(10))
    copy = copy_manifests(original.directory, tmp_path / "copy")
    newest = clone.back_up(is_full=True).backup
    assert lacks_changes(newest, copy)
    # As after a week, when the two have no backup in common.
    plan_pruning(Lineage(clone.directory), 1).execute()
    assert lacks_changes(newest, copy)


def full(directory: Path, index: int, at_ms: int, cluster: str = "old", **fields: object) -> Backup:
    rows = [("rows", index, 1, [applied(index, 1)])]
    return make(directory / f"{at_ms}", rows, cluster=cluster, at_ms=at_ms, **{"installation": "ours"} | fields)


def restored(directory: Path, index: int, restored_ms: int) -> Backup:
    """The first backup of a cluster that was restored to an index of the old one."""
    fork = Fork(cluster="old", epoch="", rollback=0, positions=[(index, 1)])
    return full(directory, index + 1, restored_ms + 1, "new", parent=fork, epoch=str(restored_ms))


@pytest.mark.parametrize(
    ("index", "restored_ms", "is_conflict"),
    [(20, 100, False), (10, 300, True), (10, 150, True)],
    ids=["from the end, with a wrong clock", "to an earlier time", "while the old cluster went on"],
)
def test_a_restored_cluster_with_an_empty_directory(
    tmp_path: Path, index: int, restored_ms: int, is_conflict: bool
) -> None:
    full(tmp_path / "copy", 10, 100)
    full(tmp_path / "copy", 20, 200)
    assert lacks_changes(restored(tmp_path / "backups", index, restored_ms), tmp_path / "copy") == is_conflict


def test_a_restore_from_an_outdated_copy_is_a_conflict(tmp_path: Path) -> None:
    full(tmp_path / "backups", 10, 100)
    copy = copy_manifests(tmp_path / "backups", tmp_path / "copy")
    full(copy, 20, 200)
    assert lacks_changes(restored(tmp_path / "backups", 10, 300), copy)


def test_the_original_notices_the_copy_of_a_rehearsal_unless_that_is_retired(tmp_path: Path) -> None:
    full(tmp_path / "backups", 10, 100)
    copy = copy_manifests(tmp_path / "backups", tmp_path / "copy")
    rehearsal, newest = restored(copy, 10, 150), full(tmp_path / "backups", 20, 200)
    assert lacks_changes(newest, copy)
    (rehearsal.path / RETIRED).touch()
    assert not lacks_changes(newest, copy)


def test_deleting_one_of_two_branches_that_were_copied_together_is_no_conflict(tmp_path: Path) -> None:
    full(tmp_path / "backups", 10, 100)
    rehearsal, newest = restored(tmp_path / "backups", 10, 150), full(tmp_path / "backups", 20, 200)
    copy = copy_manifests(tmp_path / "backups", tmp_path / "copy")
    shutil.rmtree(rehearsal.path)
    assert not lacks_changes(newest, copy)


def test_a_restore_from_backups_that_lack_one_of_two_copied_branches_is_a_conflict(tmp_path: Path) -> None:
    full(tmp_path / "backups", 20, 200)
    copy = copy_manifests(tmp_path / "backups", tmp_path / "copy")
    restored(copy, 10, 300)
    assert lacks_changes(restored(tmp_path / "backups", 20, 400), copy)


def test_a_restore_from_the_longer_side_of_a_fork_does_not_contain_the_other(tmp_path: Path) -> None:
    make(tmp_path / "copy/100", [("rows", 10, 2, [applied(10, 2)])], cluster="old", installation="ours")
    path, manifest = full(tmp_path / "backups", 20, 200)
    write_manifest(path, replace(manifest, slots=[replace(manifest.slots[0], checksum=1)]))
    assert lacks_changes(restored(tmp_path / "backups", 20, 300), tmp_path / "copy")


def test_another_installation_is_no_conflict(tmp_path: Path) -> None:
    full(tmp_path / "copy", 50, 100, "other", installation="theirs")
    assert not lacks_changes(full(tmp_path / "backups", 10, 200), tmp_path / "copy")
