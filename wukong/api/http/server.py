"""The listener that serves an aiohttp application on a port."""

import asyncio
import logging
import socket
from functools import partial

from aiohttp import web

from wukong.api.http.connections import HTTP_CONNECTIONS, HttpConnections
from wukong.api.http.log import aiohttp_logger
from wukong.api.http.parser import HttpRunner
from wukong.util.process import bind_sockets
from wukong.util.tasks import TaskSet

log = logging.getLogger(__name__)

_BACKLOG = 1_024
_STOP_TIMEOUT_S = 2.0
_CANCEL_TIMEOUT_S = 0.3


class ApiServer:
    """Serves an application on a port. Create it inside the running event loop.

    connections: shared by all HTTP servers of the node.
    """

    def __init__(self, app: web.Application, connections: HttpConnections | None = None) -> None:
        app[HTTP_CONNECTIONS] = connections = connections or HttpConnections()
        self._runner = HttpRunner(app, connections, access_log=None, logger=aiohttp_logger, handle_signals=False)
        self._adoptions = TaskSet()
        self._is_stopped = False

    async def start(self, host: str, port: int) -> int:
        """Listen on a host and port, where 0 lets the system choose. Returns the bound port. Raises OSError."""
        return await self.start_on_sockets(await asyncio.to_thread(bind_sockets, host, port))

    async def start_on_sockets(self, listeners: list[socket.socket]) -> int:
        """Listen on bound sockets, which `stop` closes. Returns their port. Raises OSError."""
        await self._runner.setup()
        try:
            for listener in listeners:
                await web.SockSite(self._runner, listener, backlog=_BACKLOG).start()
        except BaseException:
            await self._runner.cleanup()
            raise
        bound: int = self._runner.addresses[0][1]
        return bound

    async def start_without_listener(self) -> None:
        """Serve only connections that are adopted."""
        await self._runner.setup()

    def adopt(self, connection: socket.socket, first_data: bytes) -> None:
        """Serve a connection that another process has handed over, with what that has read of the next request."""
        self._adoptions.start(self._connect(connection, first_data))

    async def _connect(self, connection: socket.socket, first_data: bytes) -> None:
        try:
            if self._is_stopped:
                raise ConnectionAbortedError
            make = partial(self._runner.make_connection, first_data)
            await asyncio.get_running_loop().connect_accepted_socket(make, connection)
        except OSError:
            connection.close()

    async def stop(self, timeout_s: float = _STOP_TIMEOUT_S) -> None:
        """Stop listening, give open requests a moment to finish, then cancel them. Takes at most timeout_s."""
        self._is_stopped = True
        # aiohttp applies its timeout twice: until handlers finish, and until cancelled ones do.
        self._runner._shutdown_timeout = max(0.0, timeout_s - _CANCEL_TIMEOUT_S)
        cleanup = asyncio.get_running_loop().create_task(self._runner.cleanup(), name="api-stop")
        await asyncio.wait([cleanup], timeout=timeout_s)
        if cleanup.done():
            cleanup.result()
        else:
            log.warning("some HTTP requests did not finish within the shutdown timeout; shutting down without them")
            cleanup.cancel()
