"""Reasons for closing a client connection, each with its WebSocket close code, counter and log line."""

import logging
from typing import Final, NamedTuple

from wukong.dispatch import login
from wukong.gateway.frames import CloseCode


class CloseReason(NamedTuple):
    """Why the gateway closes a client connection: WebSocket close code, counter, log line and logout reason."""

    logout: str
    """Reason for the login history."""
    code: CloseCode
    counter: str
    """Field of `Counters` that counts these closes; empty without one."""
    text: str
    """For the log line."""
    log_level: int = logging.DEBUG
    disconnect: tuple[int, str] | None = None
    """Reason and text of a DISCONNECT to send before the close. SDKs do not reconnect after one."""


SLOW: Final = CloseReason(
    login.SLOW,
    CloseCode.TRY_AGAIN,
    "slow_closed",
    "the client is not reading its data fast enough",
    log_level=logging.INFO,
)
IDLE: Final = CloseReason(login.IDLE, CloseCode.NORMAL, "timeouts", "the client has sent nothing for too long")
NO_LOGIN: Final = CloseReason(login.IDLE, CloseCode.POLICY, "timeouts", "the client did not log in before the timeout")
LOGIN_REFUSED: Final = CloseReason(login.PROTOCOL_ERROR, CloseCode.POLICY, "refused_logins", "the login was refused")
LOGIN_UNANSWERED: Final = CloseReason(
    login.RECONNECT, CloseCode.TRY_AGAIN, "unanswered_logins", "the server cannot check the login right now"
)
INVALID_DATA: Final = CloseReason(
    login.PROTOCOL_ERROR, CloseCode.PROTOCOL_ERROR, "protocol_errors", "invalid WebSocket frame"
)
KICKED: Final = CloseReason(login.KICKED, CloseCode.NORMAL, "", "the session was ended")
REPLACED: Final = CloseReason(login.REPLACED, CloseCode.NORMAL, "", "the same device has logged in again")
RECONNECT: Final = CloseReason(login.RECONNECT, CloseCode.TRY_AGAIN, "dropped", "the client has to reconnect")
FENCED: Final = CloseReason(login.FENCED, CloseCode.TRY_AGAIN, "dropped", "all clients have to reconnect")
STOPPED: Final = CloseReason(login.STOPPED, CloseCode.RESTART, "", "the node is stopping")
CLIENT_LEFT: Final = CloseReason(login.CLIENT_CLOSED, CloseCode.NORMAL, "", "the client has sent DISCONNECT")
CLIENT_CLOSED: Final = CloseReason(login.CLIENT_CLOSED, CloseCode.NORMAL, "", "the client has sent CLOSE")
