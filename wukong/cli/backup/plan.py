"""The plan of `wukong restore --data-dir`: which backup it uses and why, and what the operator has to repeat."""

import time
from collections import Counter
from typing import Any, Final

from wukong.backup.later_changes import Change, Details, Kind, LaterChanges
from wukong.backup.lineage import Lineage
from wukong.backup.restore_point import RestorePoint
from wukong.backup.times import format_time
from wukong.cli.backup.shared import show_progress
from wukong.cli.common.options import channel_name
from wukong.cli.common.output import Result, format_count
from wukong.constants import PERSON
from wukong.limits import MAX_CLOCK_AHEAD_MS
from wukong.util.printable import printable

# Of each kind, so that thousands of logouts hide no erasure.
_LINES_LIMIT_COUNT: Final = 100
_CHANNELS_LIMIT_COUNT: Final = 20
_DESCRIPTIONS: Final[dict[Kind, str]] = {
    "erasure": "erased the messages of {who}{where}",
    "erased_message": "erased message {number}{where}, by {who}",
    "deleted_file": "deleted the file {file}",
    "forgotten": "forgot {who}",
    "ban": "banned {who}",
    "mute": "muted {who}{where}",
    "send_ban": "set send_ban of {who}",
    "logout": "logged out {who}, with device_flag {number}",
}


def make_plan(lineage: Lineage, point: RestorePoint) -> Result:
    """Describe a restore. Reads the logs that follow its point. Raises DataError."""
    with show_progress("reading later changes") as on_progress:
        later = LaterChanges(lineage, point, lambda size: on_progress(0, size))
    newest_ms, branch = point.newest_entry_ms(), point.branch
    changes = sorted(later.changes.items(), key=lambda item: item[1].at_ms)
    warnings = _list_warnings(lineage, point, later)
    lines = [
        f"Backup: {printable(str(point.backup.path))}, because {printable(point.reason)}.",
        f"It is of {lineage.describe(branch)}.",
        f"The newest entry that is restored is of {format_time(newest_ms)}." if newest_ms else "It has no entries.",
        "",
    ]
    if changes:
        lines += [
            "The restore undoes these later changes. Repeat those that were right:",
            *_list_changes(changes, later),
        ]
    else:
        lines.append("The saved logs show no later erasures, forgotten users, bans or logouts.")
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
        "later_changes": [_to_json(change, details, later) for change, details in changes],
        "uncovered": [period._asdict() for period in later.uncovered],
        "warnings": warnings,
    }
    return Result(value, "\n".join([*lines, *map(printable, warnings), ""]))


def _list_changes(changes: list[tuple[Change, Details]], later: LaterChanges) -> list[str]:
    lines, counts = [], Counter[Kind]()
    for (kind, uid, channel, number, file), (at_ms, until_ms) in changes:
        counts[kind] += 1
        if counts[kind] > _LINES_LIMIT_COUNT:
            continue
        place = channel_name(channel.type, channel.id) if channel else ""
        who = f"user {printable(uid)}" if uid else place
        text = _DESCRIPTIONS[kind].format(
            who=who, where=f" in {place}" if place else "", number=number, file=printable(file)
        )
        if kind == "ban" and channel and channel.type == PERSON:
            text += " with /channel/info"
        if kind == "erasure" and not channel:
            names = [channel_name(each.type, each.id) for each in sorted(later.erased_channels.get(uid, ()))]
            text += f" in all channels: {', '.join(names[:_CHANNELS_LIMIT_COUNT]) or 'none had any'}"
            text += ", and more that --json lists" if names[_CHANNELS_LIMIT_COUNT:] else ""
        lines.append(
            f"  {format_time(at_ms // 1000 * 1000)}  {text}" + (f" until {format_time(until_ms)}" if until_ms else "")
        )
    for kind, count in counts.items():
        if count > _LINES_LIMIT_COUNT:
            lines.append(
                f'  and {count - _LINES_LIMIT_COUNT:,} more of the kind "{kind}", which --dry-run --json lists'
            )
    return lines


def _list_warnings(lineage: Lineage, point: RestorePoint, later: LaterChanges) -> list[str]:
    warnings = [f"Not considered: {problem}" for problem in lineage.unreadable().values()]
    if point.positions != point.branch.end and not point.branch.is_retired:
        warnings.append(f"The cluster went on after this point. Its newest backup is {point.branch.newest.path}.")
    if later.unnamed_erasures:
        warnings.append(
            f"The logs don't name the users of {format_count(later.unnamed_erasures, 'further erasure')}, which found "
            "no messages. Repeat those from your own records."
        )
    if point.misdated_count:
        warnings.append(
            f"A wrong clock has dated {format_count(point.misdated_count, 'change')} around that time. They are left "
            "out; a later --until includes them."
        )
    if point.backup.manifest.at_ms > time.time() * 1000 + MAX_CLOCK_AHEAD_MS:
        warnings.append("The backup is dated in the future, so a clock is or was wrong. Don't rely on these times.")
    return warnings


def _to_json(change: Change, details: Details, later: LaterChanges) -> dict[str, Any]:
    value: dict[str, Any] = {"kind": change.kind, "uid": change.uid, "at_ms": details.at_ms}
    if change.channel:
        value |= {"channel_id": change.channel.id, "channel_type": change.channel.type}
    elif change.kind == "erasure":
        channels = sorted(later.erased_channels.get(change.uid, ()))
        value["channels"] = [{"channel_id": each.id, "channel_type": each.type} for each in channels]
    if change.file:
        value["file"] = change.file
    if details.until_ms:
        value["until_ms"] = details.until_ms
    if change.kind in ("erased_message", "logout"):
        value["device_flag" if change.kind == "logout" else "message_seq"] = change.number
    return value
