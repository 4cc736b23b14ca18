"""Checks of who has not read a chat, from which the event msg.unread follows (docs/design/webhooks.md). Format 13.

A chat's first message opens a period of half the delay, and queues a check of that period. Later messages of the period
write nothing. When the check is due, the slot's leader looks for the users who have not read, and `AddUnreadEvents`
turns the check into a webhook event for each (users/reminders.py).
"""

from typing import Final, NamedTuple

from wukong.channel.integrations import webhooks
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part, prefix_end, read_channel_part, seq_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.constants import FROM_BOT, SETTING_STREAM, TYPES_WITHOUT_CONVERSATIONS
from wukong.limits import SECOND_MS

_DUE: Final = slice(len(row_keys.UNREAD_CHECK), len(row_keys.UNREAD_CHECK) + 8)
"""Where a check's key has its time."""


class UnreadCheck(NamedTuple):
    """A check of a chat's messages from `first_seq` to `last_seq`."""

    channel: ChannelId
    due_s: int
    first_seq: int
    last_seq: int


def is_streamed_answer(message: Message) -> bool:
    """Whether a bot has streamed a message. That has no text at first, so it gets a check of its own at its end."""
    return bool(message.setting & SETTING_STREAM and message.flags & FROM_BOT)


def cover_message(state: State, channel: ChannelId, head: Head, message: Message) -> None:
    """Open a period for a new message, unless one is open. The caller writes the head."""
    delay_s = state.settings.unread_delay_s
    left_ms = head.check_due_s * SECOND_MS - state.now_ms
    # More time than the delay is left if the operator has shortened it, or if a clock was wrong.
    if (delay_s - delay_s // 2) * SECOND_MS < left_ms < (delay_s + 1) * SECOND_MS:
        return
    if not _is_checked(state, channel) or is_streamed_answer(message):
        return
    if head.check_due_s:
        state.put(_key(channel, head.check_due_s, head.check_seq), seq_part(message.message_seq - 1))
    head.check_due_s, head.check_seq = _add_check(state, channel, message.message_seq, b""), message.message_seq
    head.first_checked_seq = head.first_checked_seq or message.message_seq


def cover_answer(state: State, channel: ChannelId, message: Message) -> None:
    """Queue the check of a streamed answer that is complete."""
    if message.message_seq and _is_checked(state, channel):
        _add_check(state, channel, message.message_seq, seq_part(message.message_seq))


def _is_checked(state: State, channel: ChannelId) -> bool:
    has_read_positions = channel.type not in TYPES_WITHOUT_CONVERSATIONS
    return has_read_positions and webhooks.is_enabled(state.settings, webhooks.UNREAD)


def _add_check(state: State, channel: ChannelId, first_seq: int, end: bytes) -> int:
    """Write a check, and return when it is due. end: its last seq; empty while it is the chat's newest period."""
    due_s = -(-state.now_ms // SECOND_MS) + state.settings.unread_delay_s
    state.put(_key(channel, due_s, first_seq), end)
    state.slot_row.next_check_s = min(due_s, state.slot_row.next_check_s or due_s)
    return due_s


def _key(channel: ChannelId, due_s: int, first_seq: int) -> bytes:
    return row_keys.UNREAD_CHECK + seq_part(due_s) + channel_part(channel) + seq_part(first_seq)


def _decode(state: State, key: bytes, end: bytes) -> UnreadCheck:
    channel, offset = read_channel_part(key, _DUE.stop)
    head = None if end else state.peek_head(channel_part(channel))
    last_seq = int.from_bytes(end, "big") if head is None else head.last_seq
    return UnreadCheck(channel, int.from_bytes(key[_DUE], "big"), int.from_bytes(key[offset:], "big"), last_seq)


def due_checks(state: State, now_s: int, *, after: UnreadCheck | None = None, limit: int) -> list[UnreadCheck]:
    """Read the slot's checks that are due, the oldest first."""
    begin, end = (row_keys.UNREAD_CHECK + seq_part(each) for each in (state.slot_row.next_check_s, now_s + 1))
    if after is not None:
        begin = _key(after.channel, after.due_s, after.first_seq) + b"\x00"
    return [_decode(state, *row) for row in state.scan(begin, end, limit=limit)] if begin < end else []


def is_waiting(state: State, check: UnreadCheck) -> bool:
    """Whether a check is still queued, and no further message has entered its period."""
    key = _key(check.channel, check.due_s, check.first_seq)
    return (end := state.get(key)) is not None and _decode(state, key, end) == check


def delete_check(state: State, check: UnreadCheck) -> None:
    """Delete a waiting check that is done."""
    channel = check.channel
    key = _key(channel, check.due_s, check.first_seq)
    is_newest_period = not state.get(key)
    state.delete(key)
    if is_newest_period and (head := state.head(part := channel_part(channel))) is not None:
        head.check_due_s = head.check_seq = 0
        state.put_head(part, head)
    begin = row_keys.UNREAD_CHECK + seq_part(state.slot_row.next_check_s)
    # The scan from `begin` would pass all checks of this second that are deleted already.
    if check.due_s == state.slot_row.next_check_s and state.scan(key, prefix_end(begin), limit=1):
        return
    oldest = state.scan(begin, prefix_end(row_keys.UNREAD_CHECK), limit=1)
    state.slot_row.next_check_s = int.from_bytes(oldest[0][0][_DUE], "big") if oldest else 0
