"""The queues of the webhook, bots and plugins: list them, or discard one. Both work on a full disk."""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Annotated

import msgspec

from wukong.api.admin.bots import Bots
from wukong.api.admin.webhooks import Webhooks
from wukong.api.data.resumable_work import RUN_LIMIT_S, TimeBudget
from wukong.api.data.slots import Slots, check_id
from wukong.api.http.request import refuse_if
from wukong.api.http.route import get, operator_post
from wukong.channel.commands import AdvanceFollower, AdvanceWebhooks, CountDroppedEvents
from wukong.channel.integrations import backlogs, bot_queue, plugins, webhooks
from wukong.channel.integrations.backlogs import BOT, DROPPED, KINDS, PLUGIN, REFUSED, WEBHOOK
from wukong.node.backlog_monitor import measure_backlogs

_QUEUE = (
    "`webhook` for waiting events, `refused` for refused events, `bot:UID`, `plugin:NAME`, or `dropped` for the count "
    "of the webhook events that were dropped"
)


class BacklogShape(msgspec.Struct, frozen=True):
    queue: Annotated[str, _QUEUE]
    entries: Annotated[int, "Number of events or messages. A message with two webhook events counts once"]
    bytes: Annotated[int, "Their size, without the stored messages that they refer to"]
    oldest_s: Annotated[int, "Age of the oldest entry in seconds; 0 for refused and dropped events"]


class BacklogsShape(msgspec.Struct, frozen=True):
    backlogs: Annotated[list[BacklogShape], "The queues that are not empty, largest first"]


class DiscardBody(msgspec.Struct, forbid_unknown_fields=True):
    queue: Annotated[str, _QUEUE]


class DiscardedShape(msgspec.Struct, frozen=True):
    entries: Annotated[int, "Number of entries that this request has discarded"]
    more: Annotated[bool, "true: time ran out; repeat the request for the rest"]


class Backlogs:
    """Each `_discard_…` method yields the number of entries that each of its commands has discarded."""

    def __init__(self, slots: Slots, refused_events: Webhooks, bots: Bots) -> None:
        self._slots = slots
        self._refused_events = refused_events
        self._bots = bots

    @get("/backlog", for_operators=True)
    async def show(self) -> BacklogsShape:
        """List what is waiting for the webhook, bots and plugins."""
        found = await measure_backlogs(await self._slots.read_all(), self._slots.now_ms)
        return BacklogsShape([BacklogShape(*msgspec.structs.astuple(each)) for each in found])

    @operator_post("/backlog/discard", example={"queue": WEBHOOK})
    async def discard(self, body: DiscardBody) -> DiscardedShape:
        """Discard a queue's entries, so that they are never delivered. Each request works for at most 3 seconds."""
        kind, colon, owner = check_id(body.queue).partition(":")
        is_valid = bool(owner) if kind in (BOT, PLUGIN) else kind in KINDS and not colon
        refuse_if(not is_valid, "queue must be webhook, refused, dropped, bot:UID or plugin:NAME; see GET /backlog")
        if kind == REFUSED:
            released = await self._refused_events.release_all(sorted(webhooks.EVENT_NAMES), repeat=False)
            return DiscardedShape(released.events, released.more)
        await self._slots.read_all()
        discarders: dict[str, Callable[[int], AsyncGenerator[int]]] = {
            WEBHOOK: self._discard_events,
            DROPPED: self._discard_dropped_count,
            BOT: lambda slot: self._discard_questions(slot, owner),
            PLUGIN: lambda slot: self._discard_plugin_records(slot, body.queue),
        }
        budget, total = TimeBudget(RUN_LIMIT_S), 0
        for slot in range(self._slots.slot_count):
            async with aclosing(discarders[kind](slot)) as steps:
                async for count in steps:
                    total += count
                    budget.record_progress()
                    if budget.is_spent:
                        return DiscardedShape(total, True)
        return DiscardedShape(total, False)

    async def _discard_events(self, slot: int) -> AsyncGenerator[int]:
        states = self._slots.local_states
        upto = states[slot].slot_row.webhooks.last
        for kind in webhooks.EVENT_NAMES:
            while (ids := webhooks.pending_ids(states[slot], kind, limit=1)) and ids[0] <= upto:
                before = states[slot].slot_row.webhooks
                gone_count = before.last - before.records
                await self._slots.execute_in_slot(slot, AdvanceWebhooks(kind, upto))
                after = states[slot].slot_row.webhooks
                yield after.last - after.records - gone_count

    async def _discard_dropped_count(self, slot: int) -> AsyncGenerator[int]:
        if count := self._slots.local_slot_state(slot).slot_row.webhooks.dropped:
            await self._slots.execute_in_slot(slot, CountDroppedEvents(-count))
            yield count

    async def _discard_questions(self, slot: int, uid: str) -> AsyncGenerator[int]:
        left_count = (bot_queue.read_queue(self._slots.local_slot_state(slot), uid) or bot_queue.Queue()).count
        while left_count > 0 and (count := await self._bots.discard_oldest_questions(slot, uid)):
            left_count -= count
            yield count

    async def _discard_plugin_records(self, slot: int, name: str) -> AsyncGenerator[int]:
        states = self._slots.local_states
        last_id = states[slot].followers.last
        followers = [each for each in states[slot].followers.positions if backlogs.plugin_queue_name(each) == name]
        while (passed_id := min((plugins.passed_upto(states[slot], f) for f in followers), default=last_id)) < last_id:
            # In steps, because a command deletes only so many records.
            upto = min(last_id, passed_id + plugins.ROWS_PER_COMMAND)
            for follower in followers:
                await self._slots.execute_in_slot(slot, AdvanceFollower(follower, upto))
            yield upto - passed_id
