"""HTTP requests to an aiohttp application in a simulated process, without a socket."""

import asyncio
import socket
from collections.abc import Sequence
from typing import Any, NamedTuple

from aiohttp import web

from tests.simulation.loop import ProcessLoop

TIMEOUT_S = 40.0
TOKEN = "operator"


class Response(NamedTuple):
    """status: 0 if the connection broke, so that the outcome is unknown."""

    status: int
    body: bytes = b""


class _Socket:
    family = socket.AF_UNIX

    def setsockopt(self, *arguments: int) -> None:
        pass

    def getsockopt(self, *arguments: int) -> bytes:
        raise OSError("there is no socket")


class Connection(asyncio.Transport):
    """The server's side of one HTTP/1.0 request, whose response ends with the connection. Create it as the client."""

    def __init__(self, server: web.Server, loop: ProcessLoop) -> None:
        super().__init__({"socket": _Socket(), "peername": ("127.0.0.1", 1), "sockname": ("127.0.0.1", 2)})
        self._loop, self._protocol, self._received = loop, server(), b""
        self._closed = asyncio.Event()
        loop.call_soon(self._protocol.connection_made, self)

    async def request(self, method: str, path: str, pieces: Sequence[bytes | float], size_bytes: int) -> Response:
        """pieces: parts of the body, and pauses in seconds. If they lack bytes, the client breaks off after them."""
        head = f"{method} {path} HTTP/1.0\r\ntoken: {TOKEN}\r\nContent-Length: {size_bytes}\r\n\r\n".encode()
        for piece in (head, *pieces):
            if not isinstance(piece, bytes):
                await asyncio.sleep(piece)
            elif not self.is_closing():
                self._loop.call_soon(self._protocol.data_received, piece)
        is_whole = sum(len(piece) for piece in pieces if isinstance(piece, bytes)) == size_bytes
        timer = asyncio.get_running_loop().call_later(TIMEOUT_S * is_whole, self.close)
        await self._closed.wait()
        timer.cancel()
        head, _, body = self._received.partition(b"\r\n\r\n")
        is_cut = b"Content-Length: " in head and f"Content-Length: {len(body)}\r\n".encode() not in head + b"\r\n"
        return Response(int(head.split()[1]), body) if head and not is_cut else Response(0)

    def write(self, data: Any) -> None:
        self._received += bytes(data)

    def is_closing(self) -> bool:
        return self._closed.is_set()

    def close(self) -> None:
        if not self.is_closing():
            self._closed.set()
            # A process that was frozen starts the request's handler first, as a real event loop does.
            self._loop.call_soon(self._loop.call_later, 0.001, self._protocol.connection_lost, None)

    abort = close

    def get_write_buffer_size(self) -> int:
        return 0
