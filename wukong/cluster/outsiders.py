"""Keeps track of the processes whose connections this node closes, for admission and for the status.

Such a process has a member's id but another disk, was removed, or belongs to another cluster. It connects again at
least every second, so its last attempt shows whether it still runs. See docs/design/cluster.md.
"""

import math
from dataclasses import dataclass
from typing import NamedTuple

from wukong.cluster.bootstrap import MAX_OUTSIDERS, NodeInfo
from wukong.cluster.refusals import Refusal
from wukong.util.clock import Clock

_RUNNING_S = 5.0
"""A process counts as running for this long after its last attempt to connect."""
_OVERLAP_S = 2.0
"""A process is a duplicate if the member with its id is heard this long after it. Less could be a late message."""


class Applicant(NamedTuple):
    """A running process with what this node has observed about it: the input of `decide_admission`."""

    info: NodeInfo
    answers: bool
    """Whether it answers when this node dials its id."""
    finding: Refusal | None = None
    """DUPLICATE, COPY or a foreign cluster, if the links have shown that."""


@dataclass
class _Outsider:
    info: NodeInfo
    running_since: float
    seen_at: float
    answered_at: float = -math.inf
    finding: Refusal | None = None


class Outsiders:
    """The processes that this node has rejected most recently, at most MAX_OUTSIDERS."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._outsiders: dict[tuple[int, int], _Outsider] = {}  # by node and disk, the last seen one at the end

    def record(
        self, info: NodeInfo, *, is_answer: bool, finding: Refusal | None = None, member_heard_at: float = -math.inf
    ) -> None:
        """Record a rejected node info. member_heard_at: the last message of the member that has its id."""
        now, key = self._clock.monotonic(), (info.node, info.disk)
        outsider = self._outsiders.pop(key, None)
        if outsider is None or outsider.info.boot != info.boot or now - outsider.seen_at > _RUNNING_S:
            outsider = _Outsider(info, now, now, finding=outsider.finding if outsider else None)
        outsider.info, outsider.seen_at = info, now
        if is_answer:
            outsider.answered_at = now
        if member_heard_at - outsider.running_since > _OVERLAP_S:
            outsider.finding = Refusal.DUPLICATE
        outsider.finding = finding or outsider.finding
        self._outsiders[key] = outsider
        if len(self._outsiders) > MAX_OUTSIDERS:
            del self._outsiders[next(iter(self._outsiders))]

    def forget(self, info: NodeInfo) -> None:
        """Forget a process that has become a member."""
        self._outsiders.pop((info.node, info.disk), None)

    def clear_finding(self, info: NodeInfo) -> None:
        """Forget what the links have shown about a process so far, because the log has recorded it."""
        if (outsider := self._outsiders.get((info.node, info.disk))) is not None:
            outsider.running_since, outsider.finding = self._clock.monotonic(), None

    def finding(self, info: NodeInfo) -> Refusal | None:
        """Return what the links have shown about a process, also if that was long ago."""
        outsider = self._outsiders.get((info.node, info.disk))
        return None if outsider is None else outsider.finding

    def running(self) -> list[Applicant]:
        now = self._clock.monotonic()
        return [
            Applicant(each.info, now - each.answered_at <= _RUNNING_S, each.finding)
            for each in self._outsiders.values()
            if now - each.seen_at <= _RUNNING_S
        ]
