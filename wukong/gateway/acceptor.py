"""Turns accepted sockets into endpoints: TLS handshakes, and PROXY headers in front of them."""

import asyncio
import logging
import socket
import ssl
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Final

from wukong.gateway.context import GatewayContext
from wukong.gateway.endpoint import Endpoint
from wukong.protocol import proxy
from wukong.protocol.proxy import BadProxyHeader, ProxyAddress
from wukong.protocol.wrong_port import refuse_if_http
from wukong.util import process
from wukong.util.tasks import TaskSet

log = logging.getLogger(__name__)

_STOP_TIMEOUT_S: Final = 0.2


class Acceptor:
    """Creates an endpoint for each accepted socket: at once, or for wss after its PROXY header and TLS handshake.

    Its tasks are never cancelled: asyncio would close the transport without calling the endpoint's connection_lost."""

    def __init__(self, context: GatewayContext) -> None:
        self._context = context
        self._tasks = TaskSet()
        # Oldest first.
        self._handshakes: dict[asyncio.Task[None], socket.socket] = {}

    def accept(self, client_socket: socket.socket, *, in_websocket: bool, tls: ssl.SSLContext | None) -> None:
        if not process.can_accept_client(client_socket.fileno()):
            self._context.counters.rejected += 1
            client_socket.close()
            return
        if tls is None:
            self._create_endpoint(client_socket, in_websocket)
            return
        task = self._tasks.start(self._create_tls_endpoint(client_socket, in_websocket, tls), "TLS handshake")
        task.add_done_callback(lambda done: self._handshakes.pop(done, None))
        self._handshakes[task] = client_socket
        if len(self._handshakes) > self._context.options.unauthenticated_limit:
            self._context.counters.rejected += 1
            _abort_handshake(self._handshakes.pop(next(iter(self._handshakes))))

    async def stop(self) -> None:
        """Abort pending TLS handshakes at shutdown, and wait briefly for their tasks.

        Sockets that have just become endpoints are closed by the endpoints."""
        for client_socket in self._handshakes.values():
            _abort_handshake(client_socket)
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=_STOP_TIMEOUT_S)

    def _create_endpoint(self, client_socket: socket.socket, in_websocket: bool) -> None:
        """Create the endpoint of a socket without TLS, by driving asyncio's coroutine without a task.

        A task would cost more than its work when thousands connect at once.

        `connect_accepted_socket` awaits once, after creating the connection, until the next event loop iteration."""
        connecting = self._context.loop.connect_accepted_socket(
            lambda: Endpoint(self._context, in_websocket), client_socket
        )
        try:
            next_iteration: asyncio.Future[None] = connecting.send(None)
        except OSError:
            client_socket.close()
        else:
            next_iteration.add_done_callback(partial(_finish_connecting, connecting))

    async def _create_tls_endpoint(self, client_socket: socket.socket, in_websocket: bool, tls: ssl.SSLContext) -> None:
        """Read a PROXY header, which precedes the TLS handshake, then do the handshake and create the endpoint."""
        context = self._context
        timeout_s = context.options.handshake_timeout_ms / 1000
        is_handed_over = False
        client_socket.setblocking(False)
        try:
            async with asyncio.timeout(timeout_s):
                source = await self._read_proxy_header(client_socket)
            is_handed_over = True
            await context.loop.connect_accepted_socket(
                lambda: Endpoint(context, in_websocket, source), client_socket, ssl=tls, ssl_handshake_timeout=timeout_s
            )
        except BadProxyHeader:
            with suppress(OSError):
                context.proxy_header_log.log_invalid(client_socket.getpeername()[0])
        except (OSError, TimeoutError) as error:
            log.debug("a TLS handshake failed: %s", error)
        finally:
            if not is_handed_over:
                client_socket.close()

    async def _read_proxy_header(self, client_socket: socket.socket) -> ProxyAddress | None:
        """Read the client's address from a PROXY header, if there is one. Leaves all other data in the socket."""
        consumed = b""
        while True:
            await self._wait_readable(client_socket)
            peeked = client_socket.recv(proxy.HEADER_LIMIT_BYTES, socket.MSG_PEEK)
            if not peeked:
                raise ConnectionResetError("the client closed the connection before its TLS handshake")
            if not proxy.could_be_header(consumed + peeked):
                if consumed:
                    raise BadProxyHeader("the connection starts with an invalid PROXY protocol header")
                if refusal := refuse_if_http(peeked, "wss://"):
                    client_socket.recv(len(peeked))  # unread, it would make the close a reset, which loses the answer
                    client_socket.send(refusal)
                    raise ConnectionResetError("the client sent a plain HTTP request to a port that requires TLS")
                return None
            header = proxy.read_header(consumed + peeked)
            if header is not None:
                client_socket.recv(header.size_bytes - len(consumed))
                return header.source
            consumed += client_socket.recv(len(peeked))

    async def _wait_readable(self, client_socket: socket.socket) -> None:
        loop = self._context.loop
        ready = asyncio.Event()
        loop.add_reader(client_socket, ready.set)
        try:
            await ready.wait()
        finally:
            loop.remove_reader(client_socket)


def _finish_connecting(connecting: Coroutine[Any, Any, object], future: asyncio.Future[None]) -> None:
    with suppress(StopIteration, OSError):
        connecting.send(None)


def _abort_handshake(client_socket: socket.socket) -> None:
    """End a pending TLS handshake as if the client had disconnected: at shutdown, or when too many are pending."""
    with suppress(OSError):
        client_socket.shutdown(socket.SHUT_RDWR)
