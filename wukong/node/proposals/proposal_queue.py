"""Queues of this node's commands to the slots, one per slot, with consecutive command numbers.

A command gets its number when it is packed, in the order of proposal, so the commands of one connection keep their
order. It stays in flight until its reply is applied on this node, and until then it can be sent again under the same
number.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice

from wukong.channel.commands import encode_pack
from wukong.channel.loads import exceeds_limit
from wukong.channel.schema.replies import Reply

PACK_COMMANDS = 256
# A queue for another node without progress for this long is sent again. The time doubles with each attempt, up to the
# limit.
RESEND_S = 1.0
RESEND_LIMIT_S = 8.0

OnReply = Callable[[Reply | None], None]


@dataclass(slots=True, eq=False)
class ProposalQueue:
    """Numbered queue of this node's commands to one slot, kept until they are applied so that they can be resent."""

    in_flight: deque[tuple[bytes, OnReply | None]] = field(default_factory=deque)
    """(encoded command, callback) of the numbers after applied_count, oldest first. The first sent_count are on their
    way."""
    loads: dict[int, int] = field(default_factory=dict)
    """Number -> load, of the commands in flight that have one (wukong.channel.loads)."""
    packed_load: int = 0
    """Load of the pack that `next_pack` returned last."""
    packed_at: deque[tuple[int, int]] = field(default_factory=deque)
    """(last number, time in ms) of the packs in flight as they were first sent, oldest first."""
    applied_count: int = 0
    sent_count: int = 0
    last_overdue: int = 0
    """Number of the last command that was in flight when a caller timed out."""
    _last_gap: int = 0  # first missing number for which the queue was sent again
    _last_applied_count: int = 0  # applied_count at the last check
    _stalled_s: float = 0.0
    _resend_after_s: float = RESEND_S

    @property
    def has_unsent(self) -> bool:
        """Whether some queued commands still have to be sent to the slot's leader."""
        return self.sent_count < len(self.in_flight)

    def next_pack(self, node: int, incarnation: int, now_ms: int, limit_bytes: int) -> bytes | None:
        """Encode the next unsent commands as a pack (batch) for the slot's log, and mark them as sent; None if none.

        A pack has at most PACK_COMMANDS commands, limit_bytes and LOAD_LIMIT, unless a single command has more, because
        it is applied in one iteration of the event loop."""
        commands: list[bytes] = []
        size = 0
        for encoded, _ in islice(self.in_flight, self.sent_count, self.sent_count + PACK_COMMANDS):
            size += len(encoded)
            if commands and size > limit_bytes:
                break
            commands.append(encoded)
        if not commands:
            return None
        first = self.applied_count + self.sent_count + 1
        self.packed_load = 0
        for offset in range(len(commands)) if self.loads else ():
            load = self.loads.get(first + offset, 0)
            if exceeds_limit(self.packed_load, load):
                del commands[offset:]
                break
            self.packed_load += load
        self.sent_count += len(commands)
        if not self.packed_at or self.packed_at[-1][0] < self.applied_count + self.sent_count:
            self.packed_at.append((self.applied_count + self.sent_count, now_ms))
        return encode_pack(node, incarnation, first, self.applied_count, now_ms, commands)

    def pop_replies(
        self, first: int, replies: list[Reply], into: list[tuple[OnReply, Reply | None]]
    ) -> tuple[int, int]:
        """Remove applied commands from the queue, and append their (callback, reply) pairs to `into`.

        first: number of the command of the first reply. The caller runs the callbacks when the whole step is visible.
        Returns the number and bytes of completed commands. Repeated replies are ignored."""
        repeated_count = self.applied_count + 1 - first
        if repeated_count:
            replies = replies[repeated_count:] if repeated_count > 0 else []
        size_bytes = 0
        for reply in replies:
            encoded, done = self.in_flight.popleft()
            size_bytes += len(encoded)
            if done is not None:
                # Reason 0: applied long ago, and the reply is no longer stored.
                into.append((done, reply if reply.reason else None))
        count = len(replies)
        for number in range(self.applied_count + 1, self.applied_count + 1 + count) if self.loads else ():
            self.loads.pop(number, None)
        self.applied_count += count
        while self.packed_at and self.packed_at[0][0] <= self.applied_count:
            self.packed_at.popleft()
        # A gap may have put commands back although they were on their way.
        self.sent_count = max(0, self.sent_count - count)
        return count, size_bytes

    def is_stuck(self, elapsed_s: float) -> bool:
        """Whether nothing was applied for so long that all commands should be sent again. Called every elapsed_s."""
        if self._last_applied_count != self.applied_count or not self.in_flight:
            self._last_applied_count, self._stalled_s, self._resend_after_s = self.applied_count, 0.0, RESEND_S
            return False
        self._stalled_s += elapsed_s
        if self._stalled_s < self._resend_after_s:
            return False
        self._stalled_s, self._resend_after_s = 0.0, min(2 * self._resend_after_s, RESEND_LIMIT_S)
        return True

    def resend_from(self, counter: int) -> bool:
        """Mark the commands from number `counter` on as unsent, after the slot has reported a gap there.

        Returns False if that has already happened, because several packs reported the same gap."""
        if counter == self._last_gap:
            return False
        self._last_gap = counter
        self.sent_count = max(0, min(self.sent_count, counter - self.applied_count - 1))
        return True

    def resend_all(self) -> None:
        """Mark all unapplied commands as unsent, after a leader change, a reconnect, a snapshot or a stall.

        Any of them may be lost then."""
        self.sent_count = self._last_gap = 0

    def abort_all(self) -> list[OnReply]:
        """Drop all commands in flight and return their callbacks, at shutdown or after the cluster expired this node.

        Their outcome is unknown. The next incarnation counts from 1 again."""
        callbacks = [done for _, done in self.in_flight if done is not None]
        self.in_flight.clear()
        self.loads.clear()
        self.packed_at.clear()
        self.sent_count = self.applied_count = self.last_overdue = self._last_gap = 0
        self._resend_after_s = RESEND_S
        return callbacks
