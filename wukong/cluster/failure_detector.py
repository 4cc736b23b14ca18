"""Failure detector: the leader of a slot ends the sessions of a node that has stopped responding.

Until then the users of the dead node appear online. Nothing else depends on it: the recipients of a message follow from
the log. A node that was only cut off starts a new incarnation when it reads in the log that its old one has ended. See
docs/design/cluster.md.
"""

import logging

import msgspec

from wukong.channel.commands import EndIncarnation
from wukong.cluster.reconciler import Context, Reconciler
from wukong.limits import DEFAULT_NODE_GONE_AFTER_MS
from wukong.node.proposals.origins import node_of

log = logging.getLogger(__name__)


MAX_STEP_GAP_S = 2.0
"""After a longer gap between two steps, silence is counted from zero: this process was frozen."""


class FailureDetectorOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Timeouts after which the failure detector treats a silent node as dead."""

    node_gone_after_ms: int = DEFAULT_NODE_GONE_AFTER_MS
    """A node counts as dead after this long without a message to this leader."""
    majority_timeout_s: float = 1.0
    """A leader without contact to a majority for this long ends no incarnation, because it may be cut off itself."""


class FailureDetector(Reconciler):
    """Ends the client sessions of nodes that stopped responding, in the slots that this node leads."""

    def __init__(self, context: Context, options: FailureDetectorOptions) -> None:
        super().__init__(context)
        self._options = options
        self._live_since: float | None = None
        self._stepped_at = 0.0

    def step(self) -> None:
        if not self._replica.is_live:
            self._live_since = None
            return
        now = self._clock.monotonic()
        # After a freeze of this process, messages of other nodes are still unread.
        if self._live_since is None or now - self._stepped_at > MAX_STEP_GAP_S:
            self._live_since = now
        self._stepped_at = now
        timeout_s = self._options.node_gone_after_ms / 1000
        for slot in self._led_slots.slots():
            watched_s = min(self._led_slots.age_s(slot), now - self._live_since)
            if watched_s < timeout_s or self._groups.silence_s(slot) > self._options.majority_timeout_s:
                continue
            for number, origin in list(self._replica.states[slot].origins.items()):
                # A node that responds ends the sessions of its failed workers itself.
                node = node_of(number)
                if node == self._peers.node_id or origin.ended or self._peers.silent_s(node) < timeout_s:
                    continue
                command = EndIncarnation(number, origin.incarnation)
                # The pause also gives a rest to a node that only this one cannot reach.
                if self._proposer.propose(("gone", slot, number), slot, command, pause_s=timeout_s) and number == node:
                    log.warning("slot %d: node %d does not respond; ending its sessions", slot, node)
