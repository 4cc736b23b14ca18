"""The index of a channel's present members, with which a replacement skips the rows of former ones. Format 12.

Members who joined in an earlier format are missing from it until they are added again, as a replacement does with
those whom it keeps. The index is complete when it has as many entries as the channel has members.
"""

from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import MEMBER_INDEX_FORMAT
from wukong.channel.schema.row_keys import prefix_end
from wukong.channel.schema.rows import Head
from wukong.channel.state import Rows, State, scan_slice


def is_complete(state: State, part: bytes) -> bool:
    """Whether the index has all members of a channel."""
    if state.settings.format < MEMBER_INDEX_FORMAT:
        return False
    head = state.peek_head(part)
    return _read_count(state, part) == (0 if head is None else head.members)


def scan_members(state: State, part: bytes, start: bytes, limit: int) -> tuple[Rows, bool]:
    """Like `scan_slice` of a channel's member rows from the uid `start` on, but only of those in the index."""
    prefix = row_keys.PRESENT_MEMBER + part
    entries, has_more = scan_slice(state, prefix + start, prefix_end(prefix), limit)
    keys = [row_keys.MEMBER + part + key[len(prefix) :] for key, _ in entries]
    return [(key, row) for key, row in zip(keys, state.get_many(keys), strict=True) if row is not None], has_more


def add_members(state: State, part: bytes, head: Head, added: list[str], listed: list[str]) -> None:
    """Count the new members `added`, and index all of `listed`, which may also have earlier members."""
    if listed and state.settings.format >= MEMBER_INDEX_FORMAT:
        count = _read_count(state, part)
        keys = _keys(part, added) if count == head.members else _filter_keys(state, part, listed, is_stored=False)
        for key in keys:
            state.put(key, b"")
        _change_count(state, part, count, len(keys))
    head.members += len(added)


def remove_members(state: State, part: bytes, head: Head, removed: list[str]) -> None:
    """Take members who have left out of the channel's count and index."""
    if removed and state.settings.format >= MEMBER_INDEX_FORMAT:
        count = _read_count(state, part)
        keys = _keys(part, removed) if count == head.members else _filter_keys(state, part, removed, is_stored=True)
        for key in keys:
            state.delete(key)
        _change_count(state, part, count, -len(keys))
    head.members -= len(removed)


def _keys(part: bytes, uids: list[str]) -> list[bytes]:
    return [row_keys.PRESENT_MEMBER + part + uid.encode() for uid in uids]


def _filter_keys(state: State, part: bytes, uids: list[str], *, is_stored: bool) -> list[bytes]:
    keys = _keys(part, uids)
    return [key for key, row in zip(keys, state.get_many(keys), strict=True) if (row is not None) == is_stored]


def _read_count(state: State, part: bytes) -> int:
    return int.from_bytes(state.get(row_keys.PRESENT_MEMBER_COUNT + part) or b"", "big")


def _change_count(state: State, part: bytes, count: int, change: int) -> None:
    if change and count + change:
        state.put(row_keys.PRESENT_MEMBER_COUNT + part, (count + change).to_bytes(4, "big"))
    elif change:
        state.delete(row_keys.PRESENT_MEMBER_COUNT + part)
