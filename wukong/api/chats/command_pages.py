"""Synchronization of command messages: hands out those that a user has not acknowledged yet.

The positions of each response are stored in the user's slot, so the client can acknowledge it at any node. An
acknowledgement covers exactly the messages of the last response.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from itertools import accumulate, batched, filterfalse

from wukong.api.data.slots import Slots
from wukong.api.http.request import page_size
from wukong.channel.commands import AcknowledgeCommands, AcknowledgeSync, RememberSync
from wukong.channel.messages.messages import message_size_bytes
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import is_thread_part
from wukong.channel.schema.rows import decode_user
from wukong.channel.state import State
from wukong.channel.users.command_messages import has_unacknowledged_sync, parts_with_named_commands, pending_commands
from wukong.limits import MIB
from wukong.util.work_queue import TimeSlice

DEFAULT_LIMIT = 200
# The commands of a channel are read without a pause, so this also limits how long the event loop is blocked.
MAX_LIMIT = 1_000
# Channels whose commands are read without a pause.
_BATCH_CHANNELS = 32
# Limits of one response: its payloads, and the channel ids of the stored positions. The next sync has the rest.
RESPONSE_PAYLOAD_BYTES = 8 * MIB
POSITIONS_LIMIT_BYTES = MIB


def acknowledgeable_count(uid: str) -> int:
    """The most command messages of one acknowledgement, which deletes a row with the uid for each."""
    return min(MAX_LIMIT, POSITIONS_LIMIT_BYTES // len(uid.encode()))


class CommandPages:
    """Hands out a user's command messages page by page, and takes their acknowledgements."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots

    async def read_page(
        self, uid: str, limit: int, limit_bytes: int = RESPONSE_PAYLOAD_BYTES, *, skips_disbanded: bool = False
    ) -> list[tuple[Message, ChannelId]]:
        """Read a user's unacknowledged command messages in order, and store how far they were read, for the ack.

        The page ends with the message that reaches limit_bytes. skips_disbanded: omit disbanded channels."""
        remaining = min(page_size(limit, DEFAULT_LIMIT, MAX_LIMIT), acknowledgeable_count(uid))
        found: list[tuple[ChannelId, list[Message]]] = []
        payload_bytes = id_bytes = 0
        await self._slots.read_all()
        await self._slots.prefetch.for_commands(uid)
        time_slice = TimeSlice()
        for slot, parts in await self._channels_with_commands(uid, remaining, time_slice):
            if remaining <= 0 or payload_bytes >= limit_bytes or id_bytes >= POSITIONS_LIMIT_BYTES:
                break
            state = self._slots.local_slot_state(slot)
            wanted = [part for part in parts if not _is_disbanded(state, part)] if skips_disbanded else parts
            for channel, pending in pending_commands(state, uid, limit=remaining, parts=wanted):
                totals = list(accumulate(map(message_size_bytes, pending), initial=payload_bytes))
                messages = pending[: bisect_left(totals, limit_bytes)]
                found.append((channel, messages))
                remaining -= len(messages)
                payload_bytes = totals[len(messages)]
                id_bytes += len(channel.id.encode())
                if payload_bytes >= limit_bytes or id_bytes >= POSITIONS_LIMIT_BYTES:
                    # The positions are stored by a single log command; the next sync has the rest.
                    break
            await time_slice.yield_if_expired()
        positions = [(channel, messages[-1].message_seq) for channel, messages in found]
        if positions or has_unacknowledged_sync(self._slots.local_state(uid), uid):
            await self._slots.execute(uid, RememberSync(uid, positions))
        commands = [(message, channel) for channel, messages in found for message in messages]
        return sorted(commands, key=lambda command: command[0].message_id)

    async def _channels_with_commands(
        self, uid: str, limit: int, time_slice: TimeSlice
    ) -> list[tuple[int, Sequence[bytes]]]:
        """The channels that may have command messages for a user, in order and in batches, each with its slot."""
        lists = self._slots.chat_lists
        found: defaultdict[int, dict[bytes, None]] = defaultdict(dict)
        for state in self._slots.local_states:
            if named := parts_with_named_commands(state, uid, limit):
                found[state.slot] = dict.fromkeys(named)
                await time_slice.yield_if_expired()
        for newest in lists.last_command_seqs(uid):
            for (slot, part), row in zip(newest, lists.user_rows(list(newest), uid), strict=True):
                if row is not None and decode_user(row).cmd_read < newest[slot, part]:
                    found[slot][part] = None
            await time_slice.yield_if_expired()
        by_slot = {slot: sorted(filterfalse(is_thread_part, found[slot])) for slot in sorted(found)}
        return [(slot, batch) for slot, parts in by_slot.items() for batch in batched(parts, _BATCH_CHANNELS)]

    async def acknowledge_last_page(self, uid: str) -> None:
        """Acknowledge the command messages that `read_page` has last returned for a user."""
        reply = await self._slots.execute(uid, AcknowledgeSync(uid))
        commands = [(channel.id, AcknowledgeCommands(channel, uid, seq)) for channel, seq in reply.positions or []]
        await self._slots.execute_all(commands)


def _is_disbanded(state: State, part: bytes) -> bool:
    head = state.peek_head(part)
    return head is not None and head.disband
