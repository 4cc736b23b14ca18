"""What an import may lack although no comparison shows a difference, because the source has not returned it."""

from collections.abc import Iterable
from typing import Any, Final, Literal, NamedTuple

from wukong.channel.schema.ids import ChannelId
from wukong.cli.common.options import channel_name

EXTRA_MESSAGE_NO: Final = "wukong-import"
"""The client_msg_no of a message that an operator sends in v3 only so that v3 returns the one before it."""

# Of each cause, so that one cause hides no other.
_CHATS_LIMIT_COUNT: Final = 50

Cause = Literal[
    "newest_message",
    "copied_earlier",
    "without_from",
    "unreadable",
    "broken_stream",
    "missing_log",
    "missing_beginning",
    "unknown_data",
    "lists",
    "commands",
    "deletions",
    "unstored_recipients",
]


class Doubt(NamedTuple):
    """Something that the import could not read."""

    cause: Cause
    channel: ChannelId | None
    """None if it is not about one chat."""
    item_count: int = 0
    """Of the messages, rows or users; 0 if unknown."""
    is_likely: bool = False
    """Whether a sender of these messages has streamed others."""
    extra_message: dict[str, Any] | None = None
    """The body of v3's /message/send after which v3 returns the messages."""


_AGAIN: Final = "import into an empty server, with a new --resume directory"
_TEXTS: Final[dict[Cause, tuple[str, str]]] = {
    "newest_message": (
        "Messages that may lack streamed text and flags, because v3 does not return a chat's newest one",
        f"v3 returns the text after one more message. Send one in each of these chats in v3, with the client_msg_no "
        f"{EXTRA_MESSAGE_NO}; --json has the requests. Keep the export, and {_AGAIN}. You can skip chats in which "
        "nothing streams.",
    ),
    "copied_earlier": (
        "Chats that an earlier run has copied before v3 returned all their streamed text and flags",
        f"Text and flags cannot be added to a message that is already copied, so {_AGAIN}.",
    ),
    "without_from": (
        "Messages that may lack streamed text and flags, because only a running v3 has those",
        f"Start v3, add --from, and {_AGAIN}. If your site has never streamed, only `setting` and `expire` are lost.",
    ),
    "unreadable": (
        "Messages that may lack streamed text and flags, because v3 returns them to no member",
        "These messages are in disbanded channels or hidden from all members, so the import cannot fetch their "
        "streamed text. Switch to the new server if nobody needs that text, and otherwise keep v3's data.",
    ),
    "broken_stream": (
        "Streamed messages without text, because v3 forgets a stream that is open when it stops",
        "v3 has lost that text too, so you can switch to the new server.",
    ),
    "missing_log": (
        "Channels that the export lacks, and that may have had messages",
        f"Export again with --page-size 1000000, and {_AGAIN}.",
    ),
    "missing_beginning": (
        "Seqs before a chat's first exported message that the query does not mark as deleted",
        f"Run the export and the --floors query again, both while v3 is stopped, and {_AGAIN}.",
    ),
    "unknown_data": (
        "Rows of unknown kinds, and unknown values of messages, which are left out",
        "This version of v3 is newer than the import supports. Review these rows in the export, and switch to the new "
        "server if you don't need them.",
    ),
    "lists": (
        "Channels and users whose denylist or allowlist the old server does not list",
        "Have your backend set these lists on the new server before you switch. You can also put the lists of "
        "channels into the --channels file.",
    ),
    "commands": (
        "Users whose waiting command messages the old server does not list",
        "Another run cannot copy them. Let the apps fetch them from the old server, or send them again after the "
        "switch.",
    ),
    "deletions": (
        "Users with more conversations than the old server lists, so it does not tell which older ones they deleted",
        "Their read positions are copied, but a deleted conversation can return to their list. Switch if you accept "
        "that. Otherwise raise conversation.userMaxCount on both servers, restart them, and run the import again.",
    ),
    "unstored_recipients": (
        "Chats with recent command messages whose recipients the old server has not stored yet",
        "The old server stores about 100 recipients a minute. Wait, and run the same command again. If the number no "
        "longer falls, the old server has lost these recipients too, and you can switch.",
    ),
}


def _by_cause(doubts: Iterable[Doubt]) -> dict[Cause, list[Doubt]]:
    groups: dict[Cause, list[Doubt]] = {cause: [] for cause in _TEXTS}
    for doubt in sorted(doubts, key=lambda each: (not each.is_likely, each.channel or ChannelId(0, ""))):
        groups[doubt.cause].append(doubt)
    return {cause: group for cause, group in groups.items() if group}


def _total(doubts: list[Doubt]) -> int:
    return sum(each.item_count or 1 for each in doubts)


def describe_doubts(doubts: Iterable[Doubt]) -> list[str]:
    """Return the lines of a report: each cause with its chats and its remedy."""
    lines = []
    for cause, group in _by_cause(doubts).items():
        what, advice = _TEXTS[cause]
        chats = [_describe_chat(each.channel, each) for each in group if each.channel]
        lines += ["", f"{what}: {_total(group):,}", *chats[:_CHATS_LIMIT_COUNT]]
        if hidden := chats[_CHATS_LIMIT_COUNT:]:
            lines.append(f"- and {len(hidden):,} more; --json shows all")
        lines.append(f"What to do: {advice}")
    return [*lines, ""] if lines else []


def _describe_chat(channel: ChannelId, doubt: Doubt) -> str:
    count = f": {doubt.item_count:,}" if doubt.item_count else ""
    hint = ", by a sender who has streamed other messages" if doubt.is_likely else ""
    return f"- {channel_name(channel.type, channel.id)}{count}{hint}"


def doubts_to_json(doubts: Iterable[Doubt]) -> list[dict[str, Any]]:
    return [
        {
            "cause": cause,
            "what": _TEXTS[cause][0],
            "advice": _TEXTS[cause][1],
            "count": _total(group),
            "chats": [_chat_to_json(each.channel, each) for each in group if each.channel],
        }
        for cause, group in _by_cause(doubts).items()
    ]


def _chat_to_json(channel: ChannelId, doubt: Doubt) -> dict[str, Any]:
    value = {"channel_id": channel.id, "channel_type": channel.type, "count": doubt.item_count}
    remedy = {"sender_streams": doubt.is_likely, "extra_message": doubt.extra_message}
    return value | remedy if doubt.extra_message else value
