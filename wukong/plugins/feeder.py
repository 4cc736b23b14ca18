"""Delivers stored messages to one plugin (its method PersistAfter), in the order of each slot's log.

Delivery is at least once: messages that the plugin does not acknowledge are sent again. A poison message may crash or
block the plugin each time. So after a failure, the messages in question are sent one by one. One that fails again after
the plugin accepted another is skipped.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from wukong.channel.commands import AdvanceFollower
from wukong.channel.integrations import plugins
from wukong.channel.integrations.plugins import FollowerRecord
from wukong.channel.messages.messages import ERASED
from wukong.channel.schema.effects import Message
from wukong.errors import WukongError
from wukong.node.node import Node
from wukong.plugins.framing import PluginCallFailed
from wukong.plugins.schema import MessageBatch, StoredMessage
from wukong.util.poison import PoisonDetector, Suspect

log = logging.getLogger(__name__)

BATCH_MESSAGES: Final = 100
_UNCOMMITTED_LIMIT_COUNT: Final = 1_000
"""After this many messages the position is written to the log, even if more messages wait."""
_RETRY_S: Final = 0.5


@dataclass(slots=True)
class SuspectRecord(Suspect):
    """Failure counts of a stored message that may crash a plugin, and is therefore delivered alone.

    It is sent in turn with later ones."""

    id: int = 0
    others_tried: int = 0
    accepted_id: int = 0
    """The last record that the plugin accepted before an earlier one."""


class PoisonTracker:
    """Remembers, by slot, which stored messages may have crashed a plugin. It outlives the plugin's process."""

    def __init__(self) -> None:
        self.detector = PoisonDetector()
        # The last record that was in flight when a call failed. Records up to it are sent one by one.
        self.upto: dict[int, int] = {}
        self.suspects: defaultdict[int, SuspectRecord] = defaultdict(SuspectRecord)
        # With suspects in several slots at once, it would not be clear which one crashed the plugin.
        self.one_by_one = asyncio.Lock()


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
        delivered = 0
        while True:
            state = self._node.states[slot]
            committed = state.followers.positions.get(self._follower)
            if committed is None or not self._is_responsible(slot):
                delivered = 0
                await self._node.wait_for_change(slot)
                continue
            delivered = max(delivered, committed)
            is_suspect = delivered < self._poison.upto.get(slot, 0)
            if delivered >= committed + _UNCOMMITTED_LIMIT_COUNT:
                records = []
            elif is_suspect:
                async with self._poison.one_by_one:
                    delivered = await self._deliver_suspect(slot, delivered)
                continue
            else:
                records = plugins.pending_records(state, self._follower, after_id=delivered, limit=BATCH_MESSAGES)
            if records:
                delivered = records[-1].id if await self._deliver_records(slot, records) else delivered
            elif delivered > committed:
                await self._commit(slot, delivered)
            else:
                await self._node.wait_for_change(slot)

    async def _deliver_suspect(self, slot: int, delivered: int) -> int:
        """After a plugin's failure, deliver the next message alone, or skip it if only it fails.

        Returns the new position."""
        state = self._node.states[slot]
        found = plugins.pending_records(state, self._follower, after_id=delivered, limit=BATCH_MESSAGES)
        if not found:
            del self._poison.upto[slot]  # the log has dropped the record, over its limit
            return delivered
        first, *others = found
        suspect = self._poison.suspects[slot]
        if suspect.id != first.id:
            suspect = self._poison.suspects[slot] = SuspectRecord(id=first.id, accepted_id=suspect.accepted_id)
        if suspect.faults > 1:
            log.error(
                "skipped a message in %s for %s: the plugin repeatedly fails on this message, but accepts others",
                first.channel,
                self._follower,
            )
            return first.id
        if suspect.faults and others:
            # Only if the plugin accepts another message, this one may be at fault.
            other = others[suspect.others_tried % len(others)]
            suspect.others_tried += 1
            if await self._deliver_records(slot, [other]):
                suspect.accepted_id = other.id
            # The message may have been edited or deleted during that call.
            found = plugins.pending_records(self._node.states[slot], self._follower, after_id=delivered, limit=1)
            if not found or found[0].id != first.id:
                return delivered
            first = found[0]
        # Recorded before the call, see `_deliver_records`.
        self._poison.detector.record_failure(suspect)
        return first.id if await self._deliver_records(slot, [first]) else delivered

    async def _deliver_records(self, slot: int, records: list[FollowerRecord]) -> bool:
        suffix, accepted_id = self._node.states[slot].settings.cmd_suffix, self._poison.suspects[slot].accepted_id
        found = [
            to_stored_message(channel.id + suffix * is_cmd, channel.type, message)
            for record_id, channel, is_cmd, message in records
            if message is not None and not message.flags & ERASED and record_id != accepted_id
        ]
        if not found:
            return True
        previous = self._poison.upto.get(slot, 0)
        # Set before the call: if the plugin crashes, this task is cancelled and does not continue here.
        self._poison.upto[slot] = max(previous, records[-1].id)
        request = self._poison.detector.start_request()
        try:
            await self._deliver(MessageBatch(found))
        except PluginCallFailed:
            await asyncio.sleep(_RETRY_S)
            return False
        self._poison.detector.record_success(request)
        if previous < records[0].id:
            del self._poison.upto[slot]
        return True

    async def _commit(self, slot: int, upto: int) -> None:
        try:
            await self._node.execute(slot, AdvanceFollower(self._follower, upto))
        except WukongError:
            await asyncio.sleep(_RETRY_S)


def to_stored_message(channel_id: str, channel_type: int, message: Message) -> StoredMessage:
    return StoredMessage(
        message.message_id,
        message.message_seq,
        message.client_msg_no,
        timestamp=message.timestamp,
        from_uid=message.from_uid,
        channel_id=channel_id,
        channel_type=channel_type,
        topic=message.topic,
        payload=message.payload,
    )
