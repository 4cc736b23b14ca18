"""Rows that are deleted after a time: those that detect repeats, and those of slow mode and of recent commands."""

from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import seq_part
from wukong.channel.state import State

EXPIRING_BYTES = 32
"""Size of a row that is deleted when it has expired. A longer row has a further part that must stay."""

_EXPIRED_PER_ROW = 2


def put_expiring(state: State, key: bytes, value: bytes) -> None:
    """Write a row whose first 8 bytes are its expiry in ms, and delete up to two rows that have expired."""
    state.put(key, value)
    state.put(row_keys.EXPIRY_QUEUE + value[:8] + key, b"")
    # Two expired rows are deleted for each new one, so the queue shrinks again after a burst. Rows expire in order, so
    # the next scan starts here and skips the deleted ones.
    end = row_keys.EXPIRY_QUEUE + seq_part(state.now_ms)
    expired = state.scan(state.slot_row.expired_from, end, limit=_EXPIRED_PER_ROW)
    for old, _ in expired:
        state.delete(old)
        row = state.get(old[9:])
        if row is not None and len(row) == EXPIRING_BYTES and row[:8] == old[1:9]:
            state.delete(old[9:])
    state.slot_row.expired_from = expired[-1][0] + b"\x00" if len(expired) == _EXPIRED_PER_ROW else end


def delete_expiring(state: State, key: bytes, value: bytes) -> None:
    """Delete a row of `put_expiring` before its time."""
    state.delete(key)
    state.delete(row_keys.EXPIRY_QUEUE + value[:8] + key)
