"""Formats the comparison at the end of an import, as a table with advice or as JSON."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from rich.console import Group
from rich.text import Text

from wukong.cli.common.options import channel_name
from wukong.cli.common.output import EXIT_REFUSED, Result, make_table
from wukong.cli.imports.doubts import Doubt, describe_doubts, doubts_to_json
from wukong.cli.imports.transfer import Difference, Report, channel_fields
from wukong.util.printable import printable

# Equal channels in the table. Different ones are shown up to MOST_ROWS.
EQUAL_ROWS = 20
MOST_ROWS = 200


def to_result(comparison: Report, other_advice: str = "") -> Result:
    """Return the command's output and exit status. other_advice: for differences without a known cause."""
    status = 0 if comparison.is_equal else EXIT_REFUSED
    result = Result(_json(comparison), render_report(comparison, other_advice), status)
    return with_counts(with_doubts(result, comparison.doubts), "skipped", "Left out:", comparison.skipped)


def with_doubts(result: Result, doubts: Sequence[Doubt]) -> Result:
    """Add what may be missing to a result, which then fails."""
    result = extend(result, {"doubts": doubts_to_json(doubts)}, describe_doubts(doubts))
    return result._replace(exit_status=EXIT_REFUSED) if doubts else result


def with_counts(result: Result, field: str, title: str, counts: Mapping[str, int]) -> Result:
    """Add the counts that are not 0 to a result, as a field of its JSON and as a list below its text."""
    counts = {what: count for what, count in sorted(counts.items()) if count}
    lines = [title, *(printable(f"- {what}: {count:,}") for what, count in counts.items())] if counts else []
    return extend(result, {field: counts}, lines)


def with_warnings(result: Result, warnings: Sequence[str]) -> Result:
    """Add to a result what the import cannot check. That doesn't make it fail."""
    return extend(result, {"warnings": list(warnings)}, [f"Warning: {text}" for text in warnings])


def with_differences(result: Result, differences: list[Difference]) -> Result:
    """Add the differences that a dry run foresees to its result, which then fails."""
    lines = [*map(_describe, differences[:MOST_ROWS]), *_mention_hidden(len(differences) - MOST_ROWS)]
    lines += _advice([each.what for each in differences], _ADVICE_ELSE) if differences else []
    result = extend(result, {"differences": list(map(_difference_json, differences))}, lines)
    return result._replace(exit_status=EXIT_REFUSED if differences else 0)


def extend(result: Result, fields: dict[str, Any], lines: list[str]) -> Result:
    """Add fields to the JSON of a result, and lines to its text."""
    assert isinstance(result.value, dict)
    return Result(result.value | fields, Group(result.text, *map(Text, lines)), result.exit_status)


def _json(comparison: Report) -> dict[str, Any]:
    doubted = {each.channel for each in comparison.doubts}
    missing = [
        each.channel for each in comparison.doubts if each.cause in ("missing_log", "unqueried") and each.channel
    ]
    return {
        "equal": comparison.is_equal,
        "channels": [
            {
                **channel_fields(item.channel),
                "equal": item.is_equal and item.channel not in doubted,
                "old": item.old._asdict(),
                "new": item.new._asdict(),
                "fault": item.fault,
            }
            for item in comparison.channels
        ],
        "users": comparison.users,
        "conversations": comparison.conversations,
        "tokens": comparison.tokens,
        "differences": list(map(_difference_json, comparison.differences)),
        "unverified": list(map(channel_fields, missing)),
    }


def _difference_json(item: Difference) -> dict[str, Any]:
    return {"uid": item.uid, "what": item.what, **(channel_fields(item.channel) if item.channel is not None else {})}


def _describe(difference: Difference) -> str:
    location = f" in {channel_name(difference.channel.type, difference.channel.id)}" if difference.channel else ""
    return printable(f"{difference.uid}{location}: {difference.what}".removeprefix(" ").removeprefix(": "))


def _mention_hidden(count: int) -> list[str]:
    return [f"... and {count:,} more differences; --json shows all"] if count > 0 else []


def render_report(comparison: Report, other_advice: str = "") -> Group:
    different = [channel for channel in comparison.channels if not channel.is_equal]
    doubted = {each.channel for each in comparison.doubts}
    equal = [each for each in comparison.channels if each.is_equal and each.channel not in doubted]
    rows = make_table("channel", "type", "old messages", "new", "old checksum", "new", "old members", "new", "")
    for channel in [*different[:MOST_ROWS], *equal[:EQUAL_ROWS]]:
        rows.add_row(
            Text(printable(channel.channel.id)),
            str(channel.channel.type),
            *(f"{summary.messages:,}" for summary in (channel.old, channel.new)),
            *(summary.digest[:8] for summary in (channel.old, channel.new)),
            *("?" if summary.members is None else f"{summary.members:,}" for summary in (channel.old, channel.new)),
            Text(printable(channel.fault or "equal")),
        )
    lines = [""]
    if len(equal) > EQUAL_ROWS:
        lines.append(f"... and {len(equal) - EQUAL_ROWS:,} more equal channels")
    lines += map(_describe, comparison.differences[:MOST_ROWS])
    # A lost channel is in the table and among the lines, which show its whole name.
    named = {(each.channel, each.what) for each in comparison.differences}
    unnamed = [each for each in different if (each.channel, each.fault) not in named]
    hidden_count = len({each.channel for each in different[MOST_ROWS:]} & {each.channel for each in unnamed})
    lines += _mention_hidden(hidden_count + len(comparison.differences[MOST_ROWS:]))
    messages = sum(channel.new.messages for channel in comparison.channels)
    tokens = f", {comparison.tokens:,} device tokens" if comparison.tokens else ""
    differences_count = len(unnamed) + len(comparison.differences)
    verdict = f"{differences_count:,} differences"
    if comparison.doubts:
        verdict += ", and data may be missing" if differences_count else ", but data may be missing"
    elif comparison.is_equal:
        verdict = "both sides are equal"
    lines.append(
        f"{len(comparison.channels):,} channels, {messages:,} messages, {comparison.users:,} users, "
        f"{comparison.conversations:,} conversations{tokens} compared: {verdict}"
    )
    if comparison.has_differences:
        faults = [each.fault for each in different] + [each.what for each in comparison.differences]
        lines += _advice(faults, other_advice or _ADVICE_ELSE)
    return Group(rows, Text("\n".join(lines)))


_NOTHING: Final = "Nothing: such a message does not affect the others."
# Advice by a part of the difference's text, which may be from wukong/api/admin/imports.py. All other differences result
# from changes on the old server during the import.
_ADVICE: Final = (
    (
        "lost: ",
        "To recover the missing data, export again once all nodes of v3 have caught up, and import into an empty "
        "server.",
    ),
    (
        "v3 lists",
        "v3 was used after the export, or the exported node was behind. Export again, and import into an empty server.",
    ),
    (
        "refuse an id",
        "Have your backend create a channel with a valid id, and use that from now on. Members can read the old "
        "channel until you remove them.",
    ),
    (
        "but the history ended",
        "Stop all changes on the old server, and run the same command again. If the difference remains, the old "
        "server no longer returns these messages, and new ones will get their seqs.",
    ),
    ("refuse a uid", "Have your backend assign valid uids to these users."),
    ("of its own", "The channel was used on the new server before. Back that server up, and start with an empty one."),
    (
        "started on the new server",
        "Nothing: messages that were sent to test the new server are kept. To remove them, back that server up, "
        "and start with an empty one.",
    ),
    (
        "changed on the new server",
        "Nothing: the import keeps what was changed on the new server and still copies newer messages, but it cannot "
        "verify the checksums of these channels. To return to the old contents, back up the new server, and start with "
        "an empty one.",
    ),
    ("members unknown", 'Add them to the --channels file, as JSON with "subscribers".'),
    ("members differ", "If the new server has more members, remove those who have left with `wukong channel remove`."),
    (
        "unknown to the old server",
        "Check the uids in the file. Users who never logged in may be left out, or accepted with --allow-unknown.",
    ),
    ("copied without", _NOTHING),
    (
        "does not list more",
        "Another run cannot copy the user's read positions in older conversations. If the old server has no /cluster "
        "endpoints, add those channels to the --channels file to copy their messages.",
    ),
    ("stream was not copied", _NOTHING),
    ("replaced by an empty message", _NOTHING),
    (
        "set on the new server",
        "Nothing, if your backend has set the token since the last import. Otherwise use --replace-tokens.",
    ),
    (
        "does not list device tokens",
        "Another run cannot copy the tokens. Have your backend set them on the new server before the apps switch.",
    ),
    ("no channel can have", "Have your backend create the channel with another id. Its messages stay in the export."),
    ("not bound to the plugin", "Install the plugin on the new server, and run the same command again."),
    ("wait for a third user", "Send these command messages again after the switch, directly to those users."),
    (
        "unread messages differ",
        "Nothing, if users have read or deleted these conversations on the new server. Otherwise stop all changes on "
        "the old server and run the same command again, with the same --resume. If a difference remains for a user who "
        "has left or rejoined the channel, no message is lost, and you can switch.",
    ),
)
_ADVICE_ELSE: Final = (
    "The old server changed during the import, or did not respond. Stop all changes and run the same command again, "
    "with the same --resume, to copy the rest."
)


def _advice(faults: list[str], other_advice: str) -> list[str]:
    advice = {next((text for words, text in _ADVICE if words in fault), other_advice): None for fault in faults}
    return ["What to do:", *(f"- {text}" for text in advice)]
