"""A quick test for unread replies in a chat, which spares clients the call `threads` in most chats. Format 16."""

from typing import Final

from wukong.channel.messages.messages import last_sent_seq
from wukong.channel.messages.threads.follows import followed_roots, read_follows
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State

MARKS_LIMIT_COUNT: Final = 32


def may_have_unread_replies(state: State, chat: ChannelId, uid: str) -> bool:
    """Whether a thread that the user follows in a chat may have unread replies. Always true with many marks."""
    chat_part = channel_part(chat)
    if (root_ids := followed_roots(state, chat_part, uid, MARKS_LIMIT_COUNT)) is None:
        return True
    parts = [channel_part(Thread(chat, each).channel) for each in root_ids]
    for part, head, follow in zip(
        parts, state.peek_heads(parts), read_follows(state, chat_part, root_ids, [uid]), strict=True
    ):
        if head is None or max(follow.read_seq, head.first_seq - 1) >= head.last_seq:
            continue
        if follow.marked_at_seq >= head.last_seq or last_sent_seq(state, part, uid) < head.last_seq:
            return True
    return False
