"""Users' reports of messages, and copies of the reported contents (docs/design/state.md, "Reports").

A copy outlasts edits and a recall, so that the author cannot destroy the evidence. Reports of the same content share
one copy. It is deleted when the reports are closed, and when the message is erased or deleted by retention.
"""

from hashlib import blake2b

from wukong.channel.commands import CHECK_USER, DismissReports, ReportMessage
from wukong.channel.guards import subjects
from wukong.channel.guards.subjects import Subject
from wukong.channel.homes import home_in, thread_in
from wukong.channel.integrations.webhooks import add_report_event
from wukong.channel.legacy import shared_limits
from wukong.channel.messages.deletion.report_copies import copies_bound, copy_prefix, count_copies, delete_copies
from wukong.channel.messages.messages import is_erasable, stored_message
from wukong.channel.messages.views.access import Action, check_command
from wukong.channel.permissions import SYSTEM_ERROR, is_moderator
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import BLOCKS_FORMAT, FAIR_LIMITS_FORMAT, REPORT_COPIES_FORMAT
from wukong.channel.schema.replies import DONE, NOT_FOUND, TOO_MANY_REPORTS, Reply
from wukong.channel.schema.row_keys import channel_of_part, channel_part, prefix_end
from wukong.channel.schema.rows import encode
from wukong.channel.state import Rows, State, scan_slice
from wukong.channel.users.report_rows import (
    Tally,
    decode_report,
    has_reported,
    read_count,
    report_key,
    reported_reply_key,
    reporter_key,
    tally_key,
    tally_of,
)
from wukong.limits import (
    LIST_SLICE_ROWS,
    MAX_OPEN_REPORTS_PER_USER,
    MAX_REPORTED_BYTES,
    MAX_REPORTED_CONTENTS,
)

_DIGEST_BYTES = 16


def _report_bound(state: State, c: ReportMessage) -> Bound:
    if c.on:
        return NOTHING
    part = channel_part(c.channel)
    keys = [key for key, _ in _reports_to_close(state, part, c.seq)]
    return bounds.rows(2 * len(keys)) + bounds.content(sum(map(len, keys))) + copies_bound(state, part, c.seq, c.seq)


def _report_subjects(state: State, c: ReportMessage) -> list[Subject]:
    name = "complaints", c.channel, c.seq
    return [subjects.items([c.uid], *name) if c.on else subjects.value(*name)]


def _is_valid_report(c: ReportMessage) -> bool:
    return c.content is None or len(c.content.payload) + len(c.content.stream_data) <= MAX_REPORTED_BYTES


@rule(ReportMessage, bound=_report_bound, subjects=_report_subjects, is_valid=_is_valid_report)
def report_message(state: State, command: ReportMessage) -> Reply:
    """Store a user's report of a message, or close all reports of it. A repeated report changes nothing."""
    part = channel_part(command.channel)
    return _add_report(state, part, command) if command.on else _close_reports(state, part, command.seq)


def _add_report(state: State, part: bytes, command: ReportMessage) -> Reply:
    if has_reported(state, part, command.seq, command.uid):
        return DONE
    channel, uid, message = command.channel, command.uid, stored_message(state, part, False, command.seq)
    if command.check and state.settings.format >= BLOCKS_FORMAT:
        if refusal := check_command(state, channel, uid, command.check, Action.READ, message):
            return refusal
        if message is None:
            return Reply(NOT_FOUND)
        if not has_room_for(state, part, uid, is_call=True):
            return Reply(TOO_MANY_REPORTS)
    is_counted = False
    if state.settings.format >= FAIR_LIMITS_FORMAT:
        if is_counted := not command.check:
            if not has_room_for(state, part, uid, is_call=False):
                return Reply(TOO_MANY_REPORTS)
            _add_to_count(state, reporter_key(uid), 1)
        _add_to_tally(state, part, command.seq, message)
    elif read_count(state, row_keys.COMPLAINT) >= shared_limits.REPORTS_PER_SLOT:
        return Reply(SYSTEM_ERROR)
    add_report_event(state, channel, uid, command.seq, 0 if message is None else message.message_id, command.why)
    digest = _store_copy(state, part, command, message)
    # Rows of older formats end before the fields that they do not have.
    tail = (digest, True) if is_counted else (digest,) if digest else ()
    state.put(report_key(part, command.seq, uid), encode((state.now_ms, command.why, *tail)))
    _add_to_count(state, row_keys.COMPLAINT, 1)
    return DONE


def has_room_for(state: State, part: bytes, uid: str, *, is_call: bool) -> bool:
    """Whether the open reports allow another one of a user, with their own call or through the back end.

    Calls have only the limit of daily_limits.py, because users cannot close reports to make room."""
    if state.settings.format < FAIR_LIMITS_FORMAT:
        return shared_limits.has_room_for_report(state, part, uid, is_call=is_call)
    return is_call or read_count(state, reporter_key(uid)) < open_reports_limit(state)


def open_reports_limit(state: State) -> int:
    """How many open reports the back end may have made for one user in this slot."""
    return MAX_OPEN_REPORTS_PER_USER * state.settings.slot_share


def _add_to_tally(state: State, part: bytes, seq: int, message: Message | None) -> None:
    tally = tally_of(state, part, seq)
    tally.count += 1
    home_part = channel_part(home_in(state, channel_of_part(part)))
    if message is not None and not is_moderator(state, home_part, message.from_uid):
        tally.undismissed_count += 1
    _put_tally(state, part, seq, tally)


def _store_copy(state: State, part: bytes, command: ReportMessage, message: Message | None) -> bytes:
    """Store a report's content unless an earlier report has the same. Returns its digest, or b"" if none is kept."""
    if command.content is None or state.settings.format < REPORT_COPIES_FORMAT:
        return b""
    # The message may have been erased or deleted since the proposer read it.
    if message is None or not is_erasable(message):
        return b""
    row = encode(command.content)
    # The digest outlasts an erasure. With the client_msg_no in it, a short payload cannot be guessed alone.
    digest = blake2b(row + message.client_msg_no.encode(), digest_size=_DIGEST_BYTES).digest()
    if state.get(key := copy_prefix(part, command.seq) + digest) is None:
        is_limited = state.settings.format >= FAIR_LIMITS_FORMAT
        if is_limited and count_copies(state, part, command.seq) >= MAX_REPORTED_CONTENTS:
            return b""
        state.put(key, row)
    return digest


def _reports_to_close(state: State, part: bytes, seq: int) -> Rows:
    prefix = report_key(part, seq)
    if state.settings.format < FAIR_LIMITS_FORMAT:
        return state.scan(prefix, prefix_end(prefix))
    return scan_slice(state, prefix, prefix_end(prefix), LIST_SLICE_ROWS)[0]


def _close_reports(state: State, part: bytes, seq: int) -> Reply:
    if not (rows := _reports_to_close(state, part, seq)):
        return DONE
    tally = tally_of(state, part, seq)
    for key, row in rows:
        state.delete(key)
        if (report := decode_report(key, row)).is_counted:
            _add_to_count(state, reporter_key(report.uid), -1)
    tally.count -= len(rows)
    tally.undismissed_count = min(tally.undismissed_count, tally.count)
    _put_tally(state, part, seq, tally)
    _add_to_count(state, row_keys.COMPLAINT, -len(rows))
    if not tally.count:
        delete_copies(state, part, seq, seq)
    return Reply.with_count(tally.count)


@rule(
    DismissReports,
    bound=bounds.only_own_rows,
    subjects=lambda state, c: [subjects.value("complaints", c.channel, c.seq)],
)
def dismiss_reports(state: State, command: DismissReports) -> Reply:
    """Take a message off the moderators' list until its next report. The reply does not show whether it has any."""
    channel, part = command.channel, channel_part(command.channel)
    message = stored_message(state, part, False, command.seq)
    if refusal := check_command(state, channel, command.moderator, CHECK_USER, Action.REVIEW_REPORTS, message):
        return refusal
    if message is None:
        return Reply(NOT_FOUND)
    tally = tally_of(state, part, command.seq)
    tally.undismissed_count = 0
    _put_tally(state, part, command.seq, tally)
    return DONE


def _put_tally(state: State, part: bytes, seq: int, tally: Tally) -> None:
    rows = {tally_key(part, seq): encode(tally)}
    if (thread := thread_in(state, channel_of_part(part))) is not None:
        rows[reported_reply_key(thread, seq)] = b""
    for key, row in rows.items():
        if tally.count:
            state.put(key, row)
        elif state.get(key) is not None:
            state.delete(key)


def _add_to_count(state: State, key: bytes, added: int) -> None:
    count = read_count(state, key) + added
    # Older formats keep the slot's count at 0.
    if count or state.settings.format < FAIR_LIMITS_FORMAT:
        state.put(key, count.to_bytes(4, "big"))
    else:
        state.delete(key)
