"""Logs in, and chooses the binary protocol if the server has no user calls at all.

A server with `disableJSONRPC` closes the connection at the login, and WuKongIM v3 at the first call. A server that is
starting behind a proxy looks the same, so such a close counts only if it happens before and after a binary login.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from wukong.client.connection.connection import Connection
from wukong.client.connection.json_wire import JsonProtocol
from wukong.client.connection.transport import Transport
from wukong.client.connection.wire import CallAnswer, ClientProtocol
from wukong.client.errors import ConnectionLost
from wukong.errors import ProtocolError
from wukong.protocol.crypto import ClientHandshake

_CLOSED: Final = (ConnectionLost, ConnectionError, ProtocolError)


@dataclass(kw_only=True)
class Login:
    """One attempt to log in at one address. Each method returns the open connection."""

    open_transport: Callable[[], Awaitable[Transport]]
    connect_frame: Callable[[ClientProtocol | JsonProtocol], bytes]
    connection_number: int
    encrypts: bool
    has_reached_server: bool = False

    async def with_binary(self) -> Connection:
        wire = ClientProtocol(handshake=ClientHandshake() if self.encrypts else None)
        return await self._log_in(wire)

    async def with_json(self) -> Connection:
        return await self._log_in(JsonProtocol())

    async def with_json_if_possible(self) -> Connection:
        if connection := await self._try_json():
            return connection
        await (await self.with_binary()).close()
        return await self._try_json() or await self.with_binary()

    async def _try_json(self) -> Connection | None:
        """Returns None if the server closes the connection instead of responding."""
        wire = JsonProtocol()
        try:
            connection = await self._log_in(wire)
            # Only Wukong has an installation id.
            if wire.installation_id:
                return connection
            return await (self.with_json() if await _knows_calls(connection) else self.with_binary())
        except _CLOSED:
            if not self.has_reached_server:
                raise
        return None

    async def _log_in(self, wire: ClientProtocol | JsonProtocol) -> Connection:
        frame = self.connect_frame(wire)
        transport = await self.open_transport()
        self.has_reached_server = True
        connection = Connection(transport, wire, self.connection_number)
        await connection.log_in(frame)
        return connection


async def _knows_calls(connection: Connection) -> bool:
    """Make a call without effect, and close the connection, because the messages that arrive meanwhile are dropped."""
    connection.write_call(0, "-", b"{}")
    writer = asyncio.create_task(connection.write_frames())
    try:
        while True:
            for event in await connection.next_events():
                if isinstance(event, CallAnswer):
                    return event.status != 0
    finally:
        writer.cancel()
        await asyncio.gather(writer, return_exceptions=True)
        await connection.close()
