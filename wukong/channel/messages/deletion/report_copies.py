"""Finds and deletes the copies that reports keep of messages. users/reports.py writes them. Format 10."""

from wukong.channel.rules.bounds import Bound
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import CLOSED_COPIES_FORMAT
from wukong.channel.schema.row_keys import prefix_end, seq_part
from wukong.channel.state import State


def delete_copies(state: State, part: bytes, first: int, last: int) -> None:
    """Delete the reported contents of the messages with first <= seq <= last. Their reports stay open."""
    for key in _copy_keys(state, part, first, last):
        state.delete(key)


def copies_bound(state: State, part: bytes, first: int, last: int) -> Bound:
    """The bound of `delete_copies`."""
    keys = _copy_keys(state, part, first, last)
    return Bound(len(keys), sum(map(len, keys)))


def count_copies(state: State, part: bytes, seq: int) -> int:
    """The number of contents that reports keep of a message."""
    return len(_copy_keys(state, part, seq, seq))


def has_copies(state: State, part: bytes, seq: int) -> bool:
    """Whether an open report keeps a content of a message."""
    prefixes = (kind + part + seq_part(seq) for kind in (row_keys.REPORTED_CONTENT, row_keys.COMPLAINT))
    return all(state.scan(prefix, prefix_end(prefix), limit=1) for prefix in prefixes)


def copy_prefix(part: bytes, seq: int) -> bytes:
    """Key prefix of a message's copies. The digest of each follows."""
    return row_keys.REPORTED_CONTENT + part + seq_part(seq)


def _copy_keys(state: State, part: bytes, first: int, last: int) -> list[bytes]:
    # Older formats overlook the copies while the slot has no open report, so closing the last one leaves its copy.
    is_searched = state.settings.format >= CLOSED_COPIES_FORMAT or any(state.get(row_keys.COMPLAINT) or b"")
    if first > last or not is_searched:
        return []
    return [key for key, _ in state.scan(copy_prefix(part, first), copy_prefix(part, last + 1))]
