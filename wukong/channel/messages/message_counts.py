"""Counts stored messages per hour, for statistics.

The present hour's count is in the slot's own row, which every pack writes anyway, so a message costs one addition. Each
day with messages has one row with its 24 hours in UTC. Readers convert them to days of their own time zone.
"""

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import COUNTS_FORMAT
from wukong.channel.schema.row_keys import prefix_end
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.limits import DAY_MS

KEPT_DAYS = 800
HOURS = 24
HOUR_MS = DAY_MS // HOURS

# Old days deleted per hour. If a clock is years ahead for a while, this costs only a few old days.
_DELETED_PER_HOUR = 2

_decode_hours = msgspec.msgpack.Decoder(list[int]).decode


def count_message(state: State) -> None:
    """Add one stored message to the hourly statistics. Not for command messages and imported ones."""
    if state.settings.format < COUNTS_FORMAT:
        return
    row, hour = state.slot_row, state.now_ms // HOUR_MS
    if row.hour != hour:
        if row.stored:
            _store_hour(state, row.hour, row.stored)
            _delete_before(state, min(row.hour, hour) // HOURS - KEPT_DAYS)
        row.hour, row.stored = hour, 0
    row.stored += 1


def _store_hour(state: State, hour: int, stored: int) -> None:
    day, hour_of_day = divmod(hour, HOURS)
    key = _key(day)
    old = state.get(key)
    # After a clock was set back the same hour comes again.
    hours = [0] * HOURS if old is None else _decode_hours(old)
    hours[hour_of_day] += stored
    state.put(key, encode(hours))


def _delete_before(state: State, day: int) -> None:
    """Delete the message counts of a few days before `day`, once they are too old to keep."""
    for key, _ in state.scan(row_keys.MESSAGE_COUNTS, _key(max(day, 0)), limit=_DELETED_PER_HOUR):
        state.delete(key)


def _key(day: int) -> bytes:
    return row_keys.MESSAGE_COUNTS + day.to_bytes(4, "big")


def message_counts_by_hour(state: State, first_day: int) -> dict[int, int]:
    """Messages stored per hour (hours since 1970), from a day on. Hours without messages may be missing."""
    found: dict[int, int] = {}
    for key, value in state.scan(_key(first_day), prefix_end(row_keys.MESSAGE_COUNTS)):
        first_hour = int.from_bytes(key[1:], "big") * HOURS
        found.update((hour, stored) for hour, stored in enumerate(_decode_hours(value), first_hour) if stored)
    row = state.slot_row
    if row.stored and row.hour >= first_day * HOURS:
        found[row.hour] = found.get(row.hour, 0) + row.stored
    return found
