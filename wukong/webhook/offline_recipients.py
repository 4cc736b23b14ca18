"""Narrows the members at a message's position down to those whom its msg.offline may name, online or not."""

from collections.abc import Callable

from wukong.channel.homes import thread_in
from wukong.channel.indexes.member_pages import PAGE_UIDS, MemberPage
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.unread_checks import is_streamed_answer
from wukong.channel.integrations.webhooks import WebhookRecord
from wukong.channel.messages.threads.follows import read_follows
from wukong.channel.messages.threads.roots import root_seq_of, seq_before_replies
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, Thread, implicit_members
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.constants import SETTING_STREAM
from wukong.webhook.unread_range import unread_range
from wukong.webhook.v3_events import names_only_followers


def read_recipients(state: State, record: WebhookRecord, start: str) -> MemberPage:
    """Read a page of the users whom an event names if they are offline. start: the previous page's `next_start`."""
    page = webhooks.recipients(state, record, start=start, limit=PAGE_UIDS)
    channel, message, is_cmd = record.channel, record.message, record.is_cmd
    if channel is None or message is None:
        return page
    if record.uids is not None:
        # These users may since have read the message, left or been forgotten.
        return _filter(page, lambda uid: unread_range(state, channel, uid, is_cmd=is_cmd).includes(message))
    if (thread := thread_in(state, channel)) is not None:
        head = state.peek_head(channel_part(channel))
        if 0 < message.message_seq <= seq_before_replies(head):
            return MemberPage([], [])
        if names_only_followers(state.settings):
            page = _filter(page, set(followers_among(state, thread, message, page.uids)).__contains__)
        return _readers_of(state, thread.parent, root_seq_of(state, thread, head), page, is_root=True)
    if message.setting & SETTING_STREAM and message.message_seq and not is_cmd:
        # The event of a bot's answer has the members at its end, who may have joined or been forgotten since it began.
        return _readers_of(state, channel, message.message_seq, page)
    return page


def followers_among(state: State, thread: Thread, reply: Message, uids: list[str]) -> list[str]:
    """The users who follow a thread, except those who have read a reply or have followed only after it."""
    follows = read_follows(state, channel_part(thread.parent), [thread.root_id], uids)
    # A user who has seen a bot's answer begin still needs to know that it is complete.
    can_be_read = reply.message_seq > 0 and not is_streamed_answer(reply)
    return [
        uid
        for uid, follow in zip(uids, follows, strict=True)
        if follow.is_on and not (can_be_read and follow.read_seq >= reply.message_seq)
    ]


def _readers_of(state: State, channel: ChannelId, seq: int, page: MemberPage, *, is_root: bool = False) -> MemberPage:
    """A page without the users for whom a message does not exist. An import may have hidden a root from anybody."""
    if (head := state.peek_head(channel_part(channel))) is None:
        return page
    doubtful = page.uids if is_root or head.limits_history else implicit_members(channel)
    hidden = {uid for uid in doubtful if visibility_of(state, channel, uid, head=head).first_seq > seq}
    return _filter(page, lambda uid: uid not in hidden) if hidden else page


def _filter(page: MemberPage, keeps: Callable[[str], bool]) -> MemberPage:
    kept = dict.fromkeys(filter(keeps, page.uids))
    return MemberPage(list(kept), [uid for uid in page.muted_uids if uid in kept], page.next_start)
