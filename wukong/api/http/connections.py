"""Limits for HTTP connections: their number, idle time, and memory for responses that clients do not read."""

import asyncio
import time
from collections import Counter
from typing import Final, Protocol, cast

from aiohttp import web

from wukong.api.http.pace import MEASURED_S, Pace, SlowestClients
from wukong.errors import Unavailable
from wukong.limits import (
    DEFAULT_HTTP_CONNECTIONS,
    DEFAULT_HTTP_IDLE_TIMEOUT_MS,
    DEFAULT_HTTP_TIMEOUT_MS,
    DEFAULT_HTTP_UNREAD_BYTES,
    MIB,
)
from wukong.util import process
from wukong.util.metrics import MetricSpec, counter, gauge

REJECTED, SLOW, TIMEOUT, UNREAD = "rejected", "slow", "timeout", "unread"
CHECK_INTERVAL_S: Final = 0.1
STALLED_TIMEOUT_S: Final = 1.0
"""A connection whose client reads nothing for this long is closed if other responses wait for memory."""
RESPONSE_CHUNK_BYTES: Final = 4 * MIB
"""Largest piece that a response may add to memory at once."""


class HttpPeer(Protocol):
    """A connection of an HTTP client, as HttpConnections needs it."""

    @property
    def unread_bytes(self) -> int:
        """Bytes of the response that the client has not read yet."""
        ...

    def abort(self) -> None:
        """Close the connection at once, without sending the rest of the response."""
        ...


class HttpConnections:
    """Tracks the connections to all HTTP ports of this process, and closes them at their limits.

    connections_limit: beyond it, the connection that has been idle the longest is closed, or else the slowest transfer.
    timeout_ms: for receiving the head of a request, and for a client that reads nothing of its response.
    idle_timeout_ms: from a response to the next request.
    unread_bytes: memory for unread responses of all connections; beyond it long responses pause.
    """

    def __init__(
        self,
        *,
        connections_limit: int = DEFAULT_HTTP_CONNECTIONS,
        timeout_ms: int = DEFAULT_HTTP_TIMEOUT_MS,
        idle_timeout_ms: int = DEFAULT_HTTP_IDLE_TIMEOUT_MS,
        unread_bytes: int = DEFAULT_HTTP_UNREAD_BYTES,
    ) -> None:
        self._connections_limit = connections_limit
        self.timeout_s = timeout_ms / 1000
        self.idle_timeout_s = idle_timeout_ms / 1000
        self._unread_limit_bytes = unread_bytes
        # Connections with unread responses -> unread bytes, and the time since when the client has read nothing.
        self._unread: dict[HttpPeer, tuple[int, float]] = {}
        self.unread_bytes = 0
        self._updated_at = 0.0
        self._free_chunks = 0  # parts of responses for which there is memory, until the next update
        self.closed: Counter[tuple[str, ...]] = Counter({(REJECTED,): 0, (SLOW,): 0, (TIMEOUT,): 0, (UNREAD,): 0})
        """Number of connections that this node closed, by reason."""
        self._open: set[HttpPeer] = set()
        # Idle connections -> since when, the one with the longest idle time first.
        self._idle: dict[HttpPeer, float] = {}
        self._paces: dict[HttpPeer, Pace] = {}
        self._slowest = SlowestClients(self._open, self._paces)

    @property
    def count(self) -> int:
        return len(self._open)

    def add(self, peer: HttpPeer, file_number: int) -> None:
        """Register a new connection. At the limit, one is closed, which may be this one."""
        self._open.add(peer)
        self._idle[peer] = now = time.monotonic()
        has_descriptors = process.can_accept_http(file_number)
        if not has_descriptors or len(self._open) > min(
            self._connections_limit, process.max_unauthenticated_connections()
        ):
            oldest, idle_since = next(iter(self._idle.items()))
            # A connection that has just opened is about to send its request.
            if now - idle_since >= MEASURED_S or not self._close_slowest():
                self.close(oldest, REJECTED)
        if not has_descriptors and peer in self._open:
            # The new connection uses a file descriptor of the reserve, so it is closed as well. The next connection
            # gets the descriptor that was released.
            self.close(peer, REJECTED)

    def pace_of(self, peer: HttpPeer) -> Pace:
        """The speed of a connection's present request. From now on, it can be closed for being the slowest."""
        if (pace := self._paces.get(peer)) is None:
            pace = Pace()
            if peer in self._open:
                self._paces[peer] = pace
        return pace

    def limit_unread_bytes(self) -> None:
        """Close the slowest transfer if the unread responses of all clients exceed their limit."""
        if self.unread_bytes > self._unread_limit_bytes:
            self._close_slowest()

    def _close_slowest(self) -> bool:
        if (peer := self._slowest.choose()) is not None:
            self.close(peer, SLOW)
        return peer is not None

    def close(self, peer: HttpPeer, reason: str) -> None:
        self.closed[reason,] += 1
        self.remove(peer)
        peer.abort()

    def remove(self, peer: HttpPeer) -> None:
        self._open.discard(peer)
        self._idle.pop(peer, None)
        self._paces.pop(peer, None)
        self.write_resumed(peer)

    def request_started(self, peer: HttpPeer) -> None:
        """Record that a request is being processed, so that the connection is not idle."""
        self._idle.pop(peer, None)

    def request_finished(self, peer: HttpPeer) -> None:
        """Record that the response is complete: the connection is idle."""
        self._paces.pop(peer, None)
        if peer in self._open:
            self._idle[peer] = time.monotonic()

    def write_paused(self, peer: HttpPeer) -> None:
        """Count the unread response of a connection whose socket buffer is full."""
        self.write_resumed(peer)
        size_bytes = peer.unread_bytes
        self._unread[peer] = size_bytes, asyncio.get_running_loop().time()
        self.unread_bytes += size_bytes

    def write_resumed(self, peer: HttpPeer) -> None:
        """Stop counting a connection's unread response: the client has read enough, or is gone."""
        self.unread_bytes -= self._unread.pop(peer, (0, 0.0))[0]

    async def wait_for_capacity(self) -> None:
        """Before each chunk of a streamed list, wait while the unread responses of all clients exceed their limit.

        Raises Unavailable after the time limit.
        """
        if self.unread_bytes < self._unread_limit_bytes:
            return
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self.timeout_s
        self._update_unread(loop.time())
        while not self._free_chunks:
            if loop.time() > deadline:
                raise Unavailable(
                    "the server is busy, because too many clients are not reading their responses; try again"
                )
            await asyncio.sleep(CHECK_INTERVAL_S)
            self._update_unread(loop.time())
        self._free_chunks -= 1

    def _update_unread(self, now: float) -> None:
        """While a response waits for memory, recount unread bytes and close the connections of stalled clients.

        Runs at most once per CHECK_INTERVAL_S.
        """
        if now - self._updated_at < CHECK_INTERVAL_S:
            return
        self._updated_at = now
        for peer, (size_bytes, since) in list(self._unread.items()):
            if peer.unread_bytes < size_bytes:
                self.write_paused(peer)
            elif now - since > STALLED_TIMEOUT_S:
                self.close(peer, UNREAD)
        self._free_chunks = max(0, self._unread_limit_bytes - self.unread_bytes) // RESPONSE_CHUNK_BYTES

    def metrics(self) -> list[MetricSpec]:
        return [
            gauge(
                "wukong_http_unread_bytes",
                "Bytes of responses that clients have not read yet.",
                lambda: self.unread_bytes,
            ),
            gauge("wukong_http_connections", "Connections to the HTTP ports.", lambda: len(self._open)),
            counter(
                "wukong_http_connections_ended",
                "HTTP connections closed by this node, by cause: rejected (a limit was reached), slow (the slowest "
                "file transfer when a limit was reached), timeout or unread (the client did not read its responses).",
                lambda: self.closed,
                "why",
            ),
        ]


HTTP_CONNECTIONS: Final[web.AppKey[HttpConnections]] = web.AppKey("callers")
"""The HttpConnections of an application's listener."""


def pace_of(request: web.Request) -> Pace:
    return request.app[HTTP_CONNECTIONS].pace_of(cast(HttpPeer, request.protocol))
