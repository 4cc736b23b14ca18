"""Attackers with a connection, or between two nodes, while correct nodes continue to exchange messages."""

import asyncio
import logging
import random
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest

from tests.cluster.links.environment import HOST, Environment, Node, Peer, Wire, answer
from tests.support.waiting import until
from wukong.cluster.links.frames import frame
from wukong.cluster.links.handshake import HandshakeRefused
from wukong.cluster.links.kinds import FORWARD, NODE_INFO, RAFT

pytestmark = pytest.mark.timeout(180)


class Traffic:
    """Two correct nodes that answer every message with the next one."""

    def __init__(self, one: Node, two: Node) -> None:
        self.one = one
        self.two = two
        for node, other in ((one, 2), (two, 1)):
            node.on_event = lambda event, node=node, other=other: self._answer(event, node, other)  # type: ignore[misc]

    def _answer(self, event: tuple[object, ...], node: Node, other: int) -> None:
        if event[:2] == ("received", other):
            assert isinstance(event[4], int)
            node.links.send(other, RAFT, 1, event[4] + 1)

    def start(self) -> None:
        assert self.one.links.send(2, RAFT, 1, 0)

    async def check_progress(self) -> None:
        """Check that another hundred messages arrive, unchanged and complete, over the same links."""
        await self.two.wait_for_bodies(len(self.two.bodies(1)) + 50, 1)
        bodies = self.two.bodies(1)
        assert bodies == list(range(0, 2 * len(bodies), 2))
        for node, other in ((self.one, 2), (self.two, 1)):
            assert node.events.count(("connected", other)) == 1
            assert ("disconnected", other) not in node.events


@pytest.fixture
async def traffic(env: Environment) -> AsyncIterator[Traffic]:
    made = Traffic(*await env.pair(half_open_limit=32, handshake_timeout_ms=300))
    made.start()
    yield made
    await made.check_progress()
    # Stop it, so that no further messages arrive.
    made.two.on_event = made.one.on_event = lambda event: None


def seeded() -> random.Random:
    seed = random.getrandbits(32)
    print(f"seed {seed}")
    return random.Random(seed)


# --- attackers without the secret -----------------------------------------------------------------------------------


async def test_random_bytes_are_counted_and_closed(env: Environment, traffic: Traffic) -> None:
    rng = seeded()
    counters = traffic.one.links.counters
    before = counters.accepted
    for _ in range(80):
        peer = await env.bare(traffic.one.port)
        data = rng.randbytes(rng.choice((1, 4, 5, 50, 1_000, 100_000)))
        if rng.random() < 0.5:  # a plausible length
            data = frame(rng.choice((b"", b"WKIL")) + data[:100])
        for _ in range(rng.randrange(1, 4)):
            peer.writer.write(data)
            await asyncio.sleep(0)
        peer.finish()
        await peer.is_closed()
    assert counters.accepted == before + 80
    assert counters.oversized > 3
    assert counters.refused_malformed > 3
    assert counters.incoming_up == 1


async def test_an_interrupted_handshake_leaves_no_connection(env: Environment, traffic: Traffic) -> None:
    links = traffic.one.links
    hello = env.hello(node=2, target=1)
    for end in range(len(hello)):
        peer = await env.bare(traffic.one.port)
        peer.writer.write(hello[:end])
        await asyncio.sleep(0)
        peer.close()
    await until(lambda: len(links._connections) == 2)
    assert len(links._half_open) == 0


@pytest.mark.slow
async def test_a_slow_handshake_is_closed(env: Environment, traffic: Traffic) -> None:
    peer = await env.bare(traffic.one.port)
    hello = env.hello(node=2, target=1)

    async def trickle() -> None:
        with suppress(ConnectionError):
            for byte in hello * 100:
                peer.writer.write(bytes([byte]))
                await asyncio.sleep(0.03)

    trickling = asyncio.create_task(trickle())
    await peer.is_closed()
    trickling.cancel()
    assert traffic.one.links.counters.handshake_timeouts == 1


@pytest.mark.slow
async def test_half_open_connections_do_not_keep_honest_nodes_out(env: Environment, traffic: Traffic) -> None:
    one = traffic.one
    flooding = True

    async def flood() -> None:
        peers: list[Peer] = []
        while flooding:
            with suppress(OSError):
                peers.append(await env.bare(one.port))
                if len(peers) % 2:
                    peers[-1].writer.write(env.hello(node=2, target=1))
            if len(peers) > 100:
                peers.pop(0).close()

    floods = [asyncio.create_task(flood()) for _ in range(4)]
    counters = one.links.counters
    await until(lambda: counters.half_open_evicted > 100)
    assert len(one.links._half_open) <= 32
    three = await env.node(3)
    three.links.set_peers({1: (HOST, one.port)})
    one.links.set_peers({2: (HOST, traffic.two.port), 3: (HOST, three.port)})
    await three.wait_for_event("connected", 1)
    assert three.links.send(1, FORWARD, 1, 0)
    await one.wait_for_bodies(1, 3)
    await traffic.check_progress()
    flooding = False
    await asyncio.gather(*floods)
    assert len(env.peers) > 200


async def test_the_oldest_of_too_many_half_open_connections_is_closed(env: Environment) -> None:
    one = await env.node(1, half_open_limit=8, handshake_timeout_ms=600_000)
    idle = []
    for count in range(1, 9):
        idle.append(await env.bare(one.port))
        await until(lambda count=count: len(one.links._half_open) == count)  # type: ignore[misc]
    one.links.set_peers({3: env.unreachable})
    three = await env.node(3)
    three.links.set_peers({1: (HOST, one.port)})
    await three.wait_for_event("connected", 1)
    await idle[0].is_closed()
    assert one.links.counters.half_open_evicted == 1
    assert three.links.counters.dials == 1
    # Authenticated connections do not count.
    await until(lambda: len(one.links._half_open) == 7)


async def test_repeated_connection_errors_are_logged_at_a_limited_rate(
    env: Environment, traffic: Traffic, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    for _ in range(50):
        peer = await env.bare(traffic.one.port)
        peer.writer.write(frame(b"GET / HTTP/1.1"))
        await peer.is_closed()
    assert traffic.one.links.counters.refused_malformed == 50
    assert sum("peer does not use Wukong's cluster protocol" in line for line in caplog.messages) == 1


async def test_a_wrong_version_is_refused_and_logged(
    env: Environment, traffic: Traffic, caplog: pytest.LogCaptureFixture
) -> None:
    peer = await env.bare(traffic.one.port)
    hello = bytearray(env.hello(node=2, target=1))
    hello[4 + 5] = 7
    peer.writer.write(hello)
    refusal = await peer.read_frame()
    assert refusal[:6] == b"WKIL\x05\x01"
    await peer.is_closed()
    assert traffic.one.links.counters.refused_version == 1
    assert "a connecting node uses cluster protocol version 7, but this node uses version 1" in caplog.text


async def test_a_listener_without_the_secret_receives_no_messages(env: Environment) -> None:
    one = await env.node(1)
    one.links.set_node_info({"disk": 1})
    received: list[bytes] = []

    async def impostor(peer: Peer) -> None:
        with suppress(HandshakeRefused):
            await answer(peer, 2, "guess of an impostor")
        # Or it skips the proof and claims success.
        peer.writer.write(frame(b"WKIL\x04\x01" + bytes(32)))
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            received.append(await peer.read_frame())

    one.links.set_peers({2: (HOST, await env.serve(impostor))})
    await until(lambda: one.links.counters.dials_failed >= 3)
    assert one.links.counters.refused_proof >= 3
    assert one.events == received == []
    assert not one.links.send(2, RAFT, 1, {})


# --- attackers between two nodes ------------------------------------------------------------------------------------


async def wired(env: Environment, **options: int) -> tuple[Node, Node, Wire]:
    """Node 1 connects to node 2 through a wire, and sends one message on every new link."""
    one, two = await env.node(1, **options), await env.node(2, **options)
    wire = await Wire.open(env, two.port)
    one.links.set_node_info({"disk": 1})
    one.on_event = lambda event: one.links.send(2, FORWARD, 1, b"pay 100") if event[0] == "connected" else None
    two.links.set_peers({1: (HOST, one.port)})
    return one, two, wire


async def test_a_replayed_session_delivers_nothing(env: Environment) -> None:
    one, two, wire = await wired(env)
    one.links.set_peers({2: (HOST, wire.port)})
    await two.wait_for_bodies(1)
    recorded = bytes(wire.passed[0][0])
    before = list(two.events)
    for data in (recorded, recorded[:47], recorded[47:]):
        peer = await env.bare(two.port)
        peer.writer.write(data)
        peer.finish()
        await peer.is_closed()
    assert two.links.counters.refused_proof == 1
    assert two.events == before
    # The real connection is still open.
    assert one.links.send(2, FORWARD, 1, b"more")
    assert (await two.wait_for_bodies(2))[1] == b"more"


# --- misbehaving peers with the secret ------------------------------------------------------------------------------


async def test_a_peer_that_sends_an_oversized_frame_is_disconnected(env: Environment) -> None:
    one, peer = await env.dialed_node(message_limit_bytes=100_000)
    peer.send((FORWARD, 1, bytes(99_000)))
    await one.wait_for_bodies(1)
    peer.writer.write((100_100).to_bytes(4, "big"))
    await peer.is_closed()
    assert one.links.counters.oversized == 1


async def test_a_frame_that_never_completes_times_out(env: Environment) -> None:
    # As after a corrupted length: bytes keep arriving, but never complete a frame.
    one, peer = await env.dialed_node(ping_ms=20, silence_ms=100, min_bytes_per_s=1 << 30)
    peer.writer.write((8 << 20).to_bytes(4, "big"))

    async def trickle() -> None:
        while True:
            peer.writer.write(bytes(30))
            await asyncio.sleep(0.01)

    trickling = asyncio.create_task(trickle())
    await peer.is_closed()
    trickling.cancel()
    assert one.links.counters.silent == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "body", [b"", b"\xc0", b"\x91\x92\x01\x02", b"\x91\x93\x01\xff\xc0", b"\x91\x93\x01\x01" + b"\x91" * 50_000]
)
async def test_a_peer_that_sends_malformed_frames_is_disconnected(
    env: Environment, traffic: Traffic, body: bytes
) -> None:
    one = traffic.one
    one.links.set_peers({2: (HOST, traffic.two.port), 3: env.unreachable})
    peer = await env.dial(one.port, 3, 1)
    peer.writer.write(b"".join(peer.sealer.seal(body)))
    await peer.is_closed()
    assert one.links.counters.malformed == 1


async def test_an_unknown_message_kind_is_ignored_and_counted(env: Environment) -> None:
    one, peer = await env.dialed_node()
    peer.send((200, 1, {}), (RAFT, 1, "known"))
    assert await one.wait_for_bodies(1) == ["known"]
    assert one.links.counters.unknown_kinds == 1


async def test_an_unknown_node_may_not_send_large_frames(env: Environment) -> None:
    one = await env.node(1, node_info_limit_bytes=1_000, frame_bytes=1_000)
    one.links.allow_unknown_nodes(True)
    peer = await env.dial(one.port, 7, 1)
    peer.send((NODE_INFO, 0, bytes(900)))
    await one.wait_for_event("info", 7, bytes(900))
    peer.writer.write((1_100).to_bytes(4, "big"))
    await peer.is_closed()
    assert one.links.counters.oversized == 1


async def test_an_unknown_node_is_disconnected_at_its_first_message(env: Environment) -> None:
    one = await env.node(1)
    one.links.allow_unknown_nodes(True)
    peer = await env.dial(one.port, 7, 1)
    peer.send((NODE_INFO, 0, 1), (RAFT, 1, "order"), (NODE_INFO, 0, 2))
    await peer.is_closed()
    assert one.events == [("info", 7, 1)]
    assert one.links.counters.stranger_violations == 1


async def test_a_listener_may_not_send_messages_on_the_dialers_link(env: Environment) -> None:
    one = await env.node(1)

    async def handle(peer: Peer) -> None:
        await answer(peer, 2)
        peer.send((RAFT, 1, "order"))
        await peer.is_closed()

    one.links.set_peers({2: (HOST, await env.serve(handle))})
    await one.wait_for_event("disconnected", 2)
    assert one.bodies() == []
    assert one.links.counters.stranger_violations >= 1


async def test_a_frame_changed_in_transit_closes_the_connection(env: Environment) -> None:
    one, peer = await env.dialed_node()
    sealed = bytearray(peer.sealed((FORWARD, 1, b"pay 100 to alice")))
    sealed[-1] ^= 1
    peer.writer.write(sealed)
    await peer.is_closed()
    assert one.links.counters.unauthentic == 1
    assert one.events == []
