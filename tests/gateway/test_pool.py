"""GatewayPool with its local gateway, and how it shares connections among the gateways of workers."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.gateway.fakes import FakeSessions, group_view, make_view
from tests.support.certificates import write_certificate
from tests.support.connection import Closed, Connection, connect_packet
from tests.support.waiting import until
from wukong.channel.schema.ids import ChannelId
from wukong.config import Address, Config
from wukong.config.keys import WssConfig, WukongConfig
from wukong.config.tls import read_certificate
from wukong.constants import SYNC_ONCE
from wukong.dispatch.delivery_history import DeliveryHistory
from wukong.dispatch.gateway import SESSION_NUMBER_STEP, Place
from wukong.gateway.messages import SendRequest
from wukong.gateway.pool.local import LocalGateway
from wukong.gateway.pool.metrics import gateway_metrics
from wukong.gateway.pool.pool import GatewayPool
from wukong.gateway.retransmission import Totals
from wukong.limits import MIB
from wukong.protocol.packets import Disconnect, Recvack, Send, Sendack
from wukong.util.clock import SystemClock

COUNT = 2
UNAUTHENTICATED_LIMIT = 5


class Environment:
    def __init__(self, count: int, cert_file: Path, key_file: Path) -> None:
        self.config = config = Config(
            wukong=WukongConfig(workers=count, unauthenticated_connections=UNAUTHENTICATED_LIMIT),
            wss_addr=Address("127.0.0.1", 0),
            wss_config=WssConfig(cert_file=str(cert_file), key_file=str(key_file)),
        )
        self.certificate = read_certificate(str(cert_file), str(key_file))
        self.sessions = FakeSessions()
        self.deliveries = DeliveryHistory(MIB)
        self.gateway = GatewayPool(config, clock=SystemClock(), deliveries=self.deliveries)
        self.sessions.gateway = self.gateway  # type: ignore[assignment]
        self.ports: dict[str, int] = {}
        self.workers: list[LocalGateway] = []
        self.clients: list[Connection] = []

    async def start(self) -> None:
        self.gateway.start(self.sessions)
        self.ports = {
            "tcp": await self.gateway.listen_tcp("127.0.0.1", 0),
            "ws": await self.gateway.listen_websocket("127.0.0.1", 0),
            "wss": await self.gateway.listen_websocket("127.0.0.1", 0, certificate=self.certificate),
        }
        await until(lambda: self.gateway.is_open)
        for index in range(self.config.wukong.workers):
            await self.add_worker(2 + index)

    async def add_worker(self, number: int) -> None:
        """Add a gateway in this process in the place of a worker's."""
        worker = LocalGateway(number, self.gateway.handle_message, self.config, SystemClock())
        self.workers.append(worker)
        self.gateway.add_worker(worker)
        await until(lambda: worker.is_serving)

    async def connect(self, uid: str, kind: str = "tcp") -> tuple[int, Connection]:
        """Log in. Returns the session's number and the client."""
        tls = None
        if kind == "wss":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname = False
            tls.verify_mode = ssl.CERT_NONE
        client = await Connection.open(kind, self.ports[kind], tls=tls)
        self.clients.append(client)
        assert (await client.login(uid)).reason_code == 1
        return next(number for number, login in reversed(self.sessions.logins.items()) if login.uid == uid), client


with_and_without_workers = pytest.mark.parametrize("count", [0, COUNT])


@pytest.fixture
def count() -> int:
    return 0


@pytest.fixture
async def env(count: int, tmp_path: Path) -> AsyncIterator[Environment]:
    made = Environment(count, *write_certificate(tmp_path))
    await made.start()
    yield made
    for client in made.clients:
        client.abort()
    await made.gateway.stop()


async def test_clients_of_every_listener_exchange_messages(env: Environment) -> None:
    gateway, sessions = env.gateway, env.sessions
    clients = [await env.connect(kind, kind) for kind in ("tcp", "ws", "wss")]
    numbers = [number for number, _ in clients]
    for number, client in clients:
        assert sessions.logins[number].peer == client.writer.get_extra_info("sockname")
        client.send_bytes(client.message(7, b"hello"))
        ack = await client.packet()
        assert isinstance(ack, Sendack) and (ack.client_seq, ack.reason_code) == (7, 1)
    assert [(number, uid, packet.payload) for number, uid, packet in sessions.sends] == [
        (number, uid, b"hello") for number, uid in zip(numbers, ("tcp", "ws", "wss"), strict=True)
    ]
    gateway.deliver(group_view(1), numbers, None)
    command = Place(ChannelId(2, "room"), 2)
    gateway.deliver(group_view(2, SYNC_ONCE), numbers, command)
    written = asyncio.Event()
    gateway.call_when_written(written.set)
    for _, client in clients:
        for seq in (1, 2):
            recv = await client.recv()
            assert (recv.message_seq, recv.payload, recv.channel_id) == (seq, b"to all", "room")
            client.send_packet(Recvack(recv.flags, recv.message_id, seq))
    await asyncio.wait_for(written.wait(), 60)
    # RECVACKs of command messages move the user's position, so they go to the core.
    await sessions.until(lambda: len(sessions.confirmations) == len(clients))
    assert sorted(sessions.confirmations) == [(number, command) for number in sorted(numbers)]
    await until(lambda: gateway.totals == Totals(tracked=6, in_time=6))
    (page,) = env.deliveries.pages()
    assert sorted(mark.session for mark in page.acknowledged.find(5001)) == sorted(numbers)
    await until(lambda: gateway.counters.in_messages == 3 and gateway.connection_count == 3)
    assert gateway.counters.out_messages == 6
    metrics: dict[str, Any] = {metric.name: metric.read() for metric in gateway_metrics(gateway)}
    assert metrics["wukong_connections"] == 3
    assert metrics["wukong_logins_refused"] == {("2",): 0}
    infos = await gateway.session_infos([*numbers, 1 + 99 * SESSION_NUMBER_STEP])
    assert [info and (info.in_messages, info.out_messages) for info in infos] == [(1, 2)] * 3 + [None]
    gateway.end_session(numbers[0], reason=12, text="go", close_after_ms=0)
    assert await clients[0][1].packet() == Disconnect(12, "go")
    gateway.disconnect(numbers[1])
    with pytest.raises(Closed) as closed:
        await clients[1][1].packet()
    assert closed.value.code == 1013
    await sessions.until(lambda: len(sessions.logouts) == 2)
    assert {number for number, _ in env.sessions.ends} == set(numbers[:2])


@pytest.mark.parametrize("count", [COUNT])
async def test_new_clients_go_to_the_worker_with_the_fewest(env: Environment) -> None:
    for kind, worker in zip(("tcp", "ws", "wss", "tcp"), 2 * env.workers, strict=True):
        number, _ = await env.connect("alice", kind)
        assert number % SESSION_NUMBER_STEP == worker.number
        # A heartbeat during the handshake counts the socket as arrived, but not yet as a connection.
        worker.refresh_heartbeat()


@pytest.mark.parametrize("count", [COUNT])
async def test_a_worker_that_ends_only_disconnects_its_own_clients(env: Environment) -> None:
    (first, alice), (_, bob) = [await env.connect(uid) for uid in ("alice", "bob")]
    env.workers[0].set_ended("ended by a test")
    with pytest.raises((Closed, ConnectionError)):
        await alice.packet()
    await env.sessions.until(lambda: bool(env.sessions.logouts))
    await bob.ping()
    assert env.sessions.logouts == [(first, "alice")]
    await env.add_worker(env.workers[0].number)
    assert (await env.connect("alice", "wss"))[0] == first + SESSION_NUMBER_STEP, "session numbers are never reused"


@pytest.mark.parametrize("count", [COUNT])
async def test_the_other_workers_and_at_last_the_local_gateway_take_the_place_of_a_worker(env: Environment) -> None:
    for worker, successor in zip(env.workers, (env.workers[1], env.gateway.local), strict=True):
        worker.set_ended("ended by a test")
        for uid in ("alice", "bob"):
            assert (await env.connect(uid))[0] % SESSION_NUMBER_STEP == successor.number


@with_and_without_workers
async def test_the_limit_on_unauthenticated_connections_covers_all_workers(env: Environment) -> None:
    gateway = env.gateway
    await env.connect("alice")
    env.clients += [await Connection.open("tcp", env.ports["tcp"]) for _ in range(UNAUTHENTICATED_LIMIT + 2)]
    await until(lambda: gateway.connection_count == 1 + UNAUTHENTICATED_LIMIT)
    assert gateway.counters.rejected == 2


@with_and_without_workers
async def test_disconnect_all_covers_all_workers_and_pending_logins(env: Environment) -> None:
    _, alice = await env.connect("alice")
    env.sessions.gate.clear()
    waiting = asyncio.create_task(env.connect("bob"))
    await env.sessions.until(lambda: len(env.sessions.logins) == 2)
    env.gateway.disconnect_all()
    alice.send_bytes(alice.message(1))
    with pytest.raises((Closed, ConnectionError)):
        await alice.packet()
    _, bob = await waiting
    with pytest.raises((Closed, ConnectionError)):
        await bob.packet()
    await env.sessions.until(lambda: len(env.sessions.logouts) == 2)
    env.sessions.gate.set()
    await env.connect("carol")


@with_and_without_workers
async def test_the_core_controls_listeners_and_pending_logins(env: Environment) -> None:
    env.sessions.gate.clear()
    client = await Connection.open("tcp", env.ports["tcp"])
    env.clients.append(client)
    client.send_packet(connect_packet())
    await env.sessions.until(lambda: bool(env.sessions.logins))
    env.gateway.close_listeners()
    assert not env.gateway.is_open
    await client.accepted_then_closed()
    assert env.gateway.counters.logins == 0
    env.sessions.gate.set()
    env.gateway.open_listeners()
    await until(lambda: env.gateway.is_open)
    await env.connect("bob")


async def test_sends_wait_in_order_while_the_log_is_congested(env: Environment) -> None:
    _, alice = await env.connect("alice")
    env.sessions.congested = True
    for seq in range(1, 11):
        alice.send_bytes(alice.message(seq))
    await until(lambda: bool(env.sessions.congestion_callbacks))
    assert env.sessions.sends == []
    env.sessions.end_congestion()
    await alice.expect_sendacks(10)


async def test_a_send_that_arrives_as_the_congestion_ends_stays_behind_the_held_ones(env: Environment) -> None:
    number, _ = await env.connect("alice")
    held, new = (SendRequest(number, 0.0, Send(0, 0, seq, str(seq), "room", 2, payload=b"hi")) for seq in (1, 2))
    env.sessions.congested = True
    env.gateway.handle_message(env.gateway.local, held)
    env.sessions.end_congestion()
    env.gateway.handle_message(env.gateway.local, new)
    await env.sessions.until(lambda: len(env.sessions.sends) == 2)
    assert [packet.client_seq for _, _, packet in env.sessions.sends] == [1, 2]


async def test_the_message_that_overflows_a_send_queue_is_reported_with_those_before_it(env: Environment) -> None:
    seqs: list[int] = []
    env.gateway.unacknowledged = SimpleNamespace(is_enabled=True, add=lambda *report, **flags: seqs.extend(report[3]))
    await until(lambda: env.gateway._core_status.wants_unacknowledged)
    number, _ = await env.connect("bob")
    for seq in range(1, 201):
        env.gateway.deliver(make_view(seq, bytes(60_000)), [number], None)
    await env.sessions.until(lambda: (number, "slow") in env.sessions.ends)
    assert sorted(seqs) == list(range(1, 201))
