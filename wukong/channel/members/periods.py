"""The ended periods of a membership, by which a user gets exactly the messages that were sent to them. Format 16.

A former member may fetch those that are under a day old. Their clients find the channel in the user's index, so it
stays there for that long. A queue leads to the rows whose day has ended, and later removals work it off.
"""

from typing import Final

from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import MEMBER_PERIODS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import read_channel_part, seq_part
from wukong.channel.schema.rows import Head, Period, UserRow
from wukong.channel.state import State, last_message_id, timestamp_of_id
from wukong.limits import FORMER_MEMBER_MS, MAX_ENDED_PERIODS, SECOND_MS

_KEY_START_BYTES: Final = len(row_keys.FORMER_MEMBER_QUEUE + seq_part(0))


def begin_period(state: State, row: UserRow) -> None:
    """Record in a user's row that they join now."""
    if state.settings.format >= MEMBER_PERIODS_FORMAT:
        row.joined_id = max(0, last_message_id(state))


def end_period(state: State, head: Head, row: UserRow) -> None:
    """Record in a member's row that they leave now."""
    if state.settings.format >= MEMBER_PERIODS_FORMAT:
        ids = row.joined_id, max(0, last_message_id(state))
        joined, times = row.intervals[-1], (max(head.last_ts, head.cmd_ts, second_of_id(head.reply_id)), head.last_ts)
        ended = Period(joined.from_seq, head.last_seq, *ids, *times, joined.from_cmd, head.cmd_seq, head.reply_id)
        row.periods = (*row.periods[1 - MAX_ENDED_PERIODS :], ended)


def is_recent(timestamp: int, now_ms: int) -> bool:
    """Whether a former member may still fetch a message of this time."""
    return now_ms < (timestamp + 1) * SECOND_MS + FORMER_MEMBER_MS


def second_of_id(message_id: int) -> int:
    """The time at which a message id was assigned, in seconds. 0 for the id 0."""
    return message_id and timestamp_of_id(message_id) // SECOND_MS


def needs_index(state: State, row: UserRow) -> bool:
    """Whether a former member may have messages to fetch, but nothing else keeps the channel in their index."""
    is_kept = row.is_member or row.has_conversation or row.reports_removal
    return not is_kept and bool(row.periods) and is_recent(row.periods[-1].active_ts, state.now_ms)


def queue_key(part: bytes, raw_uid: bytes, indexed_until_ms: int) -> bytes:
    """The key that a user's row has in the queue while its `indexed_until_ms` is set."""
    return row_keys.FORMER_MEMBER_QUEUE + seq_part(indexed_until_ms) + part + raw_uid


def take_due(state: State, limit: int) -> list[tuple[ChannelId, str]]:
    """Take the former members whose day has ended off the queue, the oldest first."""
    slot_row, end = state.slot_row, row_keys.FORMER_MEMBER_QUEUE + seq_part(state.now_ms)
    keys = [key for key, _ in state.scan(slot_row.former_from or row_keys.FORMER_MEMBER_QUEUE, end, limit=limit)]
    due = []
    for key in keys:
        state.delete(key)
        channel, offset = read_channel_part(key, _KEY_START_BYTES)
        due.append((channel, key[offset:].decode()))
    if keys:
        # The store scans deleted rows slowly for a while. The position has no uid, which must be possible to forget.
        slot_row.former_from = keys[-1][:_KEY_START_BYTES]
    return due
