"""The server's ends of the script's connections. They carry whole messages instead of bytes."""

import asyncio
from collections.abc import Callable

from tests.support.connection import upgrade_request, websocket_frame

_TEXT_FRAME, _CLOSE_FRAME, _FINAL = 1, 8, 0x80


class _NoSocket:
    """Lets the server set its socket options."""

    family = 0

    def fileno(self):
        return 10

    def setsockopt(self, *_):
        pass

    def getsockopt(self, *_):
        raise OSError


class Connection(asyncio.Transport):
    """A transport that is never full. emit: takes the kind and the data of an event for the script."""

    def __init__(self, protocol: asyncio.Protocol, emit: Callable[..., None]):
        super().__init__({"peername": ("127.0.0.1", 40_000), "sockname": ("127.0.0.1", 1), "socket": _NoSocket()})
        self._protocol, self._emit = protocol, emit
        self._is_closed = False
        protocol.connection_made(self)

    def is_closing(self):
        return self._is_closed

    def get_write_buffer_size(self):
        return 0

    def set_write_buffer_limits(self, high=None, low=None):
        pass

    def pause_reading(self):
        pass

    def resume_reading(self):
        pass

    def close(self, error: Exception | None = None):
        if not self._is_closed:
            self._is_closed = True
            self._emit("close")
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, error)

    def abort(self):
        self.close()


class WebSocketConnection(Connection):
    def __init__(self, protocol: asyncio.Protocol, emit: Callable[..., None]):
        super().__init__(protocol, emit)
        self._is_upgraded = False
        protocol.data_received(upgrade_request())

    def receive(self, text: str):
        self._protocol.data_received(websocket_frame(text.encode(), _FINAL | _TEXT_FRAME, mask=bytes(4)))

    def write(self, data):
        """The gateway writes its response to the upgrade, and then only whole frames."""
        rest = bytes(data)
        if not self._is_upgraded:
            self._is_upgraded = True
            rest = rest.partition(b"\r\n\r\n")[2]
            self._emit("open")
        while rest and not self._is_closed:
            opcode, size, start = rest[0] & 15, rest[1], 2
            if size >= 126:
                start = 4 if size == 126 else 10
                size = int.from_bytes(rest[2:start], "big")
            body, rest = rest[start : start + size], rest[start + size :]
            if opcode == _CLOSE_FRAME:
                self.close()
            elif opcode == _TEXT_FRAME:
                self._emit("message", body.decode())


class HttpConnection(Connection):
    """Carries one request. In HTTP/1.0, the response has no chunks and ends with the connection."""

    def __init__(self, protocol: asyncio.Protocol, emit: Callable[..., None]):
        super().__init__(protocol, emit)
        self._written = b""

    def request(self, method: str, path: str, headers: dict[str, str], text: str):
        body = text.encode()
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"{method} {path} HTTP/1.0\r\nHost: server\r\n{lines}Content-Length: {len(body)}\r\n\r\n"
        self._protocol.data_received(head.encode() + body)

    def write(self, data):
        self._written += data

    def close(self, error: Exception | None = None):
        if self._written and not (error or self._is_closed):
            head, _, body = self._written.decode().partition("\r\n\r\n")
            status, *lines = head.split("\r\n")
            headers = dict(line.lower().split(": ", 1) for line in lines)
            # The server takes the date from the real clock.
            del headers["date"]
            self._emit("response", [int(status.split()[1]), headers, body])
        super().close(error)
