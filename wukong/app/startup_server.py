"""HTTP server of a node that is starting: reports what the node waits for.

When the node is ready, the API takes over the listening sockets, so that no connection is refused in between.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import ExitStack

import msgspec
from aiohttp import web

from wukong.api.access.auth import AccountLogins, ApiAccess, OperatorTokens
from wukong.api.access.secret_files import OPERATOR_TOKEN_FILE, load_or_create_secret
from wukong.api.http.server import ApiServer
from wukong.api.monitoring.health_rules import check_cluster
from wukong.api.monitoring.status import ClusterStatus, NodeStatus, RejectedProcess
from wukong.api.options import ApiOptions
from wukong.api.request_handler import AccessPolicy
from wukong.api.startup_app import build_startup_app
from wukong.cluster.controller import leaderless_gauge
from wukong.cluster.network import Network
from wukong.cluster.refusals import Refusal
from wukong.config import Address, Config
from wukong.console.manager import ManagerAccess
from wukong.errors import ListenError, wrap_listen_errors
from wukong.util.clock import Clock
from wukong.util.metrics import MetricSpec, gauge, info_gauge
from wukong.util.process import bind_sockets
from wukong.util.tasks import cancel_and_wait

OPEN_DELAY_S = 0.5
"""A start that is faster than this does without the startup server."""


class _StatusPageAccess(ManagerAccess):
    def refusal(self, request: web.Request) -> web.Response | None:
        """Serve the page at `/` without a token, as the console does."""
        return None if request.path == "/" else super().refusal(request)


class StartupServer:
    """Temporary HTTP server on the API and manager ports that reports what a slowly starting node waits for.

    status: returns the answer to GET /cluster/status. count_leaderless_slots: for /metrics. Both are replaced when the
    cluster's state is known."""

    def __init__(self, config: Config, network: Network, clock: Clock) -> None:
        self.status: Callable[[], Awaitable[bytes]] = self._status
        self.count_leaderless_slots: Callable[[], int] = lambda: network.peer_directory.own_info.slots
        self._config = config
        self._network = network
        self._clock = clock
        self._operators = OperatorTokens()
        self._open: dict[str, tuple[ApiServer, list[socket.socket]]] = {}

    async def run_while_listening[T](self, work: Awaitable[T]) -> T:
        """Await a step of the node's start; if it takes long, open the HTTP ports to report what the node waits for.

        Raises the errors of that step, and ListenError."""
        task = asyncio.ensure_future(work)
        try:
            if not self._open:
                await asyncio.wait([task], timeout=OPEN_DELAY_S)
                if not task.done():
                    await self._open_all()
            return await asyncio.shield(task)
        finally:
            if not task.done():
                await cancel_and_wait([task])

    async def apply_config(self, config: Config) -> None:
        """Load the manager tokens that protect the startup status, before its ports open and at each reload."""
        own_token = await asyncio.to_thread(load_or_create_secret, config.data_dir / OPERATOR_TOKEN_FILE)
        self._operators.apply_config(config, own_token)

    async def release_sockets(self, key: str) -> list[socket.socket]:
        """Stop serving the startup status on one port, and hand its open listening sockets over to the real server.

        key: configuration key of the address. Returns no sockets if it was not open."""
        if key not in self._open:
            return []
        server, sockets = self._open.pop(key)
        await server.stop()
        return sockets

    async def stop(self) -> None:
        for key in list(self._open):
            for listening in await self.release_sockets(key):
                listening.close()

    async def _open_all(self) -> None:
        config = self._config
        logins = AccountLogins([], key=b"", issuer="", expire_ms=0, clock=self._clock)
        await self._serve("httpAddr", config.http_addr, ApiAccess(self._operators, logins))
        if config.manager.on:
            try:
                await self._serve("manager.addr", config.manager.addr, _StatusPageAccess(self._operators, logins))
            except ListenError:
                # `Services` reports it when the node is ready.
                if not config.is_listener_optional("manager.addr"):
                    raise

    async def _serve(self, key: str, addr: Address, access: AccessPolicy) -> None:
        options = ApiOptions(
            operators=self._operators,
            health=lambda by_balancer: self._wait_reason(),
            lacks_data=lambda: self._network.lacks_data,
        )
        app = build_startup_app(
            options,
            access,
            node=self._config.cluster.node_id,
            wait_reason=self._wait_reason,
            status=self._current_status,
            metrics=self._metrics(),
            is_outside=lambda: bool(self._network.removal) or self._network.refusal not in (None, Refusal.NEW_DISK),
        )
        server = ApiServer(app)
        with wrap_listen_errors(key, addr), ExitStack() as close_on_error:
            sockets = await asyncio.to_thread(bind_sockets, addr.host, addr.port)
            await server.start_on_sockets([close_on_error.enter_context(listening).dup() for listening in sockets])
            close_on_error.pop_all()
        self._open[key] = server, sockets

    def _wait_reason(self) -> str:
        return self._network.startup_status or "it starts"

    def _metrics(self) -> list[MetricSpec]:
        serving = gauge("wukong_serving", "1 while this node or front serves clients.", lambda: 0)
        leaderless = leaderless_gauge(lambda: self.count_leaderless_slots())  # noqa: PLW0108 - it is replaced later
        return [info_gauge(self._config.cluster.node_id), serving, leaderless, *self._network.metrics()]

    async def _current_status(self) -> bytes:
        return await self.status()

    async def _status(self) -> bytes:
        peer_directory, own = self._network.peer_directory, self._config.cluster.node_id
        addresses = {node.node_id: node.address for node in self._config.cluster.init_nodes}
        connected = {own, *peer_directory.reached_nodes}
        nodes = [
            NodeStatus(
                id=node,
                addr=peer_directory.own_info.addr if node == own else addresses.get(node, ""),
                api_url="",
                disk="",
                state="unknown",
                connected=node in connected,
                leads=0,
                lag_entries=0,
            )
            for node in sorted({*addresses, *connected})
        ]
        outdated = [
            RejectedProcess(info.node, info.addr, f"{info.disk:x}", Refusal.OUTDATED)
            for info in peer_directory.outdated_peers()
        ]
        status = ClusterStatus(
            "", own, nodes, [], awaits=self._wait_reason(), rejected=outdated, lacks_data=self._network.lacks_data
        )
        return msgspec.json.encode(msgspec.structs.replace(status, troubles=check_cluster(status)))
