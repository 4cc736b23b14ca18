"""The rows that say whether a user follows a thread, and how far they have read it. Format 16."""

from typing import Final

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import seq_part, text_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State, scan_page


class Follow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A user's mark in a thread. A user without one has neither followed nor unfollowed it."""

    is_on: bool
    read_seq: int = 0
    marked_at_seq: int = 0
    """The last reply when the user last lowered `read_seq`. Their own replies up to it don't mark others as read."""


_UNMARKED: Final = Follow(False)
_decode: Final = msgspec.msgpack.Decoder(Follow).decode


def follow_prefix(uid: str) -> bytes:
    """The start of the keys of all marks of a user."""
    return row_keys.THREAD_FOLLOW + text_part(uid)


def follow_key(parent_part: bytes, root_id: int, uid: str) -> bytes:
    return follow_prefix(uid) + parent_part + seq_part(root_id)


def read_follow(state: State, parent_part: bytes, root_id: int, uid: str) -> Follow | None:
    row = state.get(follow_key(parent_part, root_id, uid))
    return None if row is None else _decode(row)


def put_follow(state: State, parent_part: bytes, root_id: int, uid: str, follow: Follow) -> None:
    """Write a mark and count that in the user's row, which their tag covers. Does nothing for a user without a row."""
    if (row := state.user(parent_part, uid)) is not None:
        row.thread_marks += 1
        state.put_user(parent_part, uid, row, is_new=False)
        state.put(follow_key(parent_part, root_id, uid), encode(follow))


def read_follows(state: State, parent_part: bytes, root_ids: list[int], uids: list[str]) -> list[Follow]:
    """Each user's marks in these threads, in the order of the users. A mark is off where there is none."""
    ends = [parent_part + seq_part(root_id) for root_id in root_ids]
    rows = state.get_many([prefix + end for prefix in map(follow_prefix, uids) for end in ends])
    return [_UNMARKED if row is None else _decode(row) for row in rows]


def followed_roots(state: State, parent_part: bytes, uid: str, limit: int) -> list[int] | None:
    """The ids of the roots whose threads a user follows in a chat. None unless they have fewer marks than `limit`."""
    rows, next_key = scan_page(state, follow_prefix(uid) + parent_part, b"", limit)
    return None if next_key else [int.from_bytes(key[-8:]) for key, row in rows if _decode(row).is_on]
