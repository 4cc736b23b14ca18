"""When each user's last session ended: for "last seen", and for the end of temporary memberships. Format 7.

A session that is closed or kicked writes the user's row. Sessions of a failed node end all at once and without a
command of their own, so the slot stores when each of a node's recent incarnations ended.
"""

from typing import NamedTuple

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import LIVE_ROOMS_FORMAT
from wukong.channel.schema.rows import encode
from wukong.channel.state import State

# Sessions of older incarnations count as ended when they began.
KEPT_INCARNATIONS = 32


class SessionEnd(NamedTuple):
    """The end of a session by the log's time. The two times differ only if its node restarted. 0: there was none."""

    seen_ms: int = 0
    """The last time at which the session may have been connected."""
    ended_ms: int = 0
    """When the log ended it. Before that, the user had no reason or no way to connect again."""


_decode_end = msgspec.msgpack.Decoder(SessionEnd).decode
_decode_incarnations = msgspec.msgpack.Decoder(list[tuple[int, SessionEnd]]).decode


def _user_key(uid: str) -> bytes:
    return row_keys.LAST_SESSION_END + uid.encode()


def _node_key(node: int) -> bytes:
    return row_keys.INCARNATION_ENDS + node.to_bytes(2, "big")


def stored_end(state: State, uid: str) -> SessionEnd:
    """The end of the user's last session whose row is deleted. `presence.last_session_end` includes the others."""
    row = state.get(_user_key(uid))
    return SessionEnd() if row is None else _decode_end(row)


def record_end(state: State, uid: str, end: SessionEnd | None = None) -> None:
    """Store the end of a user's last session, when its row is deleted. end: the log's present time by default."""
    if state.settings.format >= LIVE_ROOMS_FORMAT:
        state.put(_user_key(uid), encode(end or (state.now_ms, state.now_ms)))


def delete_end(state: State, uid: str) -> None:
    """Delete when a user was last online, because the user is forgotten."""
    if state.get(key := _user_key(uid)) is not None:
        state.delete(key)


def record_incarnation_end(state: State, node: int, incarnation: int, seen_ms: int) -> None:
    """Store that all sessions of a node's incarnation end now. seen_ms: the last time at which it may have run."""
    if state.settings.format >= LIVE_ROOMS_FORMAT:
        ends = [*incarnation_ends(state, node).items(), (incarnation, SessionEnd(seen_ms, state.slot_row.time_ms))]
        state.put(_node_key(node), encode(ends[-KEPT_INCARNATIONS:]))


def incarnation_ends(state: State, node: int) -> dict[int, SessionEnd]:
    """The ends of a node's recent incarnations by their numbers, oldest first."""
    row = state.get(_node_key(node))
    return {} if row is None else decode_incarnation_ends(row)


def decode_incarnation_ends(row: bytes) -> dict[int, SessionEnd]:
    return dict(_decode_incarnations(row))
