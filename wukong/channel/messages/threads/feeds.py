"""The two indexes by which a chat leads to its replies. Format 16.

The log of replies has every reply under its id, so a client needs one position for all threads of a chat. The feed has
every thread once, in the order of their last replies. The log omits imported replies, which no client has missed.
"""

from struct import Struct
from typing import Final, NamedTuple

from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import Thread
from wukong.channel.schema.row_keys import channel_part, seq_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State

_PLACE: Final = Struct(">QQ")


class LoggedReply(NamedTuple):
    """An entry of the log of replies. seq: the reply's in its thread."""

    message_id: int
    root_id: int
    seq: int


def record_reply(
    state: State, parent_part: bytes, parent: Head, root_id: int, head: Head, message_id: int, seq: int
) -> None:
    """Index a thread's newest reply, which changes the tags of the parent. The caller writes `head`, the thread's."""
    log_reply(state, parent_part, LoggedReply(message_id, root_id, seq))
    move_to_front(state, parent_part, parent, root_id, head, message_id)


def log_reply(state: State, parent_part: bytes, reply: LoggedReply) -> None:
    state.put(_log_key(parent_part, reply.message_id), _PLACE.pack(reply.root_id, reply.seq))


def move_to_front(state: State, parent_part: bytes, parent: Head, root_id: int, head: Head, reply_id: int) -> None:
    """Make a thread the newest of the feed, before `head` counts its new replies. The caller writes `head`."""
    if not head.feed_number or head.feed_number != parent.feed_number or head.first_seq > head.last_seq:
        if head.feed_number:
            state.delete(_feed_key(parent_part, head.feed_number))
        head.feed_number = parent.feed_number = parent.feed_number + 1
        put_feed_entry(state, parent_part, root_id, head)
    head.reply_id, parent.reply_id = max(head.reply_id, reply_id), max(parent.reply_id, reply_id)
    state.put_head(parent_part, parent)


def put_feed_entry(state: State, parent_part: bytes, root_id: int, head: Head) -> None:
    state.put(_feed_key(parent_part, head.feed_number), seq_part(root_id))


def unindex_replies(state: State, thread: Thread, head: Head, replies: list[Message]) -> None:
    """Remove deleted replies from the log, and an empty thread from the feed. It keeps its number for a restore."""
    parent_part = channel_part(thread.parent)
    for reply in replies:
        state.delete(_log_key(parent_part, reply.message_id))
    if head.feed_number and head.first_seq > head.last_seq:
        state.delete(_feed_key(parent_part, head.feed_number))


def logged_reply(state: State, parent_part: bytes, message_id: int) -> LoggedReply | None:
    row = state.get(_log_key(parent_part, message_id))
    return None if row is None else LoggedReply(message_id, *_PLACE.unpack(row))


def logged_replies(
    state: State, parent_part: bytes, ids: range, limit: int, *, newest: bool = False
) -> list[LoggedReply]:
    """The first replies of a chat whose ids are in a range, or the last ones, newest first."""
    rows = state.scan(_log_key(parent_part, ids.start), _log_key(parent_part, ids.stop), limit=limit, reverse=newest)
    return [LoggedReply(int.from_bytes(key[-8:]), *_PLACE.unpack(row)) for key, row in rows]


def fed_threads(state: State, parent_part: bytes, numbers: range, limit: int | None = None) -> list[tuple[int, int]]:
    """(number, id of the root) of the feed's entries in a range, newest first. Read NUMBERS_PER_SCAN at a time."""
    start, end = _feed_key(parent_part, numbers.start), _feed_key(parent_part, numbers.stop)
    rows = state.scan(start, end, limit=limit, reverse=True)
    return [(int.from_bytes(key[-8:]), int.from_bytes(row)) for key, row in rows]


def _log_key(parent_part: bytes, message_id: int) -> bytes:
    return row_keys.CHANGES + parent_part + row_keys.REPLY_LOG + seq_part(message_id)


def _feed_key(parent_part: bytes, number: int) -> bytes:
    return row_keys.CHANGES + parent_part + row_keys.THREAD_FEED + seq_part(number)
