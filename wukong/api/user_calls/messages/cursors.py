"""The cursor of the call `changes`: a position in a channel's feeds of changed messages and of reactions."""

import re
from typing import Final, NamedTuple

from wukong.api.chats.reader import ChatReader
from wukong.api.messages.change_feed import FeedPosition, feed_end, read_cursor
from wukong.api.user_calls.context import Call
from wukong.channel.messages.reactions import last_reaction
from wukong.errors import RequestRefused

_EXTRAS: Final = re.compile(r"([0-9]{1,19})\.([0-9]{1,19})")


class Cursor(NamedTuple):
    """Without `reaction`, its text is a cursor of /channel/messageupdates, which released clients hold."""

    changes: FeedPosition
    reaction: int | None = None
    """Number of the last reaction that the client has."""
    first_seq: int = 0
    """Where the chat began for the client. No feed reports that earlier messages have become visible."""

    @property
    def text(self) -> str:
        suffix = "" if self.reaction is None else f".{self.reaction}.{self.first_seq}"
        return self.changes.cursor + suffix


def end_cursor(call: Call, chat: ChatReader) -> Cursor:
    """The cursor after all changes and reactions that this node has."""
    changes = feed_end(call.slots, chat.channel, call.uid, chat.access.history_version)
    return Cursor(changes, last_reaction(chat.state, chat.part), chat.first_seq)


def parse_cursor(text: str, end: Cursor) -> Cursor:
    """Parse a call's cursor. Raises RequestRefused unless it was made for the same user and chat as `end`."""
    first, dot, rest = text.partition(".")
    changes, extras = read_cursor(first, end.changes.owner), _EXTRAS.fullmatch(rest)
    if changes is None or (dot and extras is None):
        raise RequestRefused("cursor is not valid for this user and chat; start again with an empty cursor")
    return Cursor(changes) if extras is None else Cursor(changes, int(extras[1]), int(extras[2]))
