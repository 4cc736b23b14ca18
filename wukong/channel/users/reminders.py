"""Reminders: the state of msg.unread for one user's chat (docs/design/webhooks.md, "Unread messages"). Format 14.

A user's chat has at most two events in the webhook queue. A started event no longer changes, because the backend may
have seen it. All later messages merge into one following event. The user's row in the channel has the ids of these
events, and records what the backend has accepted since the user last read the chat. A thread has no such rows, so
each of its checks has an event of its own, as in format 13.
"""

from hashlib import blake2b
from typing import Final

from msgspec.structs import replace

from wukong.channel.commands import AddUnreadEvents, FinishReminder, StartReminder, SuspendReminders
from wukong.channel.homes import thread_in
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.unread_checks import UnreadCheck, delete_check, is_streamed_answer, is_waiting
from wukong.channel.integrations.webhooks import UNREAD, ReminderProgress, WebhookRecord
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.views.chat_view import ChatView, view_of
from wukong.channel.messages.views.dialects import CALLS
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import REMINDERS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Reminded, UserRow
from wukong.channel.state import State
from wukong.limits import DAY_MS, MAX_UNREAD_EVENT_UIDS, SECOND_MS

_DIGEST_BYTES: Final = 16


@rule(
    AddUnreadEvents,
    bound=lambda state, c: bounds.users(c.channel, c.uids, rows_each=2),
    subjects=NoSubjects.NOT_FROM_REQUEST,
    is_valid=lambda c: len(c.uids) <= MAX_UNREAD_EVENT_UIDS,
)
def add_unread_events(state: State, command: AddUnreadEvents) -> Reply:
    """Queue msg.unread for the users whom a check has found, and with the last of them delete the check.

    Nothing changes if the check is done, or if a late message has entered its period: the leader then checks again."""
    check = UnreadCheck(command.channel, command.due_s, command.first_seq, command.last_seq)
    if not is_waiting(state, check):
        return Reply(duplicate=True)
    _queue_events(state, check, list(dict.fromkeys(command.uids)))
    if command.is_last:
        delete_check(state, check)
    return DONE


def _queue_events(state: State, check: UnreadCheck, uids: list[str]) -> None:
    due_ms, seqs = check.due_s * SECOND_MS, (check.first_seq, check.last_seq)
    if state.settings.format < REMINDERS_FORMAT or thread_in(state, check.channel) is not None:
        for uid in uids:
            webhooks.add_unread_event(state, check.channel, uid, due_ms, seqs)
    elif uids:
        message = stored_message(state, channel_part(check.channel), False, check.first_seq)
        is_answer = message is not None and is_streamed_answer(message)
        for uid in uids:
            add_period(state, check.channel, uid, due_ms, seqs, is_answer=is_answer)


def add_period(
    state: State, channel: ChannelId, uid: str, due_ms: int, seqs: tuple[int, int], *, is_answer: bool
) -> None:
    """Merge the messages of a check into a user's event that has not been started, or else queue a new event.

    seqs: the check's first and last message. is_answer: the check is that of a bot's streamed answer."""
    view = view_of(state, channel, uid, CALLS)
    is_recipient = view.is_stored_member and uid != state.settings.system_uid
    if (row := view.row) is None or not is_recipient or not webhooks.is_enabled(state.settings, UNREAD):
        return
    answer_seq = seqs[0] if is_answer else 0
    newest = webhooks.find_record(state, UNREAD, row.reminder_ids[-1]) if row.reminder_ids else None
    if newest is not None and newest.change and newest.progress and not newest.progress.is_started:
        # The later due time gives the event another event_id. After a restore, the backend may know the earlier id.
        old = newest.change
        event = replace(
            old, first_id=min(old.first_id, seqs[0]), at_ms=max(old.at_ms, due_ms), seq=max(old.seq, seqs[-1])
        )
        progress = ReminderProgress(answer_seq=max(newest.progress.answer_seq, answer_seq))
        webhooks.update_unread_event(state, replace(newest, change=event, progress=progress))
        return
    webhooks.add_unread_event(state, channel, uid, due_ms, seqs, ReminderProgress(answer_seq=answer_seq))
    row.reminder_ids = (*([] if newest is None else [newest.id]), state.slot_row.webhooks.last)
    state.put_user(view.part, uid, row, is_new=False)


def _record_bound(state: State, c: StartReminder | FinishReminder) -> Bound:
    return webhooks.records_bound(state, UNREAD, [c.id]) * 2


def _view_of(state: State, record: WebhookRecord) -> ChatView:
    assert record.channel is not None and record.change is not None
    return view_of(state, record.channel, record.change.uid, CALLS)


def _reminded_while_unread(view: ChatView) -> Reminded | None:
    """The record of a user's accepted reminders, or None if they have read the chat since or have left it."""
    row = view.row
    if row is None or row.reminded is None or row.until_seq >= 0 or row.reminded.seq <= view.read_seq:
        return None
    return row.reminded


@rule(StartReminder, bound=_record_bound, subjects=NoSubjects.NOT_FROM_REQUEST)
def start_reminder(state: State, command: StartReminder) -> Reply:
    """Close an event to further messages, and decide its `is_first`.

    Nothing changes if it has been started, or if messages have merged into it that the sender has not seen."""
    record = webhooks.find_record(state, UNREAD, command.id)
    if record is None or record.change is None or record.progress is None:
        return Reply(duplicate=True)
    if record.progress.is_started or record.change.seq != command.last_seq:
        return Reply(duplicate=True)
    view = _view_of(state, record)
    reminded = _reminded_while_unread(view)
    is_first = (
        reminded is None
        or reminded.day != state.now_ms // DAY_MS
        or (command.is_mention and reminded.mention_seq <= view.read_seq)
    )
    progress = replace(record.progress, is_started=True, is_first=is_first)
    webhooks.update_unread_event(state, replace(record, progress=progress))
    return DONE


@rule(FinishReminder, bound=_record_bound, subjects=NoSubjects.NOT_FROM_REQUEST)
def finish_reminder(state: State, command: FinishReminder) -> Reply:
    """Delete an event, and store what its user has been reminded of.

    The event does not wait for the queue's cursor, which another user's failing event may hold back for a day."""
    if (record := webhooks.find_record(state, UNREAD, command.id)) is None:
        return Reply(duplicate=True)
    webhooks.delete_unread_event(state, record.id)
    view = _view_of(state, record)
    if (row := view.row) is None or view.parent is not None:
        return DONE
    row.reminder_ids = tuple(each for each in row.reminder_ids if each != record.id)
    if command.seq and command.is_first:
        row.reminded = Reminded(state.now_ms // DAY_MS, command.seq, command.seq if command.is_mention else 0)
    elif row.reminded is not None:
        row.reminded.seq = max(row.reminded.seq, command.seq)
        if command.is_mention and row.reminded.mention_seq:
            row.reminded.mention_seq = max(row.reminded.mention_seq, command.seq)
    row.reminded = _reminded_while_unread(view)
    state.put_user(view.part, view.uid, row, is_new=False)
    return DONE


# -- forgotten users --


def delete_events(state: State, row: UserRow) -> None:
    """Delete the waiting events of a chat whose user is being forgotten, because they contain the uid."""
    for record_id in row.reminder_ids:
        webhooks.delete_unread_event(state, record_id)


@rule(SuspendReminders, bound=bounds.only_own_rows, subjects=NoSubjects.CANNOT_UNDO)
def suspend_reminders(state: State, command: SuspendReminders) -> Reply:
    """Mark a uid as forgotten. The mark has no effect on a uid that has a token or has logged in since."""
    state.put(_mark_key(command.uid), b"")
    return DONE


def has_forgotten_mark(state: State, uid: str) -> bool:
    """Whether SuspendReminders has marked a uid. state: the slot of the uid."""
    return state.get(_mark_key(uid)) is not None


def delete_forgotten_mark(state: State, uid: str) -> None:
    """Delete the mark of a uid that gets a token, so that it does not apply again when that token is deleted."""
    is_enabled = state.settings.format >= REMINDERS_FORMAT and webhooks.is_enabled(state.settings, UNREAD)
    if is_enabled and has_forgotten_mark(state, uid):
        state.delete(_mark_key(uid))


def _mark_key(uid: str) -> bytes:
    return row_keys.SUSPENDED_REMINDERS + blake2b(uid.encode(), digest_size=_DIGEST_BYTES).digest()
