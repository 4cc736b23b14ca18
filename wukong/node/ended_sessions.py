"""Remembers on which nodes the log has lately ended a user's sessions, because the log deletes their rows at once."""

from collections import OrderedDict
from typing import Final

from wukong.util.clock import Clock

KEPT_S: Final = 60.0
"""For repeated requests. With a longer time, a stopped node would delay the logouts of more users who had left it."""
USERS_LIMIT_COUNT: Final = 10_000


class EndedSessions:
    """The sessions that another process may still serve, if it is behind in the log."""

    def __init__(self, clock: Clock) -> None:
        self._monotonic = clock.monotonic
        # By the hash of a uid, so that no forgotten uid stays in memory: node -> time of the last end.
        self._users: OrderedDict[int, dict[int, float]] = OrderedDict()

    def add(self, uid: str, node: int) -> None:
        self._users.setdefault(hash(uid), {})[node] = self._monotonic()
        self._users.move_to_end(hash(uid))
        if len(self._users) > USERS_LIMIT_COUNT:
            self._users.popitem(last=False)

    def nodes_of(self, uid: str) -> set[int]:
        ends = self._users.get(hash(uid), {})
        return {node for node, ended_at in ends.items() if self._monotonic() - ended_at < KEPT_S}
