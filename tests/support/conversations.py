"""Reads a conversation with the parameters that the tests' model has."""

from wukong.channel.messages.views.chat_view import view_of
from wukong.channel.messages.views.dialects import STORED
from wukong.channel.schema.ids import ChannelId
from wukong.channel.state import State
from wukong.channel.users import conversation_reads
from wukong.channel.users.conversation_reads import Conversation


def read_conversation(
    state: State,
    channel: ChannelId,
    uid: str,
    *,
    after_seq: int,
    unread_only: bool,
    count: int,
    include_hidden: bool = False,
) -> Conversation | None:
    """None if the user has no conversation. include_hidden: return it anyway, and with deleted messages."""
    view = view_of(state, channel, uid, STORED)
    if not (include_hidden or view.is_listable):
        return None
    if unread_only and after_seq <= 0 and view.row is not None:
        after_seq = view.row.read_seq
    return conversation_reads.read_conversation(view, first_seq=after_seq + 1, count=count, with_deleted=include_hidden)
