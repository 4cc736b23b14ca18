"""The plan of `wukong restore --data-dir`: which backup it uses and why, and what the operator has to repeat."""

import sys
import time
from typing import Final

from wukong.backup.changes.later_changes import LaterChanges
from wukong.backup.lineage import Lineage
from wukong.backup.restore_point import RestorePoint
from wukong.backup.times import format_time
from wukong.cli.backup.plan_changes import changes_to_json, describe_changes
from wukong.cli.backup.shared import show_progress
from wukong.cli.common.output import Result, format_count
from wukong.limits import MAX_CLOCK_AHEAD_MS
from wukong.util.printable import printable

# Of each kind, so that the changes of a busy site don't fill the memory.
_CHANGES_LIMIT_COUNT: Final = 10_000


def make_plan(lineage: Lineage, point: RestorePoint, *, lists_all: bool = False) -> Result:
    """Describe a restore. Reads the logs that follow its point. Raises DataError.

    lists_all: the JSON has every later change, however many there are."""
    limit_count = sys.maxsize if lists_all else _CHANGES_LIMIT_COUNT
    with show_progress("reading later changes") as on_progress:
        later = LaterChanges(lineage, point, on_progress, limit_count)
    newest_ms, branch = point.newest_entry_ms(), point.branch
    changes = describe_changes(later.found)
    warnings = _list_warnings(lineage, point, later)
    lines = [
        f"Backup: {printable(str(point.backup.path))}, because {printable(point.reason)}.",
        f"It is of {lineage.describe(branch)}.",
        f"The newest entry that is restored is of {format_time(newest_ms)}." if newest_ms else "It has no entries.",
        "",
    ]
    if changes:
        lines += ["The restore undoes these later changes. Repeat those that should still apply:", *changes]
    else:
        lines.append("The saved logs show no later change that took access or content away.")
    lines.append("The backups lack the changes of these periods. Look for such requests in your own records:")
    lines += [
        f"  from {format_time(from_ms)} " + ("until now" if to_ms is None else f"to {format_time(to_ms)}")
        for from_ms, to_ms in later.uncovered
    ]
    value = {
        "reason": point.reason,
        "installation": branch.identity.installation,
        "parent_cluster": branch.cluster,
        "positions": point.positions,
        "newest_entry_ms": newest_ms,
        "later_changes": changes_to_json(later.found),
        "omitted_changes": dict(later.found.changes.omitted),
        "uncovered": [period._asdict() for period in later.uncovered],
        "warnings": warnings,
    }
    return Result(value, "\n".join([*lines, *map(printable, warnings), ""]))


def _list_warnings(lineage: Lineage, point: RestorePoint, later: LaterChanges) -> list[str]:
    warnings = [f"Not considered: {problem}" for problem in lineage.unreadable().values()]
    if point.positions != point.branch.end and not point.branch.is_retired:
        warnings.append(f"The cluster went on after this point. Its newest backup is {point.branch.newest.path}.")
    warnings += [
        f"The cluster has diverged into two branches. The list includes the other branch's changes up to "
        f"{each.newest.path}, as far as its backups have logs. Look for its other changes in your own records."
        for each in later.other_sides
    ]
    if unnamed_count := later.found.unnamed_erasures:
        warnings.append(
            f"The logs don't name the users of {format_count(unnamed_count, 'further erasure')}, which found "
            "no messages. Repeat those from your own records."
        )
    if point.misdated_count:
        warnings.append(
            f"The timestamps of {format_count(point.misdated_count, 'change')} around that time come from a wrong "
            "clock. These changes are left out; a later --until includes them."
        )
    if point.backup.manifest.at_ms > time.time() * 1000 + MAX_CLOCK_AHEAD_MS:
        warnings.append("The backup is dated in the future, so a clock is or was wrong. Don't rely on these times.")
    return warnings
