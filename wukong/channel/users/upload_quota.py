"""Limits the bytes that a user uploads within a day. The row is in the user's slot, and counts by hours. Format 12."""

from typing import Final

import msgspec

from wukong.channel.commands import CountUpload
from wukong.channel.guards import subjects
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DAILY_LIMIT, DONE, Reply
from wukong.channel.schema.rows import encode
from wukong.channel.state import State, scan_page
from wukong.limits import DAY_MS, HOUR_MS

_decode_hours: Final = msgspec.msgpack.Decoder(list[tuple[int, int]]).decode


@rule(CountUpload, bound=bounds.only_own_rows, subjects=lambda state, c: [subjects.known_users([c.uid])])
def count_upload(state: State, command: CountUpload) -> Reply:
    """Count an upload in the present hour. The reply has DAILY_LIMIT if the last 24 hours leave no room for it."""
    key, hour_ms = row_keys.DAILY_UPLOADS + command.uid.encode(), state.now_ms - state.now_ms % HOUR_MS
    hours = _hours_of_last_day(state.get(key), state.now_ms)
    hours[hour_ms] = hours.get(hour_ms, 0) + command.size_bytes
    counted = sorted(hours.items())
    excess_bytes = sum(hours.values()) - command.limit_bytes
    if excess_bytes <= 0:
        state.put(key, encode(counted))
        return DONE
    while len(counted) > 1 and excess_bytes > counted[0][1]:
        excess_bytes -= counted.pop(0)[1]
    return Reply.for_refusal(DAILY_LIMIT, retry_after_ms=counted[0][0] + DAY_MS - state.now_ms)


def _hours_of_last_day(row: bytes | None, now_ms: int) -> dict[int, int]:
    hour_ms = now_ms - now_ms % HOUR_MS
    # Hours of the future came with a wrong clock.
    return {at_ms: size for at_ms, size in (_decode_hours(row) if row else []) if 0 <= hour_ms - at_ms < DAY_MS}


def counted_uploads(state: State, *, now_ms: int, start: bytes, limit: int) -> tuple[list[tuple[int, str]], bytes]:
    """Page of the slot's users who have uploaded within a day (see queries.py): their counted bytes, and their uid."""
    rows, next_start = scan_page(state, row_keys.DAILY_UPLOADS, start, limit)
    days = ((_hours_of_last_day(row, now_ms), key.removeprefix(row_keys.DAILY_UPLOADS)) for key, row in rows)
    return [(sum(hours.values()), uid.decode()) for hours, uid in days if hours], next_start


def forget_uploads(state: State, uid: str) -> None:
    if state.get(key := row_keys.DAILY_UPLOADS + uid.encode()) is not None:
        state.delete(key)
