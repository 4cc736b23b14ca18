"""A crowd of slow clients at the files' port, for benchmarks/files.py."""

import asyncio
import socket
import ssl
from contextlib import suppress
from pathlib import Path

from yarl import URL

from tests.support.nginx import unchecked_tls
from wukong.limits import KIB, MIB

_READ_BYTES_PER_S = 4 * KIB
_SENT_BYTES_PER_S = KIB
_FIRST_BYTES = 64 * KIB
"""An upload begins fast, so that the node has had whole pieces of it."""


class SlowClients:
    """Downloads that read 4 KiB a second, and uploads that send 1 KiB. The methods that open them block."""

    def __init__(self) -> None:
        self._tls = unchecked_tls()
        self._downloads: list[socket.socket] = []
        self._uploads: list[socket.socket] = []

    def _request(self, method: str, url: URL, rest: bytes) -> socket.socket:
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _READ_BYTES_PER_S)
        connection.connect((url.host, url.port))
        if url.scheme == "https":
            connection = self._tls.wrap_socket(connection)
        connection.sendall(f"{method} {url.raw_path} HTTP/1.1\r\nHost: files\r\n".encode() + rest)
        connection.setblocking(False)
        return connection

    def open_downloads(self, url: str, count: int) -> None:
        for _ in range(count):
            self._downloads.append(self._request("GET", URL(url), b"\r\n"))

    def open_uploads(self, urls: list[str], size_bytes: int) -> None:
        for url in urls:
            rest = b"Content-Length: %d\r\n\r\n%b" % (size_bytes, bytes(_FIRST_BYTES))
            self._uploads.append(self._request("PUT", URL(url), rest))

    async def run(self) -> None:
        try:
            while True:
                for connection in self._downloads:
                    with suppress(OSError, ssl.SSLError):
                        connection.recv(_READ_BYTES_PER_S)
                for connection in self._uploads:
                    with suppress(OSError, ssl.SSLError):
                        connection.send(bytes(_SENT_BYTES_PER_S))
                await asyncio.sleep(1)
        finally:
            for connection in self._downloads + self._uploads:
                connection.close()


def socket_buffers_mib(pids: list[int]) -> float:
    """What the system holds for the TCP sockets of these processes, in both directions."""
    links = set()
    for path in (each for pid in pids for each in Path(f"/proc/{pid}/fd").iterdir()):
        with suppress(OSError):
            links.add(path.readlink().name)
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    return sum(int(size, 16) for row in rows if f"socket:[{row[9]}]" in links for size in row[4].split(":")) / MIB
