"""Background work of slot leaders: replaces long member lists in slices, and finishes copies between slots."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from wukong.channel import copies
from wukong.channel.commands import Command, ContinueReplacement
from wukong.channel.schema.effects import Propagate
from wukong.channel.schema.replies import Reply
from wukong.channel.state import State
from wukong.limits import slot_share
from wukong.node.proposals.proposal_queue import OnReply

# Interval at which outboxes are checked for copies that are still pending since the last check.
SWEEP_S = 5.0
_COPIES_PER_SWEEP = 1_000
# Upper limit of a pause. A step that took longer was delayed by other work.
PAUSE_LIMIT_S = 0.01


class DutyCycleLimiter:
    """Slows a long job made of many log commands, so that it takes at most half the time while others wait.

    After a step it pauses as long as the step took, if other commands were applied meanwhile.

    applied_commands: total number of commands applied so far.
    """

    def __init__(self, applied_commands: Callable[[], int]) -> None:
        self._applied_commands = applied_commands
        self._now = asyncio.get_running_loop().time
        self.start_step()

    def start_step(self) -> None:
        """Start timing a step of the long job. Call it just before the step's command is proposed."""
        self._started_at, self._applied_before = self._now(), self._applied_commands()

    def pause_s(self) -> float:
        """Seconds to pause after a step: as long as it took, up to 10 ms, or 0 if no other commands were applied."""
        others_were_applied = self._applied_commands() - self._applied_before > 1
        return min(self._now() - self._started_at, PAUSE_LIMIT_S) if others_were_applied else 0.0


class LeaderTasks:
    """Finishes multi-step work in the slots that this node leads: long member lists, and copies to other slots.

    states, leaders: by slot, updated by the node. propose: never raises; its callback gets None if the outcome is
    unknown. propagate: proposes the copies of an outbox record. applied_commands: total number of commands applied so
    far.
    """

    def __init__(
        self,
        node_id: int,
        states: Sequence[State],
        leaders: Sequence[int | None],
        propose: Callable[[int, Command, OnReply], None],
        propagate: Callable[[int, Propagate], None],
        applied_commands: Callable[[], int],
    ) -> None:
        self._node_id = node_id
        self._states = states
        self._leaders = leaders
        self._propose = propose
        self._propagate = propagate
        self._applied_commands = applied_commands
        self._previously_pending: dict[int, set[int]] = {}
        self._checked_outboxes_at = 0.0
        self._replacing_slot: int | None = None  # slot with a slice in progress, or the last one
        self._replaced_keys: dict[int, bytes] = {}  # by slot, the list that has had the last slice
        self._limiter: DutyCycleLimiter | None = None  # measures the slice in progress
        self._timer: asyncio.TimerHandle | None = None

    def leader_changed(self, slot: int) -> None:
        """Drop the background work in progress for a slot, when its leader may have changed."""
        self._previously_pending.pop(slot, None)
        if slot == self._replacing_slot:
            self.stop()

    def stop(self) -> None:
        """Cancel the member list replacement in progress, when the node stops or loses the slot. `poll` resumes it."""
        self._replacing_slot = self._limiter = None
        if self._timer is not None:
            self._timer.cancel()

    def poll(self, now: float) -> None:
        """Resume list replacements and pending copies that have stalled. Called several times per second."""
        self.replace_next_slice()
        if now - self._checked_outboxes_at >= SWEEP_S:
            self._checked_outboxes_at = now
            self.finish_copies()

    def finish_copies(self, *, at_once: bool = False) -> None:
        """As leader, copy changes that are stuck in a slot's outbox to other slots, at start and every few seconds.

        Stuck ones were already there at the previous call. at_once: propagate all of them."""
        limit = _COPIES_PER_SWEEP * slot_share(len(self._states))
        previously_pending, self._previously_pending = self._previously_pending, {}
        for slot, state in enumerate(self._states):
            if self._leaders[slot] == self._node_id:
                pending = copies.pending_copies(state, limit=None if at_once else limit)
                self._previously_pending[slot] = {effect.outbox_id for effect in pending}
                for effect in pending:
                    if at_once or effect.outbox_id in previously_pending.get(slot, ()):
                        self._propagate(slot, effect)

    def replace_next_slice(self, first: int = 0) -> None:
        """Propose the next part of a long member list replacement, searching the led slots from slot `first` on.

        Does nothing while another slice is in progress."""
        if self._replacing_slot is not None:
            return
        for slot in (*range(first, len(self._states)), *range(first)):
            if (rows := self._states[slot].replacements) and self._leaders[slot] == self._node_id:
                self._replacing_slot = slot
                self._limiter = DutyCycleLimiter(self._applied_commands)
                # The lists take turns, so that a very long one delays no other.
                last = self._replaced_keys.get(slot, b"")
                key = self._replaced_keys[slot] = min((each for each in rows if each > last), default=min(rows))
                self._propose(slot, ContinueReplacement(key), partial(self._handle_reply, slot, self._limiter))
                return

    def _handle_reply(self, slot: int, limiter: DutyCycleLimiter, reply: Reply | None) -> None:
        if limiter is not self._limiter:
            return  # outdated, another slot has started meanwhile
        if reply is None:
            self.stop()
        elif pause_s := limiter.pause_s():
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._continue, slot)
        else:
            self._continue(slot)

    def _continue(self, slot: int) -> None:
        self._replacing_slot = None
        self.replace_next_slice((slot + 1) % len(self._states))
