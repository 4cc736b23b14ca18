"""Proposes the log commands of the cluster control loop: one per key at a time, and at a limited rate."""

import logging
from collections.abc import Hashable

from wukong.channel.commands import Command
from wukong.channel.permissions import SUCCESS
from wukong.channel.schema.replies import Reply
from wukong.errors import WukongError
from wukong.node.node import Node
from wukong.util.clock import Clock

log = logging.getLogger(__name__)

KEY_LIMIT_COUNT = 100_000
"""Keys whose last proposal is remembered. Above the limit the oldest are forgotten, so a command may be repeated
early."""


class Proposer:
    """Proposes commands of the control loop to the log, without duplicates and without waiting for the outcome.

    The next reconciler step sees the outcome in the state."""

    def __init__(self, replica: Node, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._in_flight: set[Hashable] = set()
        self._proposed_at: dict[Hashable, float] = {}

    def propose(self, key: Hashable, slot: int, command: Command, *, pause_s: float) -> bool:
        """Propose a command, unless one with the same key is in flight or was proposed less than pause_s ago.

        Returns False if it was not proposed; call again in the next step."""
        now = self._clock.monotonic()
        last = self._proposed_at.get(key)
        if not self._replica.is_live or key in self._in_flight or (last is not None and now - last < pause_s):
            return False

        def on_reply(reply: Reply | None) -> None:
            self._in_flight.discard(key)
            if reply is not None and reply.reason != SUCCESS:
                log.error(
                    "slot %d rejected the command %s with reason code %d", slot, type(command).__name__, reply.reason
                )

        self._proposed_at.pop(key, None)
        self._proposed_at[key] = now
        if len(self._proposed_at) > KEY_LIMIT_COUNT:
            del self._proposed_at[next(iter(self._proposed_at))]
        self._in_flight.add(key)
        try:
            self._replica.propose(slot, command, on_reply)
        except WukongError as error:
            self._in_flight.discard(key)
            log.warning(
                "the internal command %s for slot %d could not be submitted, and will be retried if it is still "
                "needed: %s",
                type(command).__name__,
                slot,
                error,
            )
            return False
        return True
