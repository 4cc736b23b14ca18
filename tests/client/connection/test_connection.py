import asyncio
from collections.abc import Sequence

import pytest

from tests.support.fake_server import FakeServer
from wukong.client.connection.connection import Connection
from wukong.client.connection.transport import open_transport
from wukong.client.connection.wire import ClientProtocol
from wukong.client.errors import Kicked
from wukong.errors import ProtocolError
from wukong.protocol.codec import encode
from wukong.protocol.crypto import ClientHandshake
from wukong.protocol.packets import Disconnect, Pong


class Recorder:
    """A transport that records what is written, and returns the given data one piece per call."""

    def __init__(self, *received: bytes) -> None:
        self.received = list(received)
        self.writes: list[list[bytes]] = []
        self.closed = False

    async def receive(self) -> bytes:
        return self.received.pop(0) if self.received else b""

    async def send(self, frames: Sequence[bytes]) -> None:
        self.writes.append(list(frames))

    async def close(self) -> None:
        self.closed = True


def connection_over(transport: Recorder) -> Connection:
    return Connection(transport, ClientProtocol(handshake=None), 1)


async def test_frames_of_one_loop_iteration_are_written_together() -> None:
    transport = Recorder()
    connection = connection_over(transport)
    writing = asyncio.create_task(connection.write_frames())
    for frame in (b"a", b"b"):
        connection.write(frame)
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    connection.write(b"c")
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    writing.cancel()
    assert transport.writes == [[b"a", b"b"], [b"c"]]


async def test_close_flushes_the_write_queue() -> None:
    transport = Recorder()
    connection = connection_over(transport)
    connection.write(b"a")
    await connection.close()
    assert (transport.writes, transport.closed) == ([[b"a"]], True)


async def test_interrupted_close_still_closes_the_transport(monkeypatch: pytest.MonkeyPatch) -> None:
    transport = Recorder()
    monkeypatch.setattr(transport, "send", lambda frames: asyncio.Event().wait())
    connection = connection_over(transport)
    connection.write(b"a")
    closing = asyncio.create_task(connection.close())
    await asyncio.sleep(0)
    closing.cancel()
    await asyncio.wait([closing])
    assert transport.closed


async def test_disconnect_instead_of_connack_raises_kicked() -> None:
    connection = connection_over(Recorder(encode(Disconnect(12, "away"), 5)))
    with pytest.raises(Kicked, match="away"):
        await connection._await_connack()


async def test_other_packet_instead_of_connack_is_a_protocol_error() -> None:
    connection = connection_over(Recorder(b"\x80"))
    with pytest.raises(ProtocolError, match="not CONNACK"):
        await connection._await_connack()


async def test_events_received_with_the_connack_are_kept(server: FakeServer) -> None:
    async def push_at_login() -> None:
        await (await server.until_logged_in("a")).write_raw(b"\x80\x80")

    pushing = asyncio.create_task(push_at_login())
    wire = ClientProtocol(handshake=ClientHandshake())
    connection = Connection(await open_transport(server.tcp, "tcp"), wire, 1)
    await connection.log_in(wire.connect_frame(uid="a", token="", device_id="d", device_flag=0, now_ms=0))
    await pushing
    events = await connection.next_events()
    while len(events) < 2:
        events += await connection.next_events()
    assert events == [Pong(), Pong()]
    await connection.close()
