"""The two indexes by which a chat leads to its replies. Format 16.

The log of replies has every reply under its id, so a client needs one position for all threads of a chat. The feed has
every thread once, in the order of their last replies.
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
    prefix = row_keys.CHANGES + parent_part
    state.put(prefix + row_keys.REPLY_LOG + seq_part(message_id), _PLACE.pack(root_id, seq))
    if not head.feed_number or head.feed_number != parent.feed_number:
        if head.feed_number:
            state.delete(prefix + row_keys.THREAD_FEED + seq_part(head.feed_number))
        head.feed_number = parent.feed_number = parent.feed_number + 1
        state.put(prefix + row_keys.THREAD_FEED + seq_part(head.feed_number), seq_part(root_id))
    head.reply_id = parent.reply_id = message_id
    state.put_head(parent_part, parent)


def unindex_replies(state: State, thread: Thread, head: Head, replies: list[Message]) -> None:
    """Remove deleted replies from the log, and an empty thread from the feed. The caller writes `head`."""
    prefix = row_keys.CHANGES + channel_part(thread.parent)
    for reply in replies:
        state.delete(prefix + row_keys.REPLY_LOG + seq_part(reply.message_id))
    if head.feed_number and head.first_seq > head.last_seq:
        state.delete(prefix + row_keys.THREAD_FEED + seq_part(head.feed_number))
        head.feed_number = 0


def logged_replies(
    state: State, parent_part: bytes, ids: range, limit: int, *, newest: bool = False
) -> list[LoggedReply]:
    """The first replies of a chat whose ids are in a range, or the last ones, newest first."""
    prefix = row_keys.CHANGES + parent_part + row_keys.REPLY_LOG
    rows = state.scan(prefix + seq_part(ids.start), prefix + seq_part(ids.stop), limit=limit, reverse=newest)
    return [LoggedReply(int.from_bytes(key[-8:]), *_PLACE.unpack(row)) for key, row in rows]


def fed_threads(state: State, parent_part: bytes, numbers: range) -> list[tuple[int, int]]:
    """(number, id of the root) of the feed's entries in a range, newest first. Read NUMBERS_PER_SCAN at a time."""
    prefix = row_keys.CHANGES + parent_part + row_keys.THREAD_FEED
    rows = state.scan(prefix + seq_part(numbers.start), prefix + seq_part(numbers.stop), reverse=True)
    return [(int.from_bytes(key[-8:]), int.from_bytes(row)) for key, row in rows]
