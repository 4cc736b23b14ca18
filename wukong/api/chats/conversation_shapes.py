"""A conversation in the form of /conversation/sync, which the call `conversations` has too."""

from typing import Final

import msgspec
from msgspec.structs import replace

from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.views.chat_view import ChatView
from wukong.channel.shapes import ConversationShape, MessageShape
from wukong.channel.users.chat_switches import add_switches
from wukong.channel.users.conversation_reads import Conversation, last_change_ms

NS_PER_S: Final = 10**9
NS_PER_MS: Final = 10**6


def shape_conversation(
    view: ChatView, conversation: Conversation, name: str, recents: list[MessageShape], version_ms: int
) -> ConversationShape:
    """Convert a conversation for a response. name: the channel's id as the user knows it."""
    newest, row = conversation.messages[0] if conversation.messages else None, view.row
    shape = ConversationShape(
        channel_id=name,
        channel_type=view.channel.type,
        unread=conversation.unread,
        timestamp=0 if newest is None else newest.timestamp,
        last_msg_seq=conversation.last_seq if newest is None else newest.message_seq,
        last_client_msg_no="" if newest is None else newest.client_msg_no,
        offset_msg_seq=0,
        readed_to_msg_seq=conversation.read_seq,
        version=version_ms * NS_PER_MS,
        recents=recents,
        mention_seq=view.mention_seq or msgspec.UNSET,
        marked_unread=1 if row is not None and row.is_marked_unread else msgspec.UNSET,
    )
    return add_switches(shape, row, 1)


class SyncVersions:
    """Keeps the versions of a sync below the times of changes that it may lack, so that the next sync has those.

    A change gets its time before it is applied, and a sync reads its chats one by one.

    complete_before_ms: the result of `Slots.read_all_before`, before the sync has read any chat."""

    def __init__(self, complete_before_ms: int) -> None:
        self._limit_ms = complete_before_ms - 1

    def version_ms(self, view: ChatView, conversation: Conversation) -> int:
        """The version of a listed conversation with a message: the time of that message, or of a later change."""
        message_ms = conversation.messages[0].timestamp * 1000
        changed_ms = last_change_ms(view, after_ms=message_ms)
        return min(max(message_ms, changed_ms), self._limit_ms)


def with_begin_seq(shape: ConversationShape, view: ChatView, since_s: int) -> ConversationShape:
    """Add `begin_msg_seq`, the seq before the first message that was sent to the user, unless that is too old."""
    joined_seq = view.row.intervals[0].from_seq if view.row is not None and view.row.intervals else 0
    first = max(view.undeleted_seq, joined_seq + 1)
    message = stored_message(view.state, view.part, False, first)
    return replace(shape, begin_msg_seq=first - 1) if message is not None and message.timestamp >= since_s else shape
