"""The time before which the log is complete in all slots, which lets a client ask for the changes after a time.

A command gets its time from the node that proposes it, and may be committed long after a later one in another slot. So
each node reports its watermark: all its commands with an earlier time are committed. A late or lost report only makes
the result older, and the clocks need not agree.
"""

from collections.abc import Sequence
from typing import Final

from wukong.channel.state import State

# For commands that no watermark covers: those of nodes before version 0.6, and the first ones of a node that rejoins.
UNREPORTED_MARGIN_MS: Final = 1_000


class Watermarks:
    """The last watermarks of the other nodes. states: the node's own list, by slot."""

    def __init__(self, node_id: int, states: Sequence[State]) -> None:
        self._node_id, self._states = node_id, states
        self._reported_ms: dict[int, int] = {}

    def record(self, node: int, watermark_ms: int) -> None:
        """Store another node's report. 0 means that it does not know its watermark yet."""
        if watermark_ms:
            self._reported_ms[node] = watermark_ms

    def complete_before_ms(self, own_ms: int, now_ms: int) -> int:
        """A time such that a barrier that starts now covers every earlier command. own_ms: this node's watermark."""
        result_ms = own_ms or self._earliest_next_ms(self._node_id, now_ms)
        for node, origin in self._states[0].origins.items():
            if node == self._node_id:
                continue
            if not origin.ended:
                result_ms = min(result_ms, now_ms - UNREPORTED_MARGIN_MS)
            if (reported_ms := self._reported_ms.get(node, 0)) < result_ms:
                result_ms = min(result_ms, max(reported_ms, self._earliest_next_ms(node, now_ms)))
        return result_ms

    def _earliest_next_ms(self, node: int, now_ms: int) -> int:
        """The earliest time that a node's commands can still get, by the applied state alone.

        A slot's time does not go back, and a slot that has ended the node's incarnation refuses its commands."""
        open_states = (state for state in self._states if node in state.origins and not state.origins[node].ended)
        return min((state.slot_row.time_ms for state in open_states), default=now_ms)
