"""The time before which the log is complete in all slots, which lets a client ask for the changes after a time.

A command gets its time from the node that proposes it, and may be committed long after a later one in another slot. So
each node reports its watermark: all its commands with an earlier time are committed. A late or lost report only makes
the result older, and the clocks need not agree.

A core gives the commands of its workers their time as it passes them on, so its watermark covers them without a
report. Workers get the result from the core, with the answer to a barrier.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from wukong.channel.commands import decode_raw_pack
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.node.proposals.origins import node_of

# For commands that no watermark covers: the first ones of a node that rejoins.
UNREPORTED_MARGIN_MS: Final = 1_000


class _PassedPack(NamedTuple):
    """A worker's pack that its core has passed on. last: the number of its last command."""

    incarnation: int
    last: int
    time_ms: int


class Watermarks:
    """The watermarks of the other nodes and of this node's workers. states: the node's own list, by slot."""

    def __init__(self, node_id: int, states: Sequence[State]) -> None:
        self._node_id, self._states = node_id, states
        self._reported_ms: dict[int, int] = {}
        self._passed: dict[tuple[int, int], deque[_PassedPack]] = {}  # by slot and origin, oldest first
        self.from_core_ms = 0
        """In a worker: every command with an earlier time is applied here."""

    def record(self, node: int, watermark_ms: int) -> None:
        """Store the report of another node. 0 means that it does not know its watermark yet."""
        if watermark_ms:
            self._reported_ms[node] = watermark_ms

    def stamp(self, slot: int, data: bytes, now_ms: int) -> bytes:
        """Give a worker's pack the core's time, which holds this node's watermark until the pack is applied."""
        pack = decode_raw_pack(data)
        pack.now_ms = now_ms
        passed = _PassedPack(pack.incarnation, pack.first + len(pack.commands) - 1, now_ms)
        packs = self._passed.setdefault((slot, pack.node), deque())
        self._drop_finished(slot, pack.node, packs)
        # A repeated pack keeps the time of its first copy, which may still be committed.
        if not packs or packs[-1][:2] < passed[:2]:
            packs.append(passed)
        return encode(pack)

    def of_workers_ms(self, now_ms: int) -> int:
        """The earliest time that a command of this node's workers can still get, if it is not applied yet."""
        for (slot, origin), packs in list(self._passed.items()):
            self._drop_finished(slot, origin, packs)
            if not packs:
                del self._passed[slot, origin]
        return min((packs[0].time_ms for packs in self._passed.values()), default=now_ms)

    def _drop_finished(self, slot: int, origin: int, packs: deque[_PassedPack]) -> None:
        """Forget packs that are applied or will be refused, and those that begin an incarnation, which may be lost."""
        row = self._states[slot].origins.get(origin)
        while packs and (
            row is None or row.ended or row.incarnation != packs[0].incarnation or row.last >= packs[0].last
        ):
            packs.popleft()

    def complete_before_ms(self, own_ms: int, now_ms: int) -> int:
        """A time such that a barrier that starts now covers every earlier command. own_ms: this node's watermark."""
        result_ms = own_ms or min(self._earliest_next_ms(self._node_id, now_ms), self.of_workers_ms(now_ms))
        for origin, row in self._states[0].origins.items():
            if node_of(origin) == self._node_id:
                continue
            if not row.ended:
                result_ms = min(result_ms, now_ms - UNREPORTED_MARGIN_MS)
            reported_ms = self._reported_ms.get(node_of(origin), 0)
            if reported_ms < result_ms:
                result_ms = min(result_ms, max(reported_ms, self._earliest_next_ms(origin, now_ms)))
        return result_ms

    def _earliest_next_ms(self, node: int, now_ms: int) -> int:
        """The earliest time that a node's commands can still get, by the applied state alone.

        A slot's time does not go back, and a slot that has ended the node's incarnation refuses its commands."""
        open_states = (state for state in self._states if node in state.origins and not state.origins[node].ended)
        return min((state.slot_row.time_ms for state in open_states), default=now_ms)
