"""The command messages that a program has not received, whatever the user's other devices have acknowledged.

The program keeps its own cursor. Ids rise within a slot and name it, so one id per slot says how far it has got.
"""

from bisect import bisect_left
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from wukong.channel.messages.messages import imported_seq, stored_message
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import implicit_members
from wukong.channel.schema.row_keys import channel_of_part
from wukong.channel.schema.rows import Head, UserRow
from wukong.channel.state import State, timestamp_of_id
from wukong.channel.users.command_messages import first_named_command, memberships, recent_named_seqs
from wukong.limits import ACKNOWLEDGED_COMMAND_MS
from wukong.protocol.command_cursor import CommandCursor


class Span(NamedTuple):
    """Seqs of a channel's command messages, among which are all of one kind that were sent to a user."""

    seqs: range
    is_named: bool
    """The span has the command messages that name the user as a recipient, and not those to all members."""
    is_acknowledged: bool
    is_imported: bool = False
    """Their ids can be in any order."""

    def includes(self, message: Message, uid: str) -> bool:
        return uid in (message.recipients or ()) if self.is_named else message.recipients is None


def spans_of(state: State, part: bytes, uid: str) -> list[Span]:
    """The spans with all command messages of a channel that the user may fetch."""
    head = state.peek_head(part)
    if head is None:
        return []
    imported = imported_seq(state, part, is_cmd=True)
    spans = []
    for span in (*_named_spans(state, part, uid, head), *_member_spans(state, part, uid, head)):
        first, end = max(span.seqs.start, head.first_cmd), span.seqs.stop
        spans.append(span._replace(seqs=range(max(first, imported + 1), end)))
        if not span.is_acknowledged:
            spans.append(span._replace(seqs=range(first, min(imported + 1, end)), is_imported=True))
    return [span for span in spans if span.seqs]


def _named_spans(state: State, part: bytes, uid: str, head: Head) -> Iterator[Span]:
    if head.named_seq:
        yield Span(recent_named_seqs(state, part, uid), is_named=True, is_acknowledged=True)
        if waiting := first_named_command(state, part, uid):
            yield Span(range(waiting, head.named_seq + 1), is_named=True, is_acknowledged=False)


def _member_spans(state: State, part: bytes, uid: str, head: Head) -> Iterator[Span]:
    if (row := state.user(part, uid)) is None:
        return
    channel = channel_of_part(part)
    periods = memberships(channel, uid, row, head)
    for previous, last in periods:
        yield Span(range(max(previous, row.cmd_read) + 1, last + 1), is_named=False, is_acknowledged=False)
    if uid in implicit_members(channel):
        periods = [(visibility_of(state, channel, uid, is_cmd=True, row=row).first_seq - 1, head.cmd_seq)]
    else:
        periods = _known_periods(row, head, periods)
    for previous, last in periods:
        yield Span(range(previous + 1, min(last, row.cmd_read) + 1), is_named=False, is_acknowledged=True)


def _known_periods(row: UserRow, head: Head, unacknowledged: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """A subscriber's periods, also those whose command messages are all acknowledged."""
    periods = sorted({*unacknowledged, *((each.from_cmd, each.until_cmd) for each in row.periods)})
    return periods[-1:] if head.limits_history else periods


def missed_spans(state: State, part: bytes, uid: str, cursor: CommandCursor) -> list[Span]:
    """The user's spans in a channel, each from the first command message that the cursor may lack."""
    head = state.peek_head(part)
    if head is None:
        return []
    # One row shows that a channel has nothing new.
    if not cursor.wants_unread:
        last = stored_message(state, part, True, head.cmd_seq)
        if last is None or not cursor.lacks(last.message_id):
            return []
    spans = [_skip_received(state, part, span, cursor) for span in spans_of(state, part, uid)]
    return [span for span in spans if span.seqs]


def _skip_received(state: State, part: bytes, span: Span, cursor: CommandCursor) -> Span:
    if span.is_imported:
        return span
    if span.is_acknowledged:
        cursor = msgspec.structs.replace(cursor, wants_unread=False)
    oldest_ms = state.slot_row.time_ms - ACKNOWLEDGED_COMMAND_MS if span.is_acknowledged else 0

    def is_missed(seq: int) -> bool:
        message = stored_message(state, part, True, seq)
        return message is None or (cursor.lacks(message.message_id) and timestamp_of_id(message.message_id) > oldest_ms)

    seqs = span.seqs
    return span._replace(seqs=seqs[bisect_left(seqs, True, key=is_missed) :] if is_missed(seqs[-1]) else range(0))
