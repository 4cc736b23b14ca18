"""The product's gateway workers, without processes and sockets. Without `workers`, one runs in the core. Pipes have
latency, and workers die at random, losing the data in their pipes."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from wukong.config import Config
from wukong.config.keys import WukongConfig
from wukong.gateway.core import CoreClient
from wukong.gateway.messages import StartWorker, ToGateway
from wukong.gateway.pool.handle import MessageHandler, WorkerProcess
from wukong.gateway.pool.local import LocalGateway
from wukong.gateway.pool.pool import GatewayPool
from wukong.gateway.pool.runner import Worker
from wukong.limits import MIB
from wukong.util.pipe import Pipe

if TYPE_CHECKING:
    from tests.simulation.clients import Wire
    from tests.simulation.server import Server, SimGateway
    from wukong.dispatch.login import Login

DEATH_EVERY_S = 8.0


class SimTransport:
    """One direction of a pipe: delivers bytes in order, after a random delay."""

    def __init__(self, server: "Server", to: Pipe[Any]) -> None:
        self._server = server
        self._to = to
        self._at = 0.0
        self.other: SimTransport
        self._is_closed = False

    def write(self, data: bytes) -> None:
        loop, rng = self._server.loop, self._server.rng
        self._at = max(
            loop.time() + rng.choice((0.0, rng.uniform(0.0, 0.002), rng.uniform(0.0, 0.05))), self._at + 1e-7
        )
        loop.call_at(self._at, self._arrive, data)

    def _arrive(self, data: bytes) -> None:
        if not self._is_closed:
            self._to.data_received(data)

    def is_closing(self) -> bool:
        return self._is_closed

    def abort(self) -> None:
        if not self._is_closed:
            self._is_closed = self.other._is_closed = True
            for each in (self, self.other):
                self._server.loop.call_soon(each._to.connection_lost, None)

    def set_write_buffer_limits(self, high: int) -> None: ...


class SimInProcessWorker(LocalGateway):
    def __init__(self, server: "Server", number: int, on_message: MessageHandler) -> None:
        super().__init__(number, on_message, server.clock, self._make_gateway)
        self._server = server
        self.gateway: SimGateway | None = None

    def _make_gateway(self, config: Config, clock: Any, core: CoreClient, numbers: Iterator[int]) -> Any:
        from tests.simulation.server import SimGateway

        self.gateway = SimGateway(self._server, core, numbers)
        return self.gateway


class SimWorker(WorkerProcess):
    def __init__(self, server: "Server", number: int, on_message: MessageHandler) -> None:
        super().__init__(number, on_message)
        self._server = server
        self._remote: Worker | None = None
        self.gateway: SimGateway | None = None

    async def start(self, begin: StartWorker) -> None:
        await asyncio.sleep(self._server.rng.uniform(0.0, 0.3))
        other: Pipe[ToGateway] = Pipe(
            ToGateway, self._handle_message, on_closed=self.die, on_full_changed=lambda: None, limit_bytes=MIB
        )
        here, there = SimTransport(self._server, other), SimTransport(self._server, self.pipe)
        here.other, there.other = there, here
        self._other = other
        self.pipe.connection_made(here)  # type: ignore[arg-type]
        other.connection_made(there)  # type: ignore[arg-type]
        self._send_config(begin)

    def _handle_message(self, message: ToGateway) -> None:
        if isinstance(message, StartWorker):
            self._remote = Worker(message, self._other, self._server.clock, make_gateway=self._make_gateway)
        elif self._remote is not None:
            self._remote.handle_message(message)

    _make_gateway = SimInProcessWorker._make_gateway

    def die(self) -> None:
        """Kill the worker. Its clients are disconnected immediately; the core detects it later."""
        gateway, self.gateway = self.gateway, None
        if gateway is not None:
            gateway.disconnect_all()
        if self._remote is not None:
            self._remote.cancel_tasks()
        self._other.abort()


class SimWorkers(GatewayPool):
    def __init__(self, server: "Server") -> None:
        self._server = server
        retry = server.tuning.retry
        config = Config(wukong=WukongConfig(workers=server.world.workers))
        retrying = replace(
            config.message_retry,
            interval_ms=retry.interval_ms,
            scan_interval_ms=int(server.tuning.retry_scan_s * 1000),
            max_count=retry.max_count,
        )
        super().__init__(
            replace(config, message_retry=retrying),
            clock=server.clock,
            deliveries=None,
            make_worker=partial(SimWorker if server.world.workers else SimInProcessWorker, server),
        )

    @property
    def gateways(self) -> "list[SimGateway]":
        return [each.gateway for each in self._workers if each is not None and each.gateway is not None]

    @property
    def by_number(self) -> dict[int, Any]:
        return {number: socket for gateway in self.gateways for number, socket in gateway.by_number.items()}

    def begin(self) -> None:
        self.start(self._server.sessions)
        if self._server.world.workers:
            self._server.loop.create_task(self._keep_killing(), name="kill workers")

    async def _keep_killing(self) -> None:
        server = self._server
        while True:
            await asyncio.sleep(server.rng.expovariate(1 / DEATH_EVERY_S))
            worker = server.rng.choice(self._workers)
            if isinstance(worker, SimWorker) and worker.gateway is not None and not server.world.load_paused:
                server.world.counts["worker died"] += 1
                worker.die()

    # -- called by clients

    def accept(self, wire: "Wire", login: "Login") -> None:
        gateways = self.gateways
        if gateways:
            self._server.rng.choice(gateways).accept(wire, login)
        else:
            wire.to_client("closed")

    def received(self, wire: "Wire", what: str, value: Any) -> None:
        for gateway in self.gateways:
            gateway.received(wire, what, value)

    def client_closed(self, wire: "Wire") -> None:
        for gateway in self.gateways:
            gateway.client_closed(wire)

    # -- called by the node

    def break_all(self, why: str) -> None:
        self._server.world.counts["sessions broken off"] += len(self.by_number)
        self._server.world.counts["snapshot closes clients" if "snapshot" in why else "fenced"] += 1
        self._server.sessions.end_all()
        self.disconnect_all()

    def shut(self) -> None:
        for gateway in self.gateways:
            gateway.disconnect_all()
