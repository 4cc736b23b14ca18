"""Drops the oldest webhook events and dead letters, if the operator has limited their size.

The limits apply to all slots together, but a command of the log sees one slot only. So the leader of each slot compares
all slots, and drops events if its own has the oldest ones.
"""

import asyncio
import logging
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from wukong.channel.commands import AdvanceWebhooks, CountDroppedEvents, ReleaseDeadLetters
from wukong.channel.integrations import dead_letters, webhooks
from wukong.channel.integrations.webhooks import EVENT_NAMES
from wukong.errors import WukongError
from wukong.node.node import Node
from wukong.util.log_throttle import LogThrottle
from wukong.webhook.delivery import DeliveryTotals

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 1.0
# Over the limit, this part of it is freed at once, so that not every new event drops another one.
DROP_SHARE = 0.05
# In one command.
DROP_RECORDS = 200
DROP_DEAD_LETTERS = 10


@dataclass(eq=False)
class BacklogLimit:
    """Drops the oldest webhook events and dead letters of led slots while all slots together exceed the limits."""

    _node: Node
    _led_slots: AbstractSet[int]
    _totals: DeliveryTotals
    _log_throttle: LogThrottle
    has_back_end: bool
    backlog_bytes: int | None
    dead_letters_bytes: int | None

    async def run(self) -> None:
        """Check the webhook backlog and the dead letters once a second, and drop the excess, until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            try:
                await self._drop_disabled()
                if self.backlog_bytes is not None:
                    await self._drop_backlog(self.backlog_bytes)
                if self.dead_letters_bytes is not None:
                    await self._drop_dead_letters(self.dead_letters_bytes)
            except WukongError:
                pass  # a slot without a leader; the next round tries again
            except Exception:
                log.exception("dropping webhook events failed; trying again")

    async def _drop_disabled(self) -> None:
        """Drop the events that still wait after the webhook was removed from the configuration."""
        for slot in sorted(self._led_slots):
            state, count = self._node.states[slot], 0
            while (
                not self.has_back_end
                and state.slot_row.webhooks.records
                and not any(webhooks.is_enabled(state.settings, kind) for kind in EVENT_NAMES)
            ):
                count += await self._drop(slot, DROP_RECORDS)
            if count:
                log.info("slot %d: dropped %d webhook events, because no back end is configured any more", slot, count)

    async def _drop_backlog(self, limit_bytes: int) -> None:
        if self._backlog_bytes() <= limit_bytes:
            return
        while (surplus_bytes := self._backlog_bytes() - limit_bytes * (1 - DROP_SHARE)) > 0:
            backlogs = [(webhooks.backlog(state), slot) for slot, state in enumerate(self._node.states)]
            backlog, slot = min((each for each in backlogs if each[0].records), key=lambda each: each[0].oldest_ms)
            if slot not in self._led_slots:
                return
            await self._drop(slot, int(surplus_bytes * backlog.records / backlog.bytes) + 1)
            if self._log_throttle("waiting"):
                log.error(
                    "dropping webhook events: the backlog is full (wukong.webhookBacklogBytes); %d dropped so far. "
                    "Check that the backend accepts webhooks",
                    sum(self._totals.dropped.values()),
                )

    def _backlog_bytes(self) -> int:
        return sum(state.slot_row.webhooks.size_bytes for state in self._node.states)

    async def _drop(self, slot: int, count: int) -> int:
        """Drop up to `count` of a slot's oldest events, at most DROP_RECORDS. Returns how many were dropped."""
        state = self._node.states[slot]
        heads = {kind: webhooks.pending_ids(state, kind, limit=DROP_RECORDS) for kind in EVENT_NAMES}
        ids = sorted({event_id for head in heads.values() for event_id in head})
        upto, dropped = ids[min(count, len(ids), DROP_RECORDS) - 1], 0
        for kind, head in heads.items():
            if dropped_of_kind := sum(event_id <= upto for event_id in head):
                await self._node.execute(slot, AdvanceWebhooks(kind, upto, dropped=True))
                self._totals.dropped[EVENT_NAMES[kind]] += dropped_of_kind
                dropped += dropped_of_kind
        return dropped

    async def _drop_dead_letters(self, limit_bytes: int) -> None:
        states = self._node.states
        while sum(dead_letters.dead_letter_count(state).bytes for state in states) > limit_bytes:
            heads = [
                (found[0].record.at_ms, slot, kind, [each.id for each in found])
                for slot, state in enumerate(states)
                for kind in EVENT_NAMES
                if (found := dead_letters.list_dead_letters(state, kind=kind, limit=DROP_DEAD_LETTERS))
            ]
            _, slot, kind, ids = min(heads)
            if slot not in self._led_slots:
                return
            reply = await self._node.execute(slot, ReleaseDeadLetters(kind, ids, False))
            self._totals.dropped[EVENT_NAMES[kind]] += reply.count
            if states[slot].settings.format >= CountDroppedEvents.since_format:
                await self._node.execute(slot, CountDroppedEvents(reply.count))
            if self._log_throttle("refused"):
                log.error(
                    "dropping the oldest webhook events that the backend refused, because their total size exceeds "
                    "wukong.webhookRefusedBytes. List the remaining ones with `wukong webhook refused`"
                )
