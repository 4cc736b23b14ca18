"""Finds out until when the caller of a request has waited, and what this node had applied by then.

The facts come from the request's socket, because a busy event loop learns late that a connection is closed. See
docs/design/state.md, "Guards".
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property
from typing import Final

import msgspec

STALL_S: Final = 1.0
"""A caller may have given up unnoticed if the node was frozen, or waited without any news of the log, for this long."""
HALF_CLOSED_S: Final = 0.5
"""A caller waits at least this long. One who closes the connection sooner has closed only its sending half."""
_HISTORY_LIMIT_COUNT: Final = 120
# The event loop needs fewer iterations to accept a connection, read its request or its end, and start the handler.
_READING_TURNS: Final = 8

Applied = Mapping[int, tuple[int, int]]
"""Slot -> index and term of the last entry that this node has applied."""


class SocketState(msgspec.Struct, frozen=True, gc=False):
    """What the operating system knows about the socket of a request."""

    age_s: float
    """The request arrived at most this long ago."""
    is_open: bool
    """Both directions are open."""


class Observation(msgspec.Struct, frozen=True, gc=False):
    """What this node had applied at some time."""

    at: float
    applied: Applied
    number: int = 0
    """Rises with each observation for a caller. 0 for one from the history, which may precede the request."""

    def index(self, slot: int) -> int:
        return self.applied[slot][0] if slot in self.applied else 0


class Presence(Enum):
    """Whether a caller still waits."""

    WAITING = auto()
    PROBABLY_WAITING = auto()
    """Its connection seems open, but only the event loop can tell, and that is behind."""
    MAYBE_GONE = auto()


@dataclass(slots=True, eq=False)
class Caller:
    """The sender of a request, and what this node knows about whether they still wait for the response."""

    arrived_at: float
    seen: Observation
    """After `Callers.observe`, an observation from a time when the caller had not given up."""
    sent_at: float
    """The request arrived no earlier. For a new connection only an estimate, until its socket is read."""
    is_connected: Callable[[], bool] | None
    """None once the request is answered."""
    read_socket: Callable[[], SocketState | None] | None
    waits_until: float = -math.inf
    """The caller has not given up before this time. Infinitely early while `sent_at` is only an estimate."""
    is_age_read: bool = False
    has_stalled: bool = False

    def finish(self) -> None:
        """Record that the request is answered, and free it: timers that it has started keep its caller."""
        self.is_connected = self.read_socket = None


class Callers:
    """Observes this node's callers, and keeps a short history of what it has applied, for requests that it reads late.

    applied: kept up to date by the node."""

    def __init__(self, applied: Applied) -> None:
        self._applied = applied
        self._count = 0
        self._history = deque([Observation(-math.inf, {})], maxlen=_HISTORY_LIMIT_COUNT)
        self._sampled_at = math.inf
        self._thawed_at = -math.inf
        self._read_until = -math.inf  # the event loop has handled all that had reached its sockets by this time
        self._silence = -math.inf, -math.inf  # start and end of the last long time in which nothing was applied

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """Kept, because finding it takes a system call."""
        return asyncio.get_running_loop()

    def poll(self) -> None:
        """Extend the history, and notice freezes and times without news of the log. Call it several times a second."""
        now, last = self._sample_time(), self._history[-1]
        if last.applied != self._applied:
            self._history.append(Observation(now, dict(self._applied)))
        elif now - last.at > STALL_S:
            self._silence = last.at, now
        # After a freeze, many connections may wait to be accepted.
        if now - self._thawed_at > STALL_S:
            self._count_turns(now, _READING_TURNS)

    def _count_turns(self, started_at: float, left_count: int) -> None:
        if left_count:
            self._loop.call_soon(self._count_turns, started_at, left_count - 1)
        elif started_at > self._thawed_at:
            self._read_until = started_at

    def _sample_time(self) -> float:
        """Return the event loop's time, and notice a freeze by the gap since the last call."""
        now = self._loop.time()
        if now - self._sampled_at > STALL_S:
            self._thawed_at = now
        self._sampled_at = now
        return now

    def watch_process(self, heard_at: float) -> float:
        """Call it for each message of another process of the node, with its last result, or at first with infinity.

        A freeze of that process counts as one of this process: requests wait there before their connections move here,
        and those here may wait for its answers."""
        now = self._loop.time()
        if now - heard_at > STALL_S:
            self._thawed_at, self._read_until = now, min(self._read_until, heard_at)
        return now

    def add(
        self, is_connected: Callable[[], bool], read_socket: Callable[[], SocketState | None], *, is_new: bool = True
    ) -> Caller:
        """Create the caller of a request whose handler starts now. The arguments: see `Guard.begin_request`."""
        seen = self._observation(self._sample_time())
        waits_until = -math.inf if is_new else self._read_until + HALF_CLOSED_S
        return Caller(seen.at, seen, self._read_until, is_connected, read_socket, waits_until)

    def _observation(self, now: float) -> Observation:
        self._count += 1
        return Observation(now, dict(self._applied), self._count)

    def observe(self, caller: Caller) -> Presence:
        """Find out whether a caller still waits, and set `caller.seen` to a time at which they did."""
        now = self._sample_time()
        is_open = now > caller.waits_until and self._examine(caller, now)
        if now <= caller.waits_until:
            caller.seen = self._observation(now)
            return Presence.WAITING
        if is_open or caller.seen.at > caller.waits_until:
            earlier = (each for each in reversed(self._history) if each.at <= caller.waits_until)
            caller.seen = next(earlier, Observation(-math.inf, {}))
        return Presence.PROBABLY_WAITING if is_open else Presence.MAYBE_GONE

    def _examine(self, caller: Caller, now: float) -> bool:
        """Advance `caller.waits_until` by the age and state of its connection. Returns whether that counts as open."""
        socket = caller.read_socket() if caller.read_socket else None
        if socket is not None and not caller.is_age_read:
            sent_at = min(now - socket.age_s, caller.arrived_at)
            caller.sent_at = sent_at if caller.waits_until == -math.inf else max(sent_at, caller.sent_at)
        caller.is_age_read = True
        caller.waits_until = max(caller.waits_until, caller.sent_at + HALF_CLOSED_S)
        if caller.has_stalled or self._was_frozen(caller) or not (caller.is_connected and caller.is_connected()):
            return False
        if socket is None:
            caller.waits_until = max(caller.waits_until, self._read_until + HALF_CLOSED_S)
        elif socket.is_open:
            caller.waits_until = max(caller.waits_until, now)
        return socket is None or socket.is_open

    def _was_frozen(self, caller: Caller) -> bool:
        """Whether an observed caller has waited through a freeze. A proxy may keep its connection open all the same."""
        return caller.sent_at + HALF_CLOSED_S < self._thawed_at

    async def watch[T](self, caller: Caller, work: Awaitable[T]) -> T:
        """Await something that needs other nodes. A network that cuts the node off meanwhile may hide a close.

        A wait that is long only because the cluster is busy does not count."""
        started_at = self._loop.time()
        try:
            return await work
        finally:
            silent_from, silent_until = self._silence
            if silent_until - started_at > STALL_S and silent_until - silent_from > STALL_S:
                caller.has_stalled = True
