"""Reads the newest messages of a user's conversation, and when it last changed."""

import msgspec

from wukong.channel.members import read_positions
from wukong.channel.messages.changes import last_change
from wukong.channel.messages.messages import ERASED, messages_up_to_size, stored_message
from wukong.channel.messages.views.chat_view import ChatView
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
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


def read_conversation(
    view: ChatView, *, first_seq: int = 1, count: int = 1, with_deleted: bool = False
) -> Conversation:
    """Read a user's conversation with up to `count` of its newest messages from first_seq on.

    with_deleted: also the messages from before the user deleted it."""
    first_seq = max(first_seq, view.oldest_seq if with_deleted else view.undeleted_seq)
    last_seq = view.last_seq
    # Most lists want only the last message, which the view has.
    wants_one = min(count, last_seq + 1 - first_seq) == 1 and view.head is not None and view.visibility.left_ms is None
    last = view.last_message if wants_one else None
    messages = read_listed_messages(view, first_seq, count) if last is None else [last]
    if messages and messages[0].from_uid == view.uid:
        return Conversation(view.channel, 0, messages[0].message_seq, last_seq, messages)
    read_seq = view.read_seq
    return Conversation(view.channel, view.count_unread(read_seq), read_seq, last_seq, messages)


def read_listed_messages(view: ChatView, first_seq: int, count: int, *, newest: bool = True) -> list[Message]:
    """Read a chat's newest messages, newest first, or its oldest ones. A former member gets no later text."""
    state, part, visibility = view.state, view.part, view.visibility
    messages = messages_up_to_size(
        state,
        part,
        is_cmd=False,
        first=max(first_seq, visibility.first_seq),
        last=view.last_seq,
        limit=count,
        limit_bytes=READ_BYTES,
        newest=newest,
        head=view.head,
        by_key=True,
    )
    if visibility.left_ms is not None:
        messages = [visibility.without_later_text(state, part, message) for message in messages]
    return messages[::-1] if newest else messages


def last_change_ms(view: ChatView, *, after_ms: int) -> int:
    """When a user's conversation last changed other than by a new message, or 0 if it has not since `after_ms`.

    That is when they read, unmarked, muted, pinned or deleted it, or when its last message changed. While messages are
    unread, the change of any message counts, because it may begin or end a mention."""
    state, part, head, row = view.state, view.part, view.head, view.row
    assert head is not None and row is not None
    changed_ms = read_positions.last_update_ms(row)
    if view.may_have_feed and (feed_ms := last_change(state, part)[1]) > max(changed_ms, after_ms):
        if row.until_seq < 0 and row.read_seq < head.last_seq:
            return feed_ms
        message = stored_message(state, part, False, read_positions.last_visible_seq(row, head.last_seq))
        # A former member gets no later text.
        if message is not None and message.change is not None and (row.until_seq < 0 or message.flags & ERASED):
            changed_ms = max(changed_ms, message.change.at_ms)
    return changed_ms if changed_ms > after_ms else 0
