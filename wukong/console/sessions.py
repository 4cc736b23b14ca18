"""Logins and unused login links of the console. Kept in memory only, so a restart ends them.

A login is a random id in a cookie, and a link contains such an id after its #. The server keeps only their hashes, so
that a memory dump contains no usable login.
"""

import hashlib
import secrets
from typing import NamedTuple

import msgspec

from wukong.util.clock import Clock

ID_BYTES = 32


class LoginBody(msgspec.Struct, frozen=True):
    """Credentials: a token, an account of auth.users or auth.moderators, or the code of a login link."""

    token: str = ""
    code: str = ""
    username: str = ""
    password: str = ""


class ConsoleUser(NamedTuple):
    """A user of the console, with their permissions."""

    name: str
    may_write: bool
    """An admin; other users can only read, or moderate."""
    may_change_cluster: bool
    """May also change nodes, leaders and cluster settings."""
    credentials: LoginBody | None = None
    """Checked again at each request, since the configuration may revoke them; None for a login by link."""
    is_moderator: bool = False
    """May call the routes of moderators.py, including their changes, and no others."""
    token_generation: int = 0
    """For a login by link: `OperatorTokens.generation` when the link was created."""

    @property
    def role(self) -> str:
        return "moderator" if self.is_moderator else "admin" if self.may_write else "reader"


class Sessions:
    """Random ids that stand for console users: either the cookies of logins, or the codes of login links.

    An id expires after life_s; beyond limit_count the oldest one is deleted.
    """

    def __init__(self, clock: Clock, *, life_s: float, limit_count: int) -> None:
        self._clock = clock
        self._life_s = life_s
        self._limit_count = limit_count
        self._users: dict[bytes, tuple[ConsoleUser, float]] = {}
        """Hash of an id -> user and monotonic time of expiry, the oldest first."""

    def create(self, user: ConsoleUser) -> str:
        """Create the random id for a user's new login cookie or login link."""
        now = self._clock.monotonic()
        self._users = {key: entry for key, entry in self._users.items() if entry[1] > now}
        if len(self._users) >= self._limit_count:
            del self._users[next(iter(self._users))]
        session_id = secrets.token_urlsafe(ID_BYTES)
        self._users[_hash(session_id)] = user, now + self._life_s
        return session_id

    def find(self, session_id: str) -> ConsoleUser | None:
        """Return the user of an id, or None if it is unknown or has expired."""
        user, expires_at = self._users.get(_hash(session_id), (None, 0.0))
        return user if expires_at > self._clock.monotonic() else None

    def delete(self, session_id: str) -> None:
        self._users.pop(_hash(session_id), None)


def _hash(session_id: str) -> bytes:
    return hashlib.sha256(session_id.encode("utf-8", "surrogatepass")).digest()
