"""Fetches the command messages since the program's start with the call `commands`, by the client's own cursor.

The buffer moves the cursor as the application takes the commands, and `Client.epoch` saves it. Pushed commands move it
too, because a slot's pushes come in order: they only have to wait until the missed ones are queued.
"""

import asyncio
import logging
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from wukong.client.catch_up.call_provider import CallProvider, CommandRow
from wukong.client.catch_up.recovery import Recovery, Start
from wukong.client.errors import ApiUnavailable, SyncRefused
from wukong.client.receive_buffer import ReceiveBuffer
from wukong.limits import KIB
from wukong.protocol.command_cursor import CommandCursor, id_at

log = logging.getLogger("wukong.client")

# A page of this many commands or bytes may not be the last.
_PAGE_COUNT: Final = 100
_FULL_BYTES: Final = 128 * KIB
# All members get a command at the same moment, and one call acknowledges many.
ACKNOWLEDGEMENT_DELAYS_S: Final = (2.0, 10.0)
_SAVED: Final = re.compile(r"/(now|unread)(\d+(?:\.\d+)*)")


class CommandFollower:
    """Keeps a client's command messages complete and in order. epoch: the text that the application has saved."""

    def __init__(
        self, buffer: ReceiveBuffer, recovery: Recovery, provider: CallProvider, *, start: Start, epoch: str | None
    ) -> None:
        self._buffer, self._recovery, self._provider, self._start = buffer, recovery, provider, start
        self._is_behind = asyncio.Event()
        # The cursor up to which the server has acknowledged the commands.
        self._acknowledged_ids: dict[int, int] = {}
        if saved := _SAVED.search(epoch or ""):
            since, *last_ids = map(int, saved[2].split("."))
            buffer.command_cursor = CommandCursor(since, saved[1] == "unread").after(last_ids)

    def describe_cursor(self) -> str:
        """Return the end of `Client.epoch`."""
        if (cursor := self._buffer.command_cursor) is None:
            return ""
        ids = ".".join(map(str, (cursor.since, *cursor.last_ids.values())))
        return f"/{'unread' if cursor.wants_unread else 'now'}{ids}"

    def begin(self, last_id: int | None, login_ms: int) -> None:
        """Start a new program after the server's highest message id. Nodes up to version 0.16 name only their time."""
        if self._buffer.command_cursor is None:
            since = id_at(login_ms) if last_id is None else last_id
            self._buffer.command_cursor = CommandCursor(since, self._start == "unread")

    def fall_behind(self) -> None:
        """Hold back pushed commands until the missed ones are fetched: after a login, or if the buffer drops one."""
        self._buffer.awaits_commands = True
        self._is_behind.set()

    async def follow(self) -> None:
        """Fetch the missed commands whenever the client is behind, until the connection ends."""
        while True:
            await self._is_behind.wait()
            self._is_behind.clear()
            try:
                is_complete = await self._read_pages()
            except SyncRefused as fault:
                log.warning("cannot fetch the command messages that the client has missed: %s", fault)
                is_complete = False
            if not self._is_behind.is_set():
                self._buffer.commands_move_cursor = is_complete
                self._buffer.release_commands()

    async def acknowledge_pushes(self) -> None:
        """Acknowledge the pushed commands soon after the application has taken them, until the connection ends."""
        while True:
            await self._buffer.has_taken_command.wait()
            await asyncio.sleep(self._recovery.random.uniform(*ACKNOWLEDGEMENT_DELAYS_S))
            self._buffer.has_taken_command.clear()
            if self._cursor.last_ids != self._acknowledged_ids:
                with suppress(SyncRefused):
                    await self._call()

    async def _call(self) -> list[CommandRow]:
        """Acknowledge the commands that the application has taken, and return the next page."""
        cursor = self._cursor
        body = {"since": str(cursor.since), "after": list(map(str, cursor.last_ids.values()))}
        switches = {"unread": cursor.wants_unread, "received": cursor.last_ids != self._acknowledged_ids}
        rows = await self._recovery.call_provider("commands", partial(self._provider.commands, body | switches))
        self._acknowledged_ids = cursor.last_ids
        return rows

    @property
    def _cursor(self) -> CommandCursor:
        assert self._buffer.command_cursor is not None
        return self._buffer.command_cursor

    async def _read_pages(self) -> bool:
        """Hand out the missed commands, and acknowledge them once they are taken. Returns whether all were in reach."""
        while True:
            rows = await self._call()
            if not rows or rows[0].acknowledged is None:
                return await self._read_unacknowledged(rows)
            await self._hand_out(rows, moves_cursor=True)
            self._buffer.command_cursor = self._cursor.after(row.message_id for row in rows)

    async def _read_unacknowledged(self, rows: Sequence[CommandRow]) -> bool:
        """Nodes up to version 0.16 ignore the cursor, and have a further page only once the last is acknowledged."""
        later = self._cursor
        while rows:
            await self._hand_out([row for row in rows if self._cursor.lacks(row.message_id)], moves_cursor=False)
            later = later.after(row.message_id for row in rows)
            if not all(later.is_wanted(row.message_id) for row in rows):
                if len(rows) == _PAGE_COUNT or sum(len(row.payload) for row in rows) >= _FULL_BYTES:
                    return False
                break
            try:
                rows = await self._provider.commands({"acknowledge": True})
            except ApiUnavailable:
                # A repetition could acknowledge the next page unseen, so the pass begins again.
                self._is_behind.set()
                return False
        # Their pages are in order only within a channel.
        self._buffer.command_cursor = self._cursor.after(later.last_ids.values())
        return True

    async def _hand_out(self, rows: Sequence[CommandRow], *, moves_cursor: bool) -> None:
        self._buffer.commands_move_cursor = moves_cursor
        for row in rows:
            self._buffer.add((row.channel_id, row.channel_type, True), replace(row.to_message(), synced=True), 0)
        await self._buffer.wait_until_taken()
