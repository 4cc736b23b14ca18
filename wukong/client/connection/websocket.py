"""WebSocket transport: each frame of the protocol is one message, a text message in the case of JSON-RPC."""

import asyncio
import contextlib
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import cast

import aiohttp

from wukong.client.connection.json_wire import FRAME_LIMIT_BYTES
from wukong.client.errors import ConnectionLost, describe_error
from wukong.protocol.wrong_port import DEFAULT_PORTS
from wukong.tls import client_context

_CLOSE_POLL_S = 0.005


@dataclass
class _ReadObserver(asyncio.Protocol):
    """Wraps aiohttp's protocol to report each read, because aiohttp reports only whole messages."""

    protocol: asyncio.Protocol
    on_read: Callable[[], None]

    def data_received(self, data: bytes) -> None:
        self.on_read()
        self.protocol.data_received(data)

    def eof_received(self) -> bool | None:
        return self.protocol.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self.protocol.connection_lost(exc)

    def pause_writing(self) -> None:
        self.protocol.pause_writing()

    def resume_writing(self) -> None:
        self.protocol.resume_writing()


@dataclass
class WebSocketTransport:
    """A `Transport` over a WebSocket."""

    session: aiohttp.ClientSession
    socket: aiohttp.ClientWebSocketResponse
    stream: asyncio.WriteTransport
    close_timeout_s: float
    last_received: float = 0.0

    def __post_init__(self) -> None:
        is_secure = self.socket.get_extra_info("ssl_object") is not None
        self._tls_socket = self.socket.get_extra_info("socket") if is_secure else None
        self.stream.set_protocol(_ReadObserver(cast(asyncio.Protocol, self.stream.get_protocol()), self._note_read))

    def _note_read(self) -> None:
        self.last_received = asyncio.get_running_loop().time()

    async def receive(self) -> bytes:
        while True:
            message = await self.socket.receive()
            if message.type is aiohttp.WSMsgType.BINARY:
                data: bytes = message.data
            elif message.type is aiohttp.WSMsgType.TEXT:
                data = message.data.encode()
            elif message.type is aiohttp.WSMsgType.ERROR:
                raise ConnectionLost(f"WebSocket error: {message.data}")
            else:
                return b""
            if data:
                # While aiohttp has a queue of messages, it may not read the socket.
                self._note_read()
                return data

    async def send(self, frames: Sequence[bytes]) -> None:
        for frame in frames:
            # JSON-RPC travels in text messages, as from the EasySDKs.
            is_json = frame.startswith(b"{")
            await self.socket.send_frame(frame, aiohttp.WSMsgType.TEXT if is_json else aiohttp.WSMsgType.BINARY)

    async def close(self) -> None:
        with contextlib.suppress(OSError, TimeoutError, aiohttp.ClientError):
            async with asyncio.timeout(self.close_timeout_s):
                await self.socket.close()
                # aiohttp doesn't wait for the shutdown of TLS, so a program that ends now would leave the socket open.
                while self._tls_socket is not None and self._tls_socket.fileno() != -1:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(_CLOSE_POLL_S)
        await self.session.close()


async def open_websocket(url: str, tls: ssl.SSLContext | None, *, close_timeout_s: float) -> WebSocketTransport:
    """Connect to a ws:// or wss:// URL. Raises OSError or ConnectionLost."""
    stream: asyncio.Transport | None = None

    async def note_stream(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
        nonlocal stream
        response = await send(request)
        stream = response.connection.transport if response.connection else None
        return response

    session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=None), middlewares=[note_stream])
    try:
        socket = await session.ws_connect(
            url,
            ssl=tls or client_context(),
            max_msg_size=FRAME_LIMIT_BYTES,
            timeout=aiohttp.ClientWSTimeout(ws_close=close_timeout_s),
        )
    except BaseException as fault:
        await session.close()
        if isinstance(fault, aiohttp.ClientError) and not isinstance(fault, OSError):
            reason = describe_error(fault).removesuffix(f"; {DEFAULT_PORTS}")
            raise ConnectionLost(f"cannot open a WebSocket to {url}: {reason}; {DEFAULT_PORTS}") from fault
        raise
    assert stream is not None
    return WebSocketTransport(session, socket, stream, close_timeout_s)
