"""Turns the starts and ends of a user's sessions into the webhook events user.onlinestatus and user.session.status."""

from typing import Final, NamedTuple

from wukong.channel.integrations import webhooks
from wukong.channel.integrations.webhooks import SessionChange
from wukong.channel.schema.rows import SessionRow, decode_session
from wukong.channel.state import Rows, State
from wukong.limits import MAX_LOGOUT_TEXT_BYTES

# Values of `close_reason` that apply itself decides. The names are those of WuKongIM v3.
KICKED: Final = "kicked"
PEER_CLOSED: Final = "peer_closed"
REPLACED: Final = "replaced"
SERVER_STOP: Final = "server_stop"

_DEVICE_ID_CHARS: Final = 256
"""Clients choose their device ids, so events cut them to this length."""
CHANGE_BYTES: Final = 4 * _DEVICE_ID_CHARS + MAX_LOGOUT_TEXT_BYTES
"""The most that the texts of a session add to a user.session.status event."""


class Cause(NamedTuple):
    """Why a session has ended, as user.session.status says it."""

    close_reason: str
    reason_code: int = 0
    text: str = ""


NODE_ENDED: Final = Cause(SERVER_STOP, text="node_ended")


class SessionReports:
    """Collects one user's events during a command. Each has the numbers of sessions after its change.

    rows: all session rows of the user. has_status, has_details: whether each of the two events is enabled."""

    def __init__(self, state: State, uid: str, rows: Rows, *, has_status: bool, has_details: bool) -> None:
        self._state, self._uid = state, uid
        self._entries: list[str] | None = [] if has_status else None
        self._changes: list[SessionChange] | None = [] if has_details else None
        # The remaining sessions by key, and their number by device flag.
        self._sessions: dict[bytes, SessionRow] = {}
        self._counts: dict[int, int] = {}
        for key, value in rows:
            self._add(key, decode_session(value))

    def began(self, key: bytes, row: SessionRow) -> None:
        self._add(key, row)
        self._report(key, row, None)

    def ended(self, key: bytes, cause: Cause) -> None:
        row = self._sessions.pop(key)
        self._counts[row.device_flag] -= 1
        self._report(key, row, cause)

    def _add(self, key: bytes, row: SessionRow) -> None:
        if key in self._sessions:
            self._counts[self._sessions[key].device_flag] -= 1
        self._sessions[key] = row
        self._counts[row.device_flag] = self._counts.get(row.device_flag, 0) + 1

    def _report(self, key: bytes, row: SessionRow, cause: Cause | None) -> None:
        flag, session = row.device_flag, int.from_bytes(key[-8:], "big")
        counts = self._counts[flag], len(self._sessions)
        if self._entries is not None:
            self._entries.append(webhooks.status_entry(self._uid, flag, cause is None, session, *counts))
        if self._changes is not None:
            origin, device_id = int.from_bytes(key[-18:-16], "big"), row.device_id[:_DEVICE_ID_CHARS]
            fields = self._uid, flag, device_id, origin, session, *counts, self._state.now_ms
            why, code, text = cause or Cause("")
            self._changes.append(SessionChange(*fields, why, code, text))

    def queue(self) -> None:
        """Queue the events, at the end of the command."""
        if self._entries:
            webhooks.add_status_event(self._state, self._entries)
        if self._changes:
            webhooks.add_session_event(self._state, self._changes)
