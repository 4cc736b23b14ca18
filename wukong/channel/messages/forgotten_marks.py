"""Marks of where a channel ended when a user was forgotten (docs/design/state.md, "What a user sees"). Format 8."""

from hashlib import blake2b

import msgspec

from wukong.channel.messages.messages import last_sent_seq
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import FORGOTTEN_AUTHORS_FORMAT, FORGOTTEN_HISTORY_FORMAT, FORGOTTEN_LEAVING_FORMAT
from wukong.channel.schema.rows import Head, encode
from wukong.channel.state import State

_DIGEST_BYTES = 16


class _Mark(msgspec.Struct, array_like=True, gc=False):
    last_seq: int
    cmd_seq: int
    left_seq: int = 0
    """The last message of the user's membership. Format 16, and only stored if there is one."""


_decode_mark = msgspec.msgpack.Decoder(_Mark).decode


def mark_forgotten(state: State, part: bytes, head: Head, uid: str, left_seq: int = 0) -> None:
    """Store where a channel ended when a user's row in it was deleted, under a key that does not contain the uid.

    left_seq: the last message of their membership, if the row had one."""
    if state.settings.format < FORGOTTEN_HISTORY_FORMAT:
        return
    left_seq = max(left_seq, forgotten_left_seq(state, part, uid) or 0)
    tail = (left_seq,) if left_seq and state.settings.format >= FORGOTTEN_LEAVING_FORMAT else ()
    state.put(_forgotten_key(part, uid), encode((head.last_seq, head.cmd_seq, *tail)))


def is_unmarked_author(state: State, part: bytes, uid: str) -> bool:
    """Whether a user has written after their last mark, so that the next holder of the uid would be the author."""
    if state.settings.format < FORGOTTEN_AUTHORS_FORMAT or not (sent_seq := last_sent_seq(state, part, uid)):
        return False
    mark = forgotten_seqs(state, part, uid)
    return mark is None or mark[0] < sent_seq


def was_forgotten(state: State, part: bytes, uid: str) -> bool:
    """Whether `mark_forgotten` has marked a holder of this uid in a channel."""
    return state.get(_forgotten_key(part, uid)) is not None


def forgotten_seqs(state: State, part: bytes, uid: str) -> tuple[int, int] | None:
    """The last seqs of a channel's messages and command messages when a uid was marked, or None."""
    mark = _read_mark(state, part, uid)
    return None if mark is None else (mark.last_seq, mark.cmd_seq)


def forgotten_left_seq(state: State, part: bytes, uid: str) -> int | None:
    """The last message that a forgotten holder of a uid may have got as a member, or 0. None without a mark."""
    mark = _read_mark(state, part, uid)
    return None if mark is None else mark.left_seq


def _read_mark(state: State, part: bytes, uid: str) -> _Mark | None:
    row = state.get(_forgotten_key(part, uid))
    return None if row is None else _decode_mark(row)


def _forgotten_key(part: bytes, uid: str) -> bytes:
    return row_keys.FORGOTTEN_MEMBER + blake2b(part + uid.encode(), digest_size=_DIGEST_BYTES).digest()
