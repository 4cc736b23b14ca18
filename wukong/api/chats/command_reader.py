"""Reads and acknowledges command messages by a client's own cursor. The server stores nothing about the client."""

from bisect import insort
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Final, NamedTuple

from wukong.api.chats.command_pages import acknowledgeable_count
from wukong.api.chats.command_spans import Span, missed_spans, spans_of
from wukong.api.data.slots import Slots
from wukong.channel.commands import AcknowledgeCommands
from wukong.channel.messages.messages import message_size_bytes, stored_message
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_of_part, is_thread_part, text_part
from wukong.channel.state import State, last_message_id, scan_page
from wukong.node.chat_lists import BATCH_CHATS, Chat
from wukong.protocol.command_cursor import CommandCursor
from wukong.util.work_queue import TimeSlice

# An acknowledgement moves a channel from the first of these to the second, so no scan in this order misses it.
_NAMED_INDEXES: Final = (row_keys.FIRST_NAMED_CMD, row_keys.RECENT_NAMED_CMD)


class MissedCommand(NamedTuple):
    message: Message
    channel: ChannelId
    is_acknowledged: bool


class _Page:
    """Keeps the command messages with the lowest ids, up to a count and the one that reaches a size."""

    def __init__(self, limit_count: int, limit_bytes: int) -> None:
        self.commands: list[MissedCommand] = []
        self._limit_count, self._room_bytes = limit_count, limit_bytes

    def takes(self, message_id: int) -> bool:
        has_room = len(self.commands) < self._limit_count and self._room_bytes > 0
        return has_room or message_id < self.commands[-1].message.message_id

    def add(self, command: MissedCommand) -> None:
        commands = self.commands
        insort(commands, command, key=lambda each: each.message.message_id)
        self._room_bytes -= message_size_bytes(command.message)
        while len(commands) > self._limit_count or self._room_bytes + message_size_bytes(commands[-1].message) <= 0:
            self._room_bytes += message_size_bytes(commands.pop().message)


class CommandReader:
    """Serves one call of a user. Bring all slots up to date first."""

    def __init__(self, slots: Slots, uid: str, cursor: CommandCursor) -> None:
        self._slots, self._uid, self._cursor = slots, uid, cursor
        self._time_slice = TimeSlice()

    async def read_page(self, limit_count: int, limit_bytes: int) -> list[MissedCommand]:
        """The next command messages that the cursor lacks, in the order of their ids."""
        # One that is sent during the call could move the cursor past another, in a channel that was read already.
        last_ids = [last_message_id(state) for state in self._slots.local_states]
        page = _Page(limit_count, limit_bytes)
        for chat in await self._find_chats():
            slot, part = chat
            for span in await self._read(slot, partial(missed_spans, part=part, uid=self._uid, cursor=self._cursor)):
                async for message in self._read_span(chat, span):
                    is_later = not page.takes(message.message_id)
                    if not span.is_imported and (is_later or message.message_id > last_ids[slot]):
                        break
                    if not is_later and self._cursor.lacks(message.message_id):
                        page.add(MissedCommand(message, channel_of_part(part), span.is_acknowledged))
        return page.commands

    async def acknowledge(self) -> None:
        """Acknowledge the command messages that the cursor covers, in each channel up to the first that it doesn't."""
        step = acknowledgeable_count(self._uid)
        commands = []
        for chat in await self._find_chats():
            channel, seqs = channel_of_part(chat[1]), await self._find_covered(chat)
            ends = seqs[step - 1 : -1 : step] + seqs[-1:]
            commands += [(channel.id, AcknowledgeCommands(channel, self._uid, seq)) for seq in ends]
        await self._slots.execute_all(commands)

    async def _find_covered(self, chat: Chat) -> list[int]:
        """The seqs of a channel's first unacknowledged command messages, as long as the cursor covers them."""
        seqs, waiting = [], []
        for span in await self._read(chat[0], partial(spans_of, part=chat[1], uid=self._uid)):
            if span.is_acknowledged:
                continue
            async for message in self._read_span(chat, span):
                if not self._cursor.covers(message.message_id):
                    waiting.append(message.message_seq)
                    break
                seqs.append(message.message_seq)
        return sorted(seq for seq in seqs if all(seq < each for each in waiting))

    async def _find_chats(self) -> list[Chat]:
        """The channels that may have command messages for the user."""
        await self._slots.prefetch.for_commands(self._uid)
        found: dict[Chat, object] = {}
        for newest in self._slots.chat_lists.last_command_seqs(self._uid):
            found |= newest
            await self._time_slice.yield_if_expired()
        for slot in [state.slot for state in self._slots.local_states if state.has_named_commands]:
            for index in _NAMED_INDEXES:
                prefix, start = index + text_part(self._uid), b""
                while True:
                    rows, start = scan_page(self._slots.local_slot_state(slot), prefix, start, BATCH_CHATS)
                    found |= {(slot, key.removeprefix(prefix)): None for key, _ in rows}
                    await self._time_slice.yield_if_expired()
                    if not start:
                        break
        return [chat for chat in found if not is_thread_part(chat[1])]

    async def _read_span(self, chat: Chat, span: Span) -> AsyncIterator[Message]:
        for seq in span.seqs:
            message = await self._read(chat[0], partial(stored_message, part=chat[1], is_cmd=True, seq=seq))
            if message is not None and span.includes(message, self._uid):
                yield message

    async def _read[T](self, slot: int, read: Callable[[State], T]) -> T:
        await self._time_slice.yield_if_expired()
        return await self._slots.prefetch.read(lambda: read(self._slots.local_slot_state(slot)))
