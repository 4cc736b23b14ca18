"""Decides whether a user still needs a notification of a message that was pushed to them."""

from typing import NamedTuple

from wukong.channel.messages.views.chat_view import ChatView, view_of
from wukong.channel.messages.views.dialects import CALLS
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.rows import UserRow
from wukong.channel.state import State
from wukong.webhook.v3_events import names_only_followers


class UnreadRange(NamedTuple):
    """The messages of a channel that a user may see and has not read."""

    uid: str
    after_seq: int
    is_notified: bool
    """The user is a member, and in a thread also a follower if only those are notified."""

    def includes(self, message: Message) -> bool:
        """A user who has left gets only the messages that name their recipients."""
        is_recipient = self.is_notified or message.recipients is not None
        return is_recipient and message.message_seq > self.after_seq and message.from_uid != self.uid


def unread_range(state: State, channel: ChannelId, uid: str, *, is_cmd: bool) -> UnreadRange:
    """Read a user's unread range. It begins after they last joined, or after their uid was forgotten."""
    return unread_range_of(view_of(state, channel, uid, CALLS), is_cmd=is_cmd)


def unread_range_of(view: ChatView, *, is_cmd: bool) -> UnreadRange:
    """Like `unread_range`, from a view that has been read already."""
    state, channel, uid, row = view.state, view.channel, view.uid, view.row or UserRow()
    if is_cmd:
        after_seq = max(row.cmd_read, visibility_of(state, channel, uid, is_cmd=True, row=view.row).first_seq - 1)
    else:
        after_seq = view.read_seq
    if row.intervals and uid not in implicit_members(channel):
        after_seq = max(after_seq, row.intervals[-1].from_cmd if is_cmd else row.intervals[-1].from_seq)
    if view.parent is None:
        return UnreadRange(uid, after_seq, view.is_stored_member)
    is_notified = view.is_following or not names_only_followers(state.settings)
    return UnreadRange(uid, max(after_seq, view.visibility.first_seq - 1), view.is_stored_member and is_notified)
