"""Compares the threads of a slot with the model: their heads, indexes and marks, and what each user sees of them."""

from tests.channel.model import Model
from tests.channel.model_state import ERASED, EVERYTHING, Channel, ConversationState
from tests.channel.steps import SYSTEM, UIDS
from wukong.channel.messages.threads.feeds import fed_threads, logged_replies
from wukong.channel.messages.threads.follows import Follow, follow_key, read_follow
from wukong.channel.messages.threads.reply_changes import changed_replies
from wukong.channel.messages.threads.unread_replies import may_have_unread_replies
from wukong.channel.messages.views.access import Action, access_of
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import thread_of
from wukong.channel.schema.row_keys import channel_part, text_part
from wukong.channel.schema.rows import Head, UserRow
from wukong.channel.state import State, timestamp_of_id
from wukong.limits import FORMER_MEMBER_MS, MAX_ENDED_PERIODS

# The system account makes no calls, and has no row in a chat of two.
_USERS = [uid for uid in UIDS if uid != SYSTEM]
_ALL = range(1 << 63)


def check_threads(state: State, model: Model, channel: Channel) -> None:
    """Compare what a channel has as a thread, or as the parent of threads."""
    head = state.peek_head(channel_part(channel.id)) or Head()
    expected = channel.last_reply_id(), channel.root_seq, channel.foreign_seq, channel.reply_change_count
    assert (head.reply_id, head.root_seq, head.foreign_seq, head.reply_changes) == expected, channel.id
    if model.home(channel) is not channel:
        for uid in _USERS:
            _check_view(state, model, channel, uid)
    elif channel.threads or channel.thread_marks:
        _check_indexes(state, channel, head)
        for uid in _USERS:
            _check_catch_up(state, model, channel, uid)


def _root_id(thread: Channel) -> int:
    return thread_of(thread.id).root_id


def _check_indexes(state: State, parent: Channel, head: Head) -> None:
    part = channel_part(parent.id)
    replies = [(each.message, _root_id(thread)) for thread in parent.threads for each in thread.replies()]
    expected = sorted((message.message_id, root_id, message.message_seq) for message, root_id in replies)
    assert logged_replies(state, part, _ALL, len(expected) + 1) == expected
    changes = [(*parent.reply_changes[each[0]], each) for each in expected if each[0] in parent.reply_changes]
    assert changed_replies(state, part, _ALL, len(expected) + 1) == sorted(changes)
    prefixes = [row_keys.CHANGES + channel_part(each.id) + row_keys.REPLY_CHANGE_NUMBER for each in parent.threads]
    assert sum(len(state.scan(each, row_keys.prefix_end(each))) for each in prefixes) == len(changes)
    listed = [each for each in reversed(parent.threads) if each.replies()]
    numbers = {each.id: state.peek_head(channel_part(each.id)).feed_number for each in parent.threads}
    assert fed_threads(state, part, _ALL) == [(numbers[each.id], _root_id(each)) for each in listed]
    assert head.feed_number == max(numbers.values(), default=0)


def _check_catch_up(state: State, model: Model, parent: Channel, uid: str) -> None:
    """A user can fetch exactly the replies that were stored while they were a member."""
    access = access_of(state, parent.id, uid, now_ms=model.now_ms)
    conversation = parent.conversations.get(uid, ConversationState())
    row = access.row or UserRow()
    assert (row.thread_marks, row.deleted_id) == (parent.thread_marks[uid], conversation.deleted_id), uid
    assert len(conversation.periods) <= MAX_ENDED_PERIODS, "the model never forgets a period"
    replies = sorted((each.message.message_id, each.members) for thread in parent.threads for each in thread.replies())
    expected = [message_id for message_id, members in replies if uid in members and message_id > row.deleted_id]
    if not parent.has_member(uid):
        since_ms = EVERYTHING if "history_from_joining" in parent.rules else model.now_ms - FORMER_MEMBER_MS
        expected = [message_id for message_id in expected if timestamp_of_id(message_id) >= since_ms]
    found = [message_id for ids in access.reply_ids for message_id, _ in replies if message_id in ids]
    assert found == expected, f"{uid} in {parent.id}"
    if expected:
        assert access.may(Action.CATCH_UP_ON_REPLIES) and access.last_reply_id >= expected[-1]
        assert access.part in state.parts_of(uid), "`sync` finds the chat"


def _check_view(state: State, model: Model, thread: Channel, uid: str) -> None:
    parent, view, unseen_upto = model.home(thread), access_of(state, thread.id, uid), model.unseen_upto(thread, uid)
    where, mark = f"{uid} in {thread.id}", thread.follows.get(uid)
    assert read_follow(state, view.home.part, _root_id(thread), uid) == (mark and Follow(*mark)), where
    assert view.may(Action.READ) == (parent.has_member(uid) and unseen_upto != EVERYTHING), where
    assert not view.is_listable and not view.may(Action.LIST), where
    seqs, first_seq = range(1, len(thread.chat) + 1), visibility_of(state, thread.id, uid).first_seq
    assert [seq for seq in seqs if seq >= first_seq] == [seq for seq in seqs if seq > unseen_upto], where
    if not parent.has_member(uid) and view.home.departure is None:
        return
    hidden_upto = max(unseen_upto, model.deleted_upto(thread, uid))
    shown = {each.message.message_seq: each for each in thread.replies() if each.message.message_seq > hidden_upto}
    kept = [each.message.message_seq for each in thread.kept(False)]
    assert [seq for seq in kept if view.first_seq <= seq <= view.last_seq] == list(shown), where
    assert view.last_seq == (len(thread.chat) if thread.parent and unseen_upto != EVERYTHING else 0), where
    end_seq = view.last_seq if parent.has_member(uid) else view.departure.seq
    absent = [seq for first, last in view.absences(view.first_seq, end_seq) for seq in range(first, last + 1)]
    missed = [seq for seq in shown if seq <= end_seq and uid not in shown[seq].members]
    assert [seq for seq in absent if seq in shown] == missed, where
    left_id = parent.conversations.get(uid, ConversationState()).left_id
    earlier = [seq for seq in shown if shown[seq].message.message_id <= left_id]
    if not parent.has_member(uid):
        assert [seq for seq in shown if seq <= end_seq] == earlier, where
        return
    assert view.departure is None, where
    mentions = (seq for seq in shown if seq not in earlier and uid in shown[seq].members and shown[seq].mentions(uid))
    assert view.mention_seq == max(mentions, default=0), where
    assert view.is_following == bool(mark and mark[0]), where
    if view.is_following and not thread.missing:
        read = max([mark[1], *(seq for seq in shown if seq > mark[2] and shown[seq].message.from_uid == uid)])
        unread = [each for seq, each in shown.items() if seq > read and not each.message.flags & ERASED]
        assert view.count_unread(view.read_seq) == sum(uid in each.members for each in unread), where
        assert not unread or may_have_unread_replies(state, parent.id, uid), where


def audit_threads(state: State, model: Model) -> None:
    """The slot has no further marks, so none outlives its user."""
    prefix, of_system = row_keys.THREAD_FOLLOW, row_keys.THREAD_FOLLOW + text_part(SYSTEM)
    marks = [(each, uid) for each in model.channels.values() for uid in each.follows if uid != SYSTEM]
    expected = {follow_key(channel_part(model.home(each).id), _root_id(each), uid) for each, uid in marks}
    assert {
        key for key, _ in state.scan(prefix, row_keys.prefix_end(prefix)) if not key.startswith(of_system)
    } == expected
