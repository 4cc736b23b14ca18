"""Formats the later changes in the plan of a restore, as text and as JSON."""

from typing import Any, Final

from wukong.backup.changes.change_list import Change, Details, Kind
from wukong.backup.changes.restrictions import Restrictions
from wukong.backup.times import format_time
from wukong.cli.common.options import channel_name
from wukong.constants import PERSON
from wukong.util.printable import printable

# The lines of each kind, so that what users do all day hides nothing that an operator did.
_GRAVE, _USUAL, _ROUTINE = 100, 20, 3
_CHANNELS_LIMIT_COUNT: Final = 20

_DESCRIPTIONS: Final[dict[Kind, tuple[int, str]]] = {
    "erasure": (_GRAVE, "erased the messages of {who}{where}"),
    "erased_message": (_GRAVE, "erased message {number}{where}, by {who}"),
    "deleted_file": (_GRAVE, "deleted the file {name}"),
    "forgotten": (_GRAVE, "forgot {who}"),
    "private_files": (_GRAVE, "made the files private; any URL works again on a node without `access: members`"),
    "file_secret": (_GRAVE, "replaced the secret of the download keys, with `wukong files replace-secret`"),
    "ban": (_GRAVE, "banned {who}"),
    "revocation": (_GRAVE, "revoked the tokens of {who}"),
    "system_account": (_USUAL, "removed {who} from the system accounts"),
    "settings": (_USUAL, "changed the cluster's settings"),
    "disbanded": (_USUAL, "disbanded or deleted {who}"),
    "removed_member": (_USUAL, "removed {who} from the members of {place}"),
    "replaced_members": (_USUAL, "replaced or removed all members of {place}"),
    "removed_moderator": (_USUAL, "removed {who} from the moderators of {place}"),
    "denied": (_USUAL, "blocked {who} with the denylist of {place}"),
    "replaced_denylist": (_USUAL, "replaced the denylist of {place}"),
    "disallowed": (_USUAL, "removed {who} from the allowlist of {place}"),
    "replaced_allowlist": (_USUAL, "replaced or cleared the allowlist of {place}"),
    "extended_allowlist": (_USUAL, "added to the allowlist of {place}, without which all members can send"),
    "mute": (_USUAL, "muted {who}{where}"),
    "moderator_mute": (_USUAL, "a moderator muted {who}{where}"),
    "send_ban": (_USUAL, "set send_ban of {who}"),
    "logout": (_USUAL, "logged out {who}, with device_flag {number}"),
    "rule": (_USUAL, "set the rule {name}{where}"),
    "slow_mode": (_USUAL, "set slow mode{where}"),
    "retention_policy": (_USUAL, "changed the retention policy of {place}"),
    "bot": (_USUAL, "changed or removed the program that answers for {who}"),
    "plugin": (_USUAL, "changed the configuration of the plugin {name}"),
    "token": (_ROUTINE, "set or replaced the token of {who}, with device_flag {number}"),
    "recall": (_ROUTINE, "recalled message {number}{where}, as {who}"),
    "edit": (_ROUTINE, "edited message {number}{where}"),
    "retention": (_ROUTINE, "retention deleted messages{where}"),
    "rejoined_member": (_ROUTINE, "removed {who} from {place} and added them again, which resets role and history"),
    "expired_member": (_ROUTINE, "the temporary membership of {who}{where} expired"),
    "deleted_chat": (_ROUTINE, "{who} deleted their conversation{where}"),
    "withdrawn_reaction": (_ROUTINE, "{who} took back a reaction to message {number}{where}"),
    "chat_data": (_ROUTINE, "replaced the data of {place}"),
}
"""The limit of lines and the text of each kind, in the order of the plan."""

_NAME_FIELDS: Final = {"deleted_file": "file", "logout": "device_id", "token": "device_id"}


def describe_changes(found: Restrictions) -> list[str]:
    lines = []
    for kind, (limit_count, _) in _DESCRIPTIONS.items():
        changes, omitted_count = found.changes.of_kind(kind), found.changes.omitted[kind]
        lines += [_describe(change, details, found) for change, details in changes[:limit_count]]
        if more_count := len(changes[limit_count:]) + omitted_count:
            count = f"up to {more_count:,}" if omitted_count else f"{more_count:,}"
            lines.append(f'  and {count} more of the kind "{kind}", which --dry-run --json lists')
    return lines


def _describe(change: Change, details: Details, found: Restrictions) -> str:
    kind, uid, channel, number, name = change
    place = channel_name(channel.type, channel.id) if channel else ""
    who = f"user {printable(uid)}" if uid else place
    where = f" in {place}" if place else ""
    text = _DESCRIPTIONS[kind][1].format(who=who, place=place, where=where, number=number, name=printable(name))
    if kind in ("logout", "token") and name:
        text += f" and device_id {printable(name)}"
    if kind == "ban" and channel and channel.type == PERSON:
        text += " with /channel/info"
    if kind == "erasure" and not channel:
        names = [channel_name(each.type, each.id) for each in sorted(found.erased_channels.get(uid, ()))]
        text += f" in all channels: {', '.join(names[:_CHANNELS_LIMIT_COUNT]) or 'none had any'}"
        text += ", and more that --json lists" if names[_CHANNELS_LIMIT_COUNT:] else ""
    until = f" until {format_time(details.until_ms)}" if details.until_ms else ""
    return f"  {format_time(details.at_ms // 1000 * 1000)}  {text}{until}"


def changes_to_json(found: Restrictions) -> list[dict[str, Any]]:
    """Return the changes of all kinds, the oldest first."""
    values = (_to_json(*item, found) for kind in _DESCRIPTIONS for item in found.changes.of_kind(kind))
    return sorted(values, key=lambda value: value["at_ms"])


def _to_json(change: Change, details: Details, found: Restrictions) -> dict[str, Any]:
    value: dict[str, Any] = {"kind": change.kind, "uid": change.uid, "at_ms": details.at_ms}
    if change.channel:
        value |= {"channel_id": change.channel.id, "channel_type": change.channel.type}
    elif change.kind == "erasure":
        channels = sorted(found.erased_channels.get(change.uid, ()))
        value["channels"] = [{"channel_id": each.id, "channel_type": each.type} for each in channels]
    if change.name:
        value[_NAME_FIELDS.get(change.kind, change.kind)] = change.name
    if details.until_ms:
        value["until_ms"] = details.until_ms
    if change.kind in ("logout", "token"):
        value["device_flag"] = change.number
    elif change.number:
        value["message_seq"] = change.number
    return value
