"""The time before which the log is complete in all slots, which lets a client ask for the changes after a time.

A command gets its time from the node that proposes it, and may be committed long after a later one in another slot. So
each node reports its watermark: all its commands with an earlier time are committed. A late or lost report only makes
the result older, and the clocks need not agree.

Workers report to their core, whose report covers them. They get the result from the core.
"""

from collections.abc import Sequence
from typing import Final

from wukong.channel.state import State
from wukong.node.origins import node_of

# For commands that no watermark covers: those of nodes before version 0.6, and the first ones of a node that rejoins.
UNREPORTED_MARGIN_MS: Final = 1_000


class Watermarks:
    """The last watermarks of the other nodes and of this node's workers. states: the node's own list, by slot."""

    def __init__(self, node_id: int, states: Sequence[State]) -> None:
        self._node_id, self._states = node_id, states
        self._reported_ms: dict[int, int] = {}
        self.from_core_ms: int | None = None
        """In a worker: the last result that its core has sent."""

    def record(self, origin: int, watermark_ms: int) -> None:
        """Store the report of another node or of a worker. 0 means that it does not know its watermark yet."""
        if watermark_ms:
            self._reported_ms[origin] = watermark_ms

    def of_node(self, own_ms: int, now_ms: int) -> int:
        """This node's report: the watermark of its core, which is own_ms, and of its workers. 0 if own_ms is."""
        for origin in self._states[0].origins:
            if origin != self._node_id and node_of(origin) == self._node_id:
                own_ms = self._lower_to(own_ms, origin, self._reported_ms.get(origin, 0), now_ms)
        return own_ms

    def complete_before_ms(self, own_ms: int, now_ms: int) -> int:
        """A time such that a barrier that starts now covers every earlier command. own_ms: this process's watermark."""
        if self.from_core_ms is not None:
            return self.from_core_ms
        result_ms = self.of_node(own_ms or self._earliest_next_ms(self._node_id, now_ms), now_ms)
        for origin, row in self._states[0].origins.items():
            if node_of(origin) == self._node_id:
                continue
            if not row.ended:
                result_ms = min(result_ms, now_ms - UNREPORTED_MARGIN_MS)
            result_ms = self._lower_to(result_ms, origin, self._reported_ms.get(node_of(origin), 0), now_ms)
        return result_ms

    def _lower_to(self, result_ms: int, origin: int, reported_ms: int, now_ms: int) -> int:
        """Lower a time to the earliest one that an origin's commands can still get."""
        if reported_ms >= result_ms:
            return result_ms
        return min(result_ms, max(reported_ms, self._earliest_next_ms(origin, now_ms)))

    def _earliest_next_ms(self, node: int, now_ms: int) -> int:
        """The earliest time that a node's commands can still get, by the applied state alone.

        A slot's time does not go back, and a slot that has ended the node's incarnation refuses its commands."""
        open_states = (state for state in self._states if node in state.origins and not state.origins[node].ended)
        return min((state.slot_row.time_ms for state in open_states), default=now_ms)
