"""Proposes the changes that requests ask for, so that a request that has failed cannot undo a later one.

A caller who gives up may repeat the request on another node, and then change the same thing again. So a command carries
an index that this node had applied while its caller was still waiting, and apply hands it back if its subject has
changed since (wukong.channel.guards). It is proposed again, with a newer index, only if the caller still waits. See
docs/design/state.md, "Guards".
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final
from zlib import crc32

from wukong.channel.commands import Command, Guarded, encode_command
from wukong.channel.formats import GUARDS_FORMAT
from wukong.channel.guards.subjects import Subject
from wukong.channel.replies import DEFERRED, OVERTAKEN, Reply
from wukong.channel.rule_table import subjects_of
from wukong.channel.state import State
from wukong.errors import Unavailable

STALL_S: Final = 1.0
"""A caller may have given up unnoticed if the node was frozen, or waited without any news of the log, for this long."""
HALF_CLOSED_S: Final = 0.5
"""A caller who closes the connection sooner may have closed only its sending half, and still wait."""
# After a freeze, new requests may come from the backlog of a socket for this long: the first if their age is known.
_BACKLOG_S: Final = 10.0
_BACKLOG_OF_UNKNOWN_AGE_S: Final = 1.0
_DEFERRED_PAUSE_S: Final = 0.002
_ATTEMPTS_LIMIT_COUNT: Final = 1_000

Submit = Callable[[int, Command], Awaitable[Reply | None]]


@dataclass(slots=True, eq=False)
class Caller:
    """The sender of a request, and what this node knows about whether they still wait for the response."""

    number: int
    arrived_at: float
    is_connected: Callable[[], bool] | None
    """None once the request is answered."""
    seen: dict[int, tuple[int, int]]
    """Slot -> index and term that this node had applied when the caller was last known to wait."""
    waited_through_freeze: bool = False
    has_stalled: bool = False

    def finish(self) -> None:
        """Record that the request is answered, and free it: timers that it has started keep its caller."""
        self.is_connected = None

    def is_waiting(self, now: float) -> bool:
        if self.has_stalled or self.is_connected is None:
            return False
        return now - self.arrived_at < HALF_CLOSED_S or self.is_connected()


@dataclass(slots=True, eq=False)
class _Change:
    """A command that may still be proposed again."""

    digest: int
    subjects: list[Subject]
    is_over: asyncio.Event = field(default_factory=asyncio.Event)

    def conflicts_with(self, other: "_Change") -> bool:
        return any(
            own.effect(self.digest) != its.effect(other.digest) and own.overlaps(its.scope, its.items)
            for own in self.subjects
            for its in other.subjects
        )


_caller: Final[ContextVar[Caller | None]] = ContextVar("caller", default=None)


class Guard:
    """Keeps track of this node's callers and of its own freezes, and proposes changes as `Guarded` commands.

    states, applied: the node's state of each slot, and the index and term that it has applied there."""

    def __init__(self, states: list[State], applied: Mapping[int, tuple[int, int]]) -> None:
        self._states = states
        self._applied = applied
        self._requests = 0
        self._changes: dict[int, dict[_Change, None]] = {}  # scope of a subject -> its changes, oldest first
        self._sampled_at = math.inf
        self._thawed_at = -math.inf
        self._polled = dict(applied)
        self._progressed_at = -math.inf
        self._silence = -math.inf, -math.inf  # start and end of the last long time in which nothing was applied

    def poll(self) -> None:
        """Notice freezes, and times without news of the log. Call it several times a second."""
        now = self._sample_time()
        if self._polled != self._applied:
            self._polled, self._progressed_at = dict(self._applied), now
        elif now - self._progressed_at > STALL_S:
            self._silence = self._progressed_at, now

    def _sample_time(self) -> float:
        """Return the event loop's time, and notice a freeze by the gap since the last call."""
        now = asyncio.get_running_loop().time()
        if now - self._sampled_at > STALL_S:
            self._thawed_at = now
        self._sampled_at = now
        return now

    def begin_request(self, is_connected: Callable[[], bool], read_age_s: Callable[[], float | None]) -> Caller:
        """Register the caller of the current task's changes. Call its `finish` when the request ends.

        read_age_s: returns how long the request has been waiting in its socket, or None if that is unknown."""
        caller = self._new_caller(is_connected)
        if (awake_s := caller.arrived_at - self._thawed_at) < _BACKLOG_S:
            age_s = read_age_s()
            is_old = awake_s < _BACKLOG_OF_UNKNOWN_AGE_S if age_s is None else age_s > HALF_CLOSED_S
            caller.waited_through_freeze = is_old
        _caller.set(caller)
        return caller

    def _new_caller(self, is_connected: Callable[[], bool]) -> Caller:
        self._requests += 1
        return Caller(self._requests, self._sample_time(), is_connected, dict(self._applied))

    def _current_caller(self) -> Caller:
        """The caller of the current request. Background work is its own caller, even if a request has started it."""
        caller = _caller.get()
        return self._new_caller(lambda: True) if caller is None or caller.is_connected is None else caller

    def is_caller_waiting(self) -> bool:
        """Whether the caller of the current request surely still waits for the response."""
        return self._current_caller().is_waiting(self._sample_time())

    @contextmanager
    def waiting_for_cluster(self, caller: Caller | None = None) -> Iterator[None]:
        """Watch a wait of the current request: a network that cuts the node off may hide that the caller has left.

        A wait that is long only because the cluster is busy does not count."""
        caller, started_at = caller or _caller.get(), asyncio.get_running_loop().time()
        try:
            yield
        finally:
            silent_from, silent_until = self._silence
            if caller is not None and silent_until - max(silent_from, started_at) > STALL_S:
                caller.has_stalled = True

    async def execute(self, slot: int, command: Command, submit: Submit) -> Reply | None:
        """Propose a command with `submit` until it is applied, and return its reply; None if its outcome is unknown.

        Raises Unavailable if it must not be applied any more. The caller sets the time limit."""
        subjects = subjects_of(self._states[slot], command)
        if not subjects:
            with self.waiting_for_cluster():
                return await submit(slot, command)
        caller = self._current_caller()
        if self._states[slot].settings.format < GUARDS_FORMAT:
            self._refuse_after_freeze(caller)
            return await submit(slot, command)
        change = _Change(crc32(encode_command(command)), [subject for subject in subjects if subject.is_changed])
        scopes = {subject.scope for subject in change.subjects}
        earlier = [other for scope in scopes for other in self._changes.get(scope, ()) if change.conflicts_with(other)]
        for scope in scopes:
            self._changes.setdefault(scope, {})[change] = None
        try:
            # If an earlier command were handed back while this one is in flight, the two would change places.
            for other in earlier:
                with self.waiting_for_cluster(caller):
                    await other.is_over.wait()
            return await self._attempt(slot, command, change.digest, caller, submit)
        finally:
            change.is_over.set()
            for scope in scopes:
                del self._changes[scope][change]
                if not self._changes[scope]:
                    del self._changes[scope]

    async def _attempt(self, slot: int, command: Command, digest: int, caller: Caller, submit: Submit) -> Reply | None:
        overtaken_count, reason = 0, 0
        for _ in range(_ATTEMPTS_LIMIT_COUNT):
            self._refuse_after_freeze(caller)
            if caller.is_waiting(self._sample_time()):
                caller.seen[slot] = self._applied.get(slot, (0, 0))
            elif reason == OVERTAKEN:
                break
            seen_index = caller.seen.get(slot, (0, 0))[0]
            # Without a claim, a busy leader's own requests would always get ahead of another node's.
            guarded = Guarded(command, seen_index, caller.number, digest, claims=overtaken_count > 0)
            with self.waiting_for_cluster(caller):
                reply = await submit(slot, guarded)
            if reply is None or (reason := reply.reason) not in (OVERTAKEN, DEFERRED):
                return reply
            if reason == OVERTAKEN:
                overtaken_count += 1
            else:
                await asyncio.sleep(_DEFERRED_PAUSE_S)
        raise Unavailable(
            "another request has changed the same thing while this one waited; repeat it if it still applies"
        )

    def _refuse_after_freeze(self, caller: Caller) -> None:
        self._sample_time()
        if caller.waited_through_freeze or caller.arrived_at < self._thawed_at:
            raise Unavailable("this node was paused while the request waited; repeat it if it still applies")
