"""Users' reports of messages, and copies of the reported contents (docs/design/state.md, "Reports").

A copy outlasts edits and a recall, so that the author cannot destroy the evidence. Reports of the same content share
one copy. It is deleted when the reports are closed, and when the message is erased or deleted by retention.
"""

from hashlib import blake2b
from typing import NamedTuple

import msgspec

from wukong.channel import row_keys
from wukong.channel.commands import ReportedContent, ReportMessage
from wukong.channel.effects import Message
from wukong.channel.formats import BLOCKS_FORMAT, REPORT_COPIES_FORMAT
from wukong.channel.guards import subjects
from wukong.channel.guards.subjects import Subject
from wukong.channel.ids import ChannelId
from wukong.channel.integrations.webhooks import add_report_event
from wukong.channel.messages.access import Action, check_command
from wukong.channel.messages.messages import is_erasable, stored_message
from wukong.channel.messages.report_copies import copies_bound, copy_prefix, delete_copies
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.replies import DONE, NOT_FOUND, TOO_MANY_REPORTS, Reply
from wukong.channel.row_keys import channel_part, prefix_end, read_channel_part, seq_part
from wukong.channel.rows import encode
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.rules.registry import rule
from wukong.channel.state import State, scan_page
from wukong.limits import (
    MAX_OPEN_COMPLAINTS,
    MAX_OPEN_COMPLAINTS_PER_CHANNEL,
    MAX_OPEN_COMPLAINTS_PER_USER,
    MAX_OPEN_COMPLAINTS_WHEN_CROWDED,
    MAX_REPORTED_BYTES,
)

_DIGEST_BYTES = 16


class Report(NamedTuple):
    """A user's open report of a message."""

    channel: ChannelId
    seq: int
    uid: str
    at_ms: int
    why: str
    copy_digest: bytes = b""
    """The end of its copy's key; empty if it has never had one. Format 10."""


_decode_row = msgspec.msgpack.Decoder(tuple).decode
_decode_content = msgspec.msgpack.Decoder(ReportedContent).decode


def _report_bound(state: State, c: ReportMessage) -> Bound:
    if c.on:
        return NOTHING
    part = channel_part(c.channel)
    return bounds.stored_keys(state, _report_prefix(part, c.seq)) + copies_bound(state, part, c.seq, c.seq)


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
        if not has_room_for(state, part, uid):
            return Reply(TOO_MANY_REPORTS)
    if _count_reports(state) >= MAX_OPEN_COMPLAINTS:
        return Reply(SYSTEM_ERROR)
    add_report_event(state, channel, uid, command.seq, 0 if message is None else message.message_id, command.why)
    row = state.now_ms, command.why
    digest = _store_copy(state, part, command, message)
    state.put(_report_prefix(part, command.seq) + command.uid.encode(), encode((*row, digest) if digest else row))
    _add_to_count(state, 1)
    return DONE


def has_room_for(state: State, part: bytes, uid: str) -> bool:
    """Whether a user may add a report with their own call.

    The second half of the slot's room, and of a channel's, is kept for users who have few reports there. So a few
    accounts cannot crowd out the others."""
    keys = [key for key, _ in scan_page(state, row_keys.COMPLAINT, b"\x00", MAX_OPEN_COMPLAINTS)[0]]
    raw, prefix = uid.encode(), row_keys.COMPLAINT + part
    own = [key for key in keys if key.endswith(raw) and read_channel_part(key, 1)[1] + 8 + len(raw) == len(key)]
    in_channel, own_in_channel = (sum(key.startswith(prefix) for key in some) for some in (keys, own))
    return (
        len(own) < MAX_OPEN_COMPLAINTS_PER_USER
        and _is_within_share(len(keys), len(own), MAX_OPEN_COMPLAINTS)
        and _is_within_share(in_channel, own_in_channel, MAX_OPEN_COMPLAINTS_PER_CHANNEL)
    )


def _is_within_share(count: int, own_count: int, limit_count: int) -> bool:
    return count < (limit_count if own_count < MAX_OPEN_COMPLAINTS_WHEN_CROWDED else limit_count // 2)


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
        state.put(key, row)
    return digest


def _close_reports(state: State, part: bytes, seq: int) -> Reply:
    prefix = _report_prefix(part, seq)
    if rows := state.scan(prefix, prefix_end(prefix)):
        for key, _ in rows:
            state.delete(key)
        _add_to_count(state, -len(rows))
        delete_copies(state, part, seq, seq)
    return DONE


def _add_to_count(state: State, added: int) -> None:
    state.put(row_keys.COMPLAINT, (_count_reports(state) + added).to_bytes(4, "big"))


# -- reading --


def open_reports(state: State, *, start: bytes = b"", limit: int) -> tuple[list[Report], bytes]:
    """Page of the slot's reports (see queries.py)."""
    # The row without a channel has their number.
    rows, next_start = scan_page(state, row_keys.COMPLAINT, start or b"\x00", limit)
    found = []
    for key, row in rows:
        channel, offset = read_channel_part(key, 1)
        seq = int.from_bytes(key[offset : offset + 8], "big")
        found.append(Report(channel, seq, key[offset + 8 :].decode(), *_decode_row(row)))
    return found, next_start


def reported_content(state: State, report: Report) -> ReportedContent | None:
    """The message's content at the time of a report; None if no copy was made, or it is deleted."""
    row = state.get(copy_prefix(channel_part(report.channel), report.seq) + report.copy_digest)
    return None if row is None else _decode_content(row)


def is_reported(state: State, part: bytes, seq: int) -> bool:
    """Whether a message has an open report."""
    return seq > 0 and bool(scan_page(state, _report_prefix(part, seq), b"", 1)[0])


def has_reported(state: State, part: bytes, seq: int, uid: str) -> bool:
    """Whether a message has an open report of this user."""
    return state.get(_report_prefix(part, seq) + uid.encode()) is not None


def _count_reports(state: State) -> int:
    return int.from_bytes(state.get(row_keys.COMPLAINT) or b"", "big")


def _report_prefix(part: bytes, seq: int) -> bytes:
    return row_keys.COMPLAINT + part + seq_part(seq)
