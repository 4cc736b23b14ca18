"""Limits how many users a user blocks, and how many messages they report, within any 24 hours. Format 10.

A row in the user's slot has the time and a digest of each. So a repetition is recognised, and is not counted again.
"""

from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec

from wukong.channel.commands import DIGEST_BYTES, CountReport
from wukong.channel.guards import subjects
from wukong.channel.guards.subjects import Subject
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DAILY_LIMIT, DONE, Reply
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.limits import DAY_MS, MAX_BLOCKS_PER_DAY, MAX_CLOCK_AHEAD_MS, MAX_REPORTS_PER_DAY


class DailyLimit(NamedTuple):
    prefix: bytes
    """Of the row's key. The uid follows."""
    limit_count: int


BLOCKS = DailyLimit(row_keys.DAILY_BLOCKS, MAX_BLOCKS_PER_DAY)
REPORTS = DailyLimit(row_keys.DAILY_REPORTS, MAX_REPORTS_PER_DAY)

Uses = list[tuple[int, bytes]]
"""The time in ms and the digest of each counted item."""

_decode_uses: Final = msgspec.msgpack.Decoder(Uses).decode


def digest_of(*item: object) -> bytes:
    """The name under which an item is counted. Rows contain it, so it never changes."""
    return blake2b(encode(item), digest_size=DIGEST_BYTES).digest()


def recent_uses(state: State, limit: DailyLimit, uid: str, now_ms: int) -> Uses:
    """The items that count against a user's limit. Those from the future came with a wrong clock, and do not."""
    row = state.get(limit.prefix + uid.encode())
    uses = [] if row is None else _decode_uses(row)
    return [use for use in uses if -MAX_CLOCK_AHEAD_MS <= now_ms - use[0] < DAY_MS]


def count_use(state: State, limit: DailyLimit, uid: str, digest: bytes) -> Reply:
    """Count an item. The reply is a `duplicate` if it is counted already, and has DAILY_LIMIT if there is no room."""
    uses = recent_uses(state, limit, uid, state.now_ms)
    if any(counted == digest for _, counted in uses):
        return Reply(duplicate=True)
    if len(uses) >= limit.limit_count:
        return Reply.for_refusal(DAILY_LIMIT, retry_after_ms=min(uses)[0] + DAY_MS - state.now_ms)
    _put_uses(state, limit, uid, [*uses, (state.now_ms, digest)])
    return DONE


def forget_uses(state: State, uid: str) -> None:
    for limit in (BLOCKS, REPORTS):
        _put_uses(state, limit, uid, [])


def _put_uses(state: State, limit: DailyLimit, uid: str, uses: Uses) -> None:
    key = limit.prefix + uid.encode()
    if uses:
        state.put(key, encode(uses))
    elif state.get(key) is not None:
        state.delete(key)


def _count_subjects(state: State, c: CountReport) -> list[Subject]:
    return [subjects.items([c.digest.hex()], "counted reports", c.uid), subjects.known_users([c.uid])]


@rule(CountReport, bound=bounds.only_own_rows, subjects=_count_subjects)
def count_report(state: State, command: CountReport) -> Reply:
    """Count a report before the slot of its message stores it, or take that back because it was refused there."""
    uid, digest = command.uid, command.digest
    if command.on:
        return count_use(state, REPORTS, uid, digest)
    _put_uses(state, REPORTS, uid, [use for use in recent_uses(state, REPORTS, uid, state.now_ms) if use[1] != digest])
    return DONE
