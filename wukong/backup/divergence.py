"""Compares a backup directory with a copy that a job has made of its own directory, such as a restic snapshot.

The copy is harmless if the directory contains every history that the copy has. Names and times cannot decide that:
backups are pruned, two machines may back up one cluster, and clocks can be wrong. See docs/design/backups.md.
"""

from collections.abc import Collection

from wukong.backup.branch import Branch
from wukong.backup.lineage import Lineage, Segment


def find_missing_branches(lineage: Lineage, own: Branch, names: Collection[str], copy: Lineage) -> list[Branch]:
    """Return the current branches of a copy that have changes which the directory lacks.

    own: the directory's branch of the running cluster; other installations are ignored. names: the directory's folders,
    including those that were just pruned. copy: needs only the manifests and the marks of retirement."""
    installation = lineage.installation_of(own)
    branches = [each.branch for each in copy.current_histories()]
    branches = [each for each in branches if each.cluster == own.cluster or copy.installation_of(each) == installation]
    missing = [each for each in branches if not _is_contained(each, lineage, names)]
    if any(is_one_history(own, each) for each in branches if each not in missing):
        # The others shared a directory with the running cluster's branch, so the operator has deleted any that is gone.
        return [branch for branch in missing if any(each.path.name in names for each in branch.own_backups)]
    return missing


def is_one_history(one: Branch, other: Branch) -> bool:
    """Whether two branches are of one cluster and show no fork. Either of them may be further."""
    is_same_cluster = one.is_of(other.cluster, other.epoch) and one.slot_count == other.slot_count
    return is_same_cluster and all(map(one.is_continued_by, other.side.front))


def _is_contained(branch: Branch, lineage: Lineage, names: Collection[str]) -> bool:
    if all(each.path.name in names for each in branch.furthest):
        return True
    # A restore records only positions, which the other side of a fork may have reached too.
    sides = lineage.branches_of(branch.cluster, branch.epoch)
    if sides and not any(is_one_history(each, branch) for each in sides):
        return False
    return any(_continues(each, branch) or _descends(each, branch) for each in lineage.branches)


def _continues(later: Branch, earlier: Branch) -> bool:
    # Positions are (index, term), and Raft compares the term first.
    return is_one_history(later, earlier) and all(
        own[::-1] >= other[::-1] for own, other in zip(later.end, earlier.end, strict=True)
    )


def _descends(child: Branch, parent: Branch) -> bool:
    """Whether a cluster was restored from the end of a branch, or from a later point."""
    fork = child.identity.parent
    return (
        fork is not None
        and parent.is_of(fork.cluster, fork.epoch)
        and parent.slot_count == child.slot_count
        and Segment(parent, fork.positions).includes(parent.end)
    )
