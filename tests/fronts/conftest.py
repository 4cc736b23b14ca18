"""Fixtures: nodes and fronts in one process, connected by real links on loopback. The nodes have a fake core."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
import uvloop

from tests.gateway.fakes import FakeSessions
from tests.support.connection import Connection
from tests.support.ports import free_port
from tests.support.waiting import until
from wukong.cluster.links.links import Links
from wukong.config import Address, Config
from wukong.config.keys import ClusterConfig, MessageRetryConfig
from wukong.config.values import NodeAddress
from wukong.dispatch.delivery_history import DeliveryHistory
from wukong.fronts.front import Front
from wukong.fronts.fronts import Fronts
from wukong.gateway.messages import TCP, WEBSOCKET
from wukong.gateway.pool.pool import GatewayPool
from wukong.limits import MIB
from wukong.util.clock import SystemClock
from wukong.util.tasks import cancel_and_wait as cancel_tasks

SECRET = "correct horse battery staple"
HOST = "127.0.0.1"


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    return {"uvloop": uvloop.new_event_loop}


class Node:
    """The parts of a node that serve clients and fronts."""

    def __init__(self, number: int) -> None:
        config = Config(
            cluster=ClusterConfig(node_id=number),
            conn_idle_time_ms=77_000,
            message_retry=MessageRetryConfig(interval_ms=60_000),
        )
        self.number = number
        self.deliveries = DeliveryHistory(MIB)
        self.gateway = GatewayPool(config, clock=SystemClock(), deliveries=self.deliveries)
        self.sessions = FakeSessions()
        self.sessions.gateway = self.gateway
        self.fronts = Fronts(self.gateway, config, SystemClock())
        self.links = Links(node_id=number, secret=SECRET, handler=self)  # type: ignore[arg-type]
        self.port = 0

    async def start(self, port: int = 0) -> None:
        self.gateway.start(self.sessions)  # type: ignore[arg-type]
        await self.gateway.listen_tcp(HOST, 0)
        self.links.accept_front = self.fronts.accept
        self.port = await self.links.listen(HOST, port or free_port())
        await until(lambda: self.gateway.is_open)

    @property
    def seed(self) -> NodeAddress:
        return NodeAddress(self.number, HOST, self.port)

    async def stop(self) -> None:
        await self.gateway.stop()
        await self.links.stop()


class RunningFront:
    def __init__(self, number: int, seeds: tuple[NodeAddress, ...], secret: str, old: tuple[str, ...]) -> None:
        cluster = ClusterConfig(node_id=number, seeds=seeds, secret=secret, old_secret=old, role="proxy")
        self.front = Front(Config(cluster=cluster), SystemClock())
        self.ports: dict[str, int] = {}

    async def start(self) -> None:
        for kind, listener in (("tcp", TCP), ("ws", WEBSOCKET)):
            self.ports[kind] = await self.front.bind(listener, Address(HOST, 0))
        self.task = asyncio.create_task(self.front.run())

    async def until_serving(self) -> None:
        await until(lambda: not self.front.problem and self.front.is_open)

    async def kill(self) -> None:
        """End the front like a killed process: without any message."""
        self.task.cancel()
        node_link = self.front.node_link
        assert node_link is not None and node_link.runner is not None
        node_link.link.abort()
        for endpoint in node_link.runner.gateway.timer_wheel.entries():
            endpoint.abort()  # type: ignore[attr-defined]

    async def stop(self) -> None:
        await self.front.stop(1.0)
        await cancel_tasks([self.task])


class Environment:
    def __init__(self) -> None:
        self.nodes: list[Node] = []
        self.fronts: list[RunningFront] = []
        self.clients: list[Connection] = []

    async def node(self, number: int, port: int = 0) -> Node:
        node = Node(number)
        self.nodes.append(node)
        await node.start(port)
        return node

    async def front(
        self, *seeds: NodeAddress, number: int = 900, secret: str = SECRET, old_secrets: tuple[str, ...] = ()
    ) -> RunningFront:
        front = RunningFront(number, seeds, secret, old_secrets)
        self.fronts.append(front)
        await front.start()
        return front

    async def serving_front(self, *seeds: NodeAddress, **options: Any) -> RunningFront:
        front = await self.front(*seeds, **options)
        await front.until_serving()
        return front

    async def connect(self, front: RunningFront, uid: str, kind: str = "tcp") -> Connection:
        client = await Connection.open(kind, front.ports[kind])
        self.clients.append(client)
        assert (await client.login(uid)).reason_code == 1
        return client

    async def stop(self) -> None:
        for client in self.clients:
            client.abort()
        for part in (*self.fronts, *self.nodes):
            await part.stop()


@pytest.fixture
async def env() -> AsyncIterator[Any]:
    made = Environment()
    yield made
    await made.stop()
