"""Server process of a front, which accepts clients for the nodes and stores nothing (`cluster.role: proxy`).

It has client listeners, and an HTTP port for health checks and /metrics.
"""

import asyncio
import logging
import math
import time
from collections.abc import Iterator
from typing import Self

import msgspec
from aiohttp import web

from wukong.api.http import responses
from wukong.api.http.route import routes_of
from wukong.api.http.server import ApiServer
from wukong.api.monitoring.metrics import Metrics, build_registry
from wukong.api.options import ApiOptions
from wukong.api.request_handler import RequestHandler
from wukong.api.system import health_routes
from wukong.app.certificate import ServedCertificate
from wukong.app.node_core import BALANCER_POLL_LIMIT_S
from wukong.app.services import STOP_TIMEOUT_S
from wukong.config import Config
from wukong.config.reload import apply_reload
from wukong.config.values import OFF
from wukong.errors import wrap_listen_errors
from wukong.fronts.front import Front
from wukong.fronts.handshake import Addresses
from wukong.gateway.messages import TCP, WEBSOCKET, WSS
from wukong.util import process
from wukong.util.clock import Clock, SystemClock
from wukong.util.metrics import MetricSpec, counter, gauge, info_gauge, with_single_label
from wukong.util.tasks import cancel_and_wait

log = logging.getLogger("wukong")


class _PublicAccess:
    """Access policy of a front's HTTP port: no authentication, and 404 with the addresses of nodes for other routes."""

    def __init__(self, nodes: str) -> None:
        self._text = (
            "this is a front (a connection proxy), which only serves health checks and /metrics; send the request to "
            f"a node: {nodes}"
        )

    def refusal(self, request: web.Request) -> web.Response | None:
        is_known_route = request.match_info.http_exception is None
        return None if is_known_route else responses.error_response(self._text, http_status=404)

    def add_headers(self, request: web.Request, response: web.StreamResponse) -> None:
        pass

    def actor_name(self, request: web.Request) -> str:
        return ""


class FrontServer:
    """Starts, reloads and stops a front, a proxy that accepts clients for the nodes. Used like `Server`."""

    def __init__(self, config: Config, *, clock: Clock | None = None) -> None:
        self.config = config
        self.has_reload_failed = False
        """The configuration could not be read or applied after the last SIGHUP."""
        self.fatal: asyncio.Future[BaseException] = asyncio.get_running_loop().create_future()
        self.is_stuck = False
        self._clock = clock or SystemClock()
        self._front = Front(config, self._clock)
        self._certificate = ServedCertificate(config.wss_config, self._front.set_certificate)
        self._front.has_reload_failed = lambda: self.has_reload_failed or self._certificate.has_reload_failed
        self._http: ApiServer | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._balancer_seen_at = -math.inf
        self._is_draining = False

    async def start(self) -> Self:
        """Bind the client ports, serve /health and /metrics, and start connecting to nodes without waiting for one.

        Raises ListenError, ConfigError."""
        config, front = self.config, self._front
        wss_port = None
        with wrap_listen_errors("addr", config.tcp_addr):
            tcp_port = await front.bind(TCP, config.tcp_addr)
        with wrap_listen_errors("wsAddr", config.ws_addr):
            ws_port = await front.bind(WEBSOCKET, config.ws_addr)
        if config.wss_addr is not None:
            front.set_certificate(await self._certificate.read())
            with wrap_listen_errors("wssAddr", config.wss_addr):
                wss_port = await front.bind(WSS, config.wss_addr)
            self._tasks.append(asyncio.ensure_future(self._certificate.watch_files()))
        addresses = config.external_addresses(tcp_port=tcp_port, ws_port=ws_port, wss_port=wss_port)
        front.addresses = Addresses(addresses.tcp_addr, addresses.ws_addr, addresses.wss_addr, config.intranet.tcp_addr)
        await self._serve_http()
        front_task = asyncio.ensure_future(front.run())
        front_task.add_done_callback(self._front_ended)
        self._tasks.append(front_task)
        return self

    def _front_ended(self, front_task: asyncio.Task[None]) -> None:
        """Done callback of the front's main task: ends the process if it crashed, as it would never reconnect."""
        if not front_task.cancelled() and (error := front_task.exception()) is not None:
            log.error(
                "this front (connection proxy) exits because of an unexpected error; start it again", exc_info=error
            )
            self.fatal.set_result(error)

    @property
    def _seeds(self) -> str:
        return ", ".join(map(str, self.config.cluster.seeds))

    async def _serve_http(self) -> None:
        config = self.config
        options = ApiOptions(health=self._health)
        access = _PublicAccess(self._seeds)
        request_handler = RequestHandler(options, access)
        app = request_handler.create_app()
        app.add_routes(health_routes(options))
        app.add_routes(routes_of(Metrics(build_registry([*self._metrics(), *request_handler.metrics()]))))
        self._http = ApiServer(app)
        with wrap_listen_errors("httpAddr", config.http_addr):
            port = await self._http.start(config.http_addr.host, config.http_addr.port)
        log.info("front %d: health and metrics at http://%s:%d", config.cluster.node_id, config.http_addr.host, port)

    def log_addresses(self) -> None:
        addresses = self._front.addresses
        log.info("ready: tcp %s, websocket %s, for nodes %s", addresses.tcp, addresses.ws, self._seeds)

    def describe_state(self) -> str:
        """Describe the front's state, for `systemctl status`."""
        return self._health(by_balancer=False) or "serving clients"

    def _health(self, by_balancer: bool) -> str:
        if by_balancer:
            self._balancer_seen_at = self._clock.monotonic()
        if self._is_draining:
            return "the front is stopping"
        # The ports open a moment after a node has accepted the front, or later if another program has taken one.
        return self._front.problem or ("" if self._front.is_open else "the front's client ports are not open")

    def _metrics(self) -> Iterator[MetricSpec]:
        front = self._front
        yield info_gauge(self.config.cluster.node_id)
        yield gauge("wukong_serving", "1 while this node or front serves clients.", lambda: not self._health(False))
        yield gauge("wukong_connections", "Open client connections.", lambda: front.connection_count)
        yield counter(
            "process_cpu_seconds", "CPU time used by this node and its workers, or by this front.", time.process_time
        )
        yield gauge(
            "process_resident_memory_bytes",
            "Resident memory of this node and its workers, or of this front.",
            process.resident_bytes,
        )
        yield gauge(
            "process_open_fds",
            "Open file descriptors. With workers, the highest count of any process.",
            process.open_file_count,
        )
        yield counter(
            "wukong_links",
            "Traffic on connections to other nodes: messages, frames, bytes and rejections.",
            lambda: with_single_label(msgspec.structs.asdict(front.link_counters)),
            "figure",
        )
        yield from self._certificate.metrics()

    async def reload(self, config: Config) -> list[str]:
        """Apply a reloaded configuration to the running front, after SIGHUP. Returns a log line per changed key."""
        self.config, lines = apply_reload(self.config, config)
        self._front.apply_config(self.config)
        if self.config.wss_addr is not None:
            await self._certificate.reload(self.config.wss_config)
        return lines

    def start_draining(self) -> float:
        """Make /health fail before a stop. Returns the seconds to keep serving until load balancers notice, or 0."""
        self._is_draining = True
        delay_ms = self.config.wukong.stop_delay_ms
        is_balanced = self._clock.monotonic() - self._balancer_seen_at <= BALANCER_POLL_LIMIT_S
        return delay_ms / 1000 if is_balanced and delay_ms != OFF else 0.0

    async def stop(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        self._is_draining = True
        await self._front.stop(min(timeout_s, STOP_TIMEOUT_S))
        await cancel_and_wait(self._tasks)
        if self._http is not None:
            await self._http.stop(STOP_TIMEOUT_S / 2)
