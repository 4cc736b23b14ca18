"""Delivery checker: derives the required recipients of each message from timestamps, and compares deliveries.

A membership change lasts from the request to its response, and a message from the SEND to its SENDACK. The server
applies each at one point inside its interval, so intervals that do not overlap are ordered. Each user therefore must
get a message, must not get it, or, where intervals overlap, may get it. A user who got one message must get all later
ones until a removal can lie between them, and the reverse holds for a user who did not get it.
"""

import math
import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from enum import Enum

now: Callable[[], float] = time.monotonic


class Verdict(Enum):
    MUST = "must get"
    MUST_NOT = "must not get"
    EITHER = "may get"


Joins = Callable[[str], bool | None]
"""Whether a uid is a member after a change. None if the change does not affect the uid."""


def added(uids: Iterable[str]) -> Joins:
    listed = frozenset(uids)
    return lambda uid: True if uid in listed else None


def removed(uids: Iterable[str]) -> Joins:
    listed = frozenset(uids)
    return lambda uid: False if uid in listed else None


@dataclass
class Change:
    """A membership change. ok: the time of the successful response, or inf if the outcome is unknown."""

    joins: Joins
    began: float
    ok: float = math.inf


@dataclass
class Sent:
    """A message that was acknowledged as stored. sent: before the SEND was written; acked: after its SENDACK came."""

    seq: int
    payload: bytes
    sender: str
    sent: float
    acked: float


@dataclass
class History:
    """The changes and messages of a channel. Its command channel shares the changes and has its own messages."""

    changes: list[Change] = field(default_factory=list)
    messages: list[Sent] = field(default_factory=list)

    # -- recording

    @contextmanager
    def _change(self, joins: Joins) -> Iterator[None]:
        """Record the interval of a request. If the request raises, the outcome is unknown."""
        change = Change(joins, now())
        self.changes.append(change)
        yield
        change.ok = now()

    def adding(self, uids: Iterable[str]) -> AbstractContextManager[None]:
        return self._change(added(uids))

    def removing(self, uids: Iterable[str]) -> AbstractContextManager[None]:
        return self._change(removed(uids))

    def resetting(self, uids: Iterable[str]) -> AbstractContextManager[None]:
        return self._change(frozenset(uids).__contains__)

    def sent(self, seq: int, payload: bytes, sender: str, sent: float, acked: float) -> None:
        self.messages.append(Sent(seq, payload, sender, sent, acked))

    # -- checking

    def changes_of(self, uid: str) -> list[tuple[bool, Change]]:
        """Return the changes that affect the user, as (is a member afterwards, change)."""
        return [(joins, change) for change in self.changes if (joins := change.joins(uid)) is not None]

    def members(self) -> Callable[[str], bool | None]:
        """Whether a uid is a member in the end; None when two last changes overlapped."""

        def is_member(uid: str) -> bool | None:
            possible = _possible(self.changes_of(uid), now(), math.inf)
            return possible.pop() if len(possible) == 1 else None

        return is_member

    def judge(self, uid: str, got: Mapping[int, bytes] | Iterable[int], *, skip: Iterable[int] = ()) -> list[str]:
        """Return the delivery faults of a user who was always reachable. got: seqs, optionally with payloads. skip:
        seqs to ignore, such as those that the user's own connection sent."""
        payloads = got if isinstance(got, Mapping) else {}
        got, skip = set(got), set(skip)
        concerning = self.changes_of(uid)
        verdict_on = _verdicts(concerning)
        faults: list[str] = []
        before: Sent | None = None
        known = {message.seq for message in self.messages}
        faults += [f"{uid} got seq {seq}, which nobody sent" for seq in sorted(got - known)]
        for message in sorted(self.messages, key=lambda message: message.seq):
            if message.seq in skip:
                continue
            delivered = message.seq in got
            verdict = verdict_on(message)
            if verdict is Verdict.MUST and not delivered:
                faults.append(f"{uid} MISSED seq {message.seq}: {_describe_timing(concerning, message)}")
            if verdict is Verdict.MUST_NOT and delivered:
                faults.append(f"{uid} got seq {message.seq} as a stranger: {_describe_timing(concerning, message)}")
            if delivered and payloads and payloads[message.seq] != message.payload:
                faults.append(f"{uid} got another payload under seq {message.seq}")
            if (
                before is not None
                and (before.seq in got) is not delivered
                and not _may_turn(concerning, before, message, into=delivered)
            ):
                which = "got" if delivered else "missed"
                faults.append(f"{uid} {which} seq {message.seq}, but not seq {before.seq}, and nothing lies between")
            before = message
        return faults


def _verdict(concerning: list[tuple[bool, Change]], message: Sent) -> Verdict:
    possible = _possible(concerning, message.sent, message.acked)
    if len(possible) == 2:
        return Verdict.EITHER
    return Verdict.MUST if possible.pop() else Verdict.MUST_NOT


def _verdicts(concerning: list[tuple[bool, Change]]) -> Callable[[Sent], Verdict]:
    """Cache verdicts: all messages between the same starts and ends of changes share one."""
    oks = sorted(change.ok for _, change in concerning)
    begins = sorted(change.began for _, change in concerning)
    known: dict[tuple[int, int], Verdict] = {}

    def verdict(message: Sent) -> Verdict:
        stretch = bisect_left(oks, message.sent), bisect_left(begins, message.acked)
        if stretch not in known:
            known[stretch] = _verdict(concerning, message)
        return known[stretch]

    return verdict


def _possible(concerning: list[tuple[bool, Change]], began: float, ended: float) -> set[bool]:
    """Return the membership states that the user may have had between `began` and `ended`."""
    before = [(joins, change) for joins, change in concerning if change.ok < began]
    # A change that ended before the latest one began is superseded.
    last = max((change.began for _, change in before), default=-math.inf)
    possible = {joins for joins, change in before if change.ok >= last}
    possible |= {joins for joins, change in concerning if change.ok >= began and change.began < ended}
    if not before:
        possible.add(False)
    return possible


def _may_turn(concerning: list[tuple[bool, Change]], earlier: Sent, later: Sent, *, into: bool) -> bool:
    """Whether a change to `into` may lie between two messages."""
    return any(
        joins is into and change.ok > earlier.sent and change.began < later.acked for joins, change in concerning
    )


def _describe_timing(concerning: list[tuple[bool, Change]], message: Sent) -> str:
    times = ", ".join(
        f"{'joins' if joins else 'leaves'} {(change.began - message.sent) * 1000:+.1f}"
        f"..{(change.ok - message.sent) * 1000:+.1f} ms"
        for joins, change in concerning
    )
    return f"sent by {message.sender} at 0, acknowledged at {(message.acked - message.sent) * 1000:+.1f} ms; {times}"
