"""Read positions of a user in a channel: what they may read and how much of it is unread (docs/channels.md).

The positions are in the user's row, and only the user moves them. The row stays when the user leaves the channel, so
that they find their positions again, and records which messages were sent during their absence.
"""

from wukong.channel.schema.effects import ChatChanged
from wukong.channel.schema.formats import LEAVING_TIME_FORMAT, USER_CALLS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Preferences, UserRow
from wukong.channel.state import State
from wukong.constants import TYPES_WITHOUT_CONVERSATIONS
from wukong.limits import MAX_ABSENCES


def announce_chat_change(state: State, channel: ChannelId, uids: list[str] | None) -> None:
    """Add the effect ChatChanged, if the channel can be in lists. uids: None for all members."""
    if uids != [] and channel.type not in TYPES_WITHOUT_CONVERSATIONS:
        state.effects.append(ChatChanged(channel, uids))


def record_update(state: State, row: UserRow) -> None:
    """Store in a user's row that they have changed their conversation now, so that their other devices sync it."""
    if row.until_seq < 0 or state.settings.format < LEAVING_TIME_FORMAT:
        row.updated_ms = state.now_ms
    elif state.settings.format >= USER_CALLS_FORMAT:
        # A former member's `updated_ms` is the time when they left.
        row.preferences = row.preferences or Preferences()
        row.preferences.updated_ms = state.now_ms


def last_update_ms(row: UserRow) -> int:
    """When a user last changed their conversation, left or rejoined; 0 if their row is still as it was created."""
    if row.preferences is not None:
        return max(row.updated_ms, row.preferences.updated_ms)
    return 0 if row.updated_ms == row.created_ms and row.marks is None else row.updated_ms


def last_visible_seq(row: UserRow, newest: int) -> int:
    """The last seq that a user's conversation shows: the channel's `newest`, or the last one before they left."""
    return newest if row.until_seq < 0 else row.until_seq


def rejoin(row: UserRow, newest: int) -> None:
    """Update a user's read positions when they join a channel, for the first time or again.

    Messages sent while they were out count as read."""
    if row.until_seq < 0:
        if not row.has_conversation:
            row.read_seq = max(row.read_seq, newest)
        return
    if newest > row.until_seq:
        row.absences = [*row.absences[1 - MAX_ABSENCES :], (row.until_seq, newest)]
    row.until_seq = -1
    _skip_absences(row)


def leave(row: UserRow, newest: int) -> None:
    """Update a user's read positions when they leave a channel, so that they see no later messages."""
    if not row.has_conversation:
        # Without a conversation nothing is unread.
        mark_read(row, newest)
    row.until_seq, row.reminded = newest, None


def mark_read(row: UserRow, seq: int) -> None:
    """Move the read position forward to seq."""
    row.read_seq = max(row.read_seq, seq)
    _clear_reminded(row, seq)
    _skip_absences(row)


def mark_deleted(row: UserRow, seq: int) -> None:
    """Hide the messages up to seq from a user who deletes the conversation, which also marks them as read."""
    row.deleted_seq = max(row.deleted_seq, seq)
    _clear_reminded(row, seq)
    if row.preferences is not None:
        row.preferences.is_opened = False
    _skip_absences(row)


def _clear_reminded(row: UserRow, read_seq: int) -> None:
    """Delete the record of a user's reminders once they have read what those were about, so the row shrinks again."""
    if row.reminded is not None and row.reminded.seq <= read_seq:
        row.reminded = None


def _skip_absences(row: UserRow) -> None:
    """Move the read position past directly following messages that were sent while the user was no member."""
    position = max(row.read_seq, row.deleted_seq)
    while row.absences and row.absences[0][0] <= position:
        absence_end = row.absences[0][1]
        if absence_end > position:
            row.read_seq = position = absence_end
        row.absences = row.absences[1:]


def count_unread(row: UserRow, read: int, last: int) -> int:
    """Number of a user's unread messages after seq `read` up to `last`, without those sent while no member."""
    missed = sum(max(0, min(end, last) - max(start, read)) for start, end in row.absences) if row.absences else 0
    return max(0, last - read) - missed


def read_seq_for_unread(row: UserRow, last: int, count: int) -> int:
    """The read position that leaves `count` messages unread, when a user sets that count.

    Below 1 if there are fewer."""
    for start, end in reversed(row.absences):
        if last - end >= count:
            break
        count -= last - end
        last = start
    return last - count
