"""Reads a conversation of a user."""

import msgspec

from wukong.channel import row_keys
from wukong.channel.effects import Message
from wukong.channel.ids import ChannelId
from wukong.channel.members import read_positions
from wukong.channel.messages.changes import last_change
from wukong.channel.messages.messages import (
    ERASED,
    last_sent_seq,
    messages_up_to_size,
    stored_message,
)
from wukong.channel.messages.visibility import visibility_of
from wukong.channel.row_keys import (
    channel_part,
)
from wukong.channel.rows import Head, UserRow
from wukong.channel.state import State
from wukong.constants import PERSON
from wukong.limits import MIB

# Payload bytes read at once from a conversation. The message that exceeds the limit is included.
READ_BYTES = 2 * MIB


class Conversation(msgspec.Struct, frozen=True, gc=False):
    """One entry of a user's conversation list: the channel, its unread count and its newest messages."""

    channel: ChannelId
    unread: int
    """Number of messages from others after read_seq."""
    read_seq: int
    last_seq: int
    """Newest message that the user may see."""
    messages: list[Message]
    """Newest first."""


def visible_range(row: UserRow, newest: int) -> tuple[int, int]:
    """First and last seq that a user's conversation shows: after their deletion, up to when they left.

    The channel's history is not restricted."""
    return row.deleted_seq + 1, read_positions.last_visible_seq(row, newest)


def is_conversation_visible(
    state: State, channel: ChannelId, part: bytes, head: Head | None, uid: str, row: UserRow | None
) -> bool:
    """Whether the user has a conversation, in a channel of a type that is listed and that does not deny them."""
    if row is None or not row.has_conversation or channel.type in read_positions.TYPES_WITHOUT_CONVERSATIONS:
        return False
    is_denied = head is not None and head.denied > 0 and state.get(row_keys.DENYLIST + part + uid.encode()) is not None
    return channel.type == PERSON or not is_denied


def last_change_ms(state: State, part: bytes, head: Head, row: UserRow, *, after_ms: int) -> int:
    """When a user's conversation last changed other than by a new message, or 0 if it has not since `after_ms`.

    That is when they read, unmarked, muted, pinned or deleted it, or when its last message changed. While messages are
    unread, the change of any message counts, because it may begin or end a mention."""
    changed_ms = read_positions.last_update_ms(row)
    if (feed_ms := last_change(state, part)[1]) > max(changed_ms, after_ms):
        if row.until_seq < 0 and row.read_seq < head.last_seq:
            return feed_ms
        message = stored_message(state, part, False, read_positions.last_visible_seq(row, head.last_seq))
        # A former member gets no later text.
        if message is not None and message.change is not None and (row.until_seq < 0 or message.flags & ERASED):
            changed_ms = max(changed_ms, message.change.at_ms)
    return changed_ms if changed_ms > after_ms else 0


def read_conversation(
    state: State,
    channel: ChannelId,
    uid: str,
    *,
    after_seq: int,
    unread_only: bool,
    count: int,
    include_hidden: bool = False,
    head: Head | None = None,
    row: UserRow | None = None,
) -> Conversation | None:
    """Read a user's conversation with its newest messages, at most `count`. None if the user has none.

    include_hidden: return it even without a conversation, and with deleted messages. after_seq: only newer messages
    than the client has. unread_only: without after_seq, only unread messages. head, row: the channel's and the
    user's, if they have been read already."""
    part = channel_part(channel)
    head, row = head or state.peek_head(part), row or state.user(part, uid)
    if not include_hidden and not is_conversation_visible(state, channel, part, head, uid, row):
        return None
    visibility = visibility_of(state, channel, uid, row=row)
    row = row or UserRow()
    newest, retired = (0, 0) if head is None else (head.last_seq, head.first_seq - 1)
    first, last = visible_range(row, newest)
    first = max(1 if include_hidden else first, visibility.first_seq)
    if after_seq > 0:
        first = max(first, after_seq + 1)
    elif unread_only:
        first = max(first, row.read_seq + 1)
    messages = messages_up_to_size(
        state,
        part,
        is_cmd=False,
        first=first,
        last=last,
        limit=count,
        limit_bytes=READ_BYTES,
        newest=True,
        head=head,
    )
    messages = [visibility.without_later_text(state, part, message) for message in reversed(messages)]
    if messages and messages[0].from_uid == uid:
        return Conversation(channel, 0, messages[0].message_seq, last, messages)
    read = shown_read_seq(state, part, uid, row, max(row.deleted_seq, retired, visibility.first_seq - 1), last)
    return Conversation(channel, read_positions.count_unread(row, read, last), read, last, messages)


def shown_read_seq(state: State, part: bytes, uid: str, row: UserRow, deleted_seq: int, last: int) -> int:
    """A user's read position as lists show it: deleted messages, and those up to the user's own last one, are read.

    deleted_seq: the last message that was deleted, for all or for this user. last: the last that they may see."""
    read, own = max(row.read_seq, min(deleted_seq, last)), last_sent_seq(state, part, uid)
    return own if read < own <= last else read
