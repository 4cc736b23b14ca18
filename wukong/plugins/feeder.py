"""Delivers stored messages to one plugin (its method PersistAfter), those of each channel in order.

The channels are divided into 16 lanes, or one for each slot if there are more slots. Each lane has one call at a time,
so a slow plugin gets several at once, and a failing message delays only its own lane. The log has one position for
each slot, which is that of its slowest lane.

Delivery is at least once: messages that the plugin does not acknowledge are sent again. A poison message may crash or
block the plugin each time. So after a failure, the messages in question are sent one by one. One that fails again after
the plugin accepted another is skipped.
"""

import asyncio
import logging
from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from wukong.channel.commands import AdvanceFollower
from wukong.channel.integrations import plugins
from wukong.channel.integrations.plugins import FollowerRecord
from wukong.channel.messages.messages import ERASED
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, home_of, slot_of, thread_of
from wukong.errors import WukongError
from wukong.limits import slot_share
from wukong.node.node import Node
from wukong.plugins.framing import PluginCallFailed
from wukong.plugins.schema import MessageBatch, StoredMessage
from wukong.util.poison import PoisonDetector, Suspect
from wukong.util.work_queue import TimeSlice

log = logging.getLogger(__name__)

BATCH_MESSAGES: Final = 100
WAITING_LIMIT_COUNT: Final = 100_000
"""Ids in the lanes of all slots. Later records wait on disk."""
_READ_RECORDS: Final = 200
_RETRY_S: Final = 0.5


@dataclass(slots=True)
class SuspectRecord(Suspect):
    """Failure counts of a stored message that may crash a plugin, and is therefore delivered alone.

    It is sent in turn with later ones."""

    id: int = 0
    others_tried: int = 0
    accepted_id: int = 0
    """The last record that the plugin accepted before an earlier one."""


@dataclass(slots=True)
class LaneProgress:
    """How far a lane's messages are delivered, and which of them may have crashed the plugin."""

    delivered_id: int = 0
    suspect_upto: int = 0
    """The last record that was in flight when a call failed. Records up to it are sent one by one."""
    suspect: SuspectRecord = field(default_factory=SuspectRecord)


class PoisonTracker:
    """Remembers which stored messages may have crashed a plugin. It outlives the plugin's process."""

    def __init__(self) -> None:
        self.detector = PoisonDetector()
        # By slot and lane.
        self.lanes: defaultdict[tuple[int, int], LaneProgress] = defaultdict(LaneProgress)
        # With suspects in several lanes at once, it would not be clear which one crashed the plugin.
        self.one_by_one = asyncio.Lock()


@dataclass(slots=True)
class _Lane:
    """The waiting records of some channels of a slot."""

    slot: int
    progress: LaneProgress
    ids: array[int] = field(default_factory=lambda: array("Q"))
    has_grown: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(slots=True)
class _SlotLanes:
    """The lanes of a slot, and how far its records are distributed among them."""

    slot: int
    lanes: list[_Lane]
    read_upto: int = 0
    may_have_advanced: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def done_upto(self) -> int:
        return min((lane.ids[0] - 1 for lane in self.lanes if lane.ids), default=self.read_upto)


@dataclass(eq=False)
class MessageFeeder:
    """Delivers the stored messages of each slot to one plugin, as long as this node is responsible for the slot."""

    _node: Node
    _follower: str
    _deliver: Callable[[MessageBatch], Awaitable[object]]
    _is_responsible: Callable[[int], bool]
    _poison: PoisonTracker

    async def run(self, slot: int) -> None:
        """Deliver the messages of one slot until cancelled."""
        while True:
            while not self._is_feeding(slot):
                await self._node.wait_for_change(slot)
            numbers = range(slot_share(self._node.slot_count))
            slot_lanes = _SlotLanes(slot, [_Lane(slot, self._poison.lanes[slot, number]) for number in numbers])
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._feed(slot_lanes, lane)) for lane in slot_lanes.lanes]
                tasks.append(group.create_task(self._commit(slot_lanes)))
                await self._distribute(slot_lanes)
                for task in tasks:
                    task.cancel()

    def _is_feeding(self, slot: int) -> bool:
        return self._follower in self._node.states[slot].followers.positions and self._is_responsible(slot)

    async def _distribute(self, slot_lanes: _SlotLanes) -> None:
        """Add the slot's records to their lanes, for as long as this node is responsible."""
        node, slot, lanes, pace = self._node, slot_lanes.slot, slot_lanes.lanes, TimeSlice()
        while self._is_feeding(slot):
            after_id = slot_lanes.read_upto
            has_room = sum([len(lane.ids) for lane in lanes]) < WAITING_LIMIT_COUNT // node.slot_count
            limit = _READ_RECORDS if has_room else 0
            found = plugins.pending_channels(node.states[slot], self._follower, after_id=after_id, limit=limit)
            for record_id, channel in found:
                # The remainder is the same for all channels of the slot.
                lane = lanes[slot_of(channel.id, node.slot_count * len(lanes)) // node.slot_count]
                lane.ids.append(record_id)
                lane.has_grown.set()
                slot_lanes.read_upto = record_id
            await (pace.yield_if_expired() if len(found) == _READ_RECORDS else node.wait_for_change(slot))

    async def _feed(self, slot_lanes: _SlotLanes, lane: _Lane) -> None:
        """Deliver the messages of one lane until cancelled."""
        progress, pace = lane.progress, TimeSlice()
        while await lane.has_grown.wait():
            while self._drop_passed(lane):
                if lane.ids[0] <= progress.suspect_upto:
                    async with self._poison.one_by_one:
                        await self._deliver_suspect(lane)
                elif await self._deliver_records(lane, records := self._pending_records(lane, BATCH_MESSAGES)):
                    progress.delivered_id = records[-1].id
                slot_lanes.may_have_advanced.set()
                await pace.yield_if_expired()
            lane.has_grown.clear()
            slot_lanes.may_have_advanced.set()

    def _drop_passed(self, lane: _Lane) -> bool:
        """Forget the records that are delivered, or that an operator has discarded. Returns whether others wait."""
        passed_id = plugins.passed_upto(self._node.states[lane.slot], self._follower)
        del lane.ids[: bisect_right(lane.ids, max(passed_id, lane.progress.delivered_id))]
        return bool(lane.ids)

    def _pending_records(self, lane: _Lane, limit: int) -> list[FollowerRecord]:
        return plugins.find_records(self._node.states[lane.slot], lane.ids[:limit])

    async def _deliver_suspect(self, lane: _Lane) -> None:
        """After a plugin's failure, deliver the lane's next message alone, or skip it if only it fails."""
        if not self._drop_passed(lane):
            return
        progress = lane.progress
        first, *others = self._pending_records(lane, BATCH_MESSAGES)
        suspect = progress.suspect
        if suspect.id != first.id:
            suspect = progress.suspect = SuspectRecord(id=first.id, accepted_id=suspect.accepted_id)
        if suspect.faults > 1:
            log.error(
                "skipped a message in %s for %s: the plugin repeatedly fails on this message, but accepts others",
                first.channel,
                self._follower,
            )
            progress.delivered_id = first.id
            return
        if suspect.faults and others:
            # Only if the plugin accepts another message, this one may be at fault.
            other = others[suspect.others_tried % len(others)]
            suspect.others_tried += 1
            if await self._deliver_records(lane, [other]):
                suspect.accepted_id = other.id
            # The message may have been edited or deleted during that call.
            if not (found := self._pending_records(lane, 1)):
                return
            first = found[0]
        # Recorded before the call, see `_deliver_records`.
        self._poison.detector.record_failure(suspect)
        if await self._deliver_records(lane, [first]):
            progress.delivered_id = first.id

    async def _deliver_records(self, lane: _Lane, records: list[FollowerRecord]) -> bool:
        suffix, progress = self._node.states[lane.slot].settings.cmd_suffix, lane.progress
        found = [
            to_stored_message(channel, message, suffix * is_cmd)
            for record_id, channel, is_cmd, message in records
            if message is not None and not message.flags & ERASED and record_id != progress.suspect.accepted_id
        ]
        if not found:
            return True
        # Set before the call: if the plugin crashes, this task is cancelled and does not continue here.
        progress.suspect_upto = max(progress.suspect_upto, records[-1].id)
        request = self._poison.detector.start_request()
        try:
            await self._deliver(MessageBatch(found))
        except PluginCallFailed:
            await asyncio.sleep(_RETRY_S)
            return False
        self._poison.detector.record_success(request)
        return True

    async def _commit(self, slot_lanes: _SlotLanes) -> None:
        """Write the slot's position to the log whenever it has advanced, until cancelled."""
        node, slot = self._node, slot_lanes.slot
        while await slot_lanes.may_have_advanced.wait():
            while (passed_id := plugins.passed_upto(node.states[slot], self._follower)) < slot_lanes.done_upto:
                # In steps, because a command deletes only so many records.
                upto = min(slot_lanes.done_upto, passed_id + plugins.ROWS_PER_COMMAND)
                try:
                    await node.execute(slot, AdvanceFollower(self._follower, upto))
                except WukongError:
                    await asyncio.sleep(_RETRY_S)
            slot_lanes.may_have_advanced.clear()


def to_stored_message(channel: ChannelId, message: Message, suffix: str = "") -> StoredMessage:
    """Convert a message for plugins. suffix: for the channel id of a command message."""
    chat, thread = home_of(channel), thread_of(channel)
    return StoredMessage(
        message.message_id,
        message.message_seq,
        message.client_msg_no,
        timestamp=message.timestamp,
        from_uid=message.from_uid,
        channel_id=chat.id + suffix,
        channel_type=chat.type,
        topic=message.topic,
        payload=message.payload,
        thread_root_message_id="" if thread is None else str(thread.root_id),
    )
