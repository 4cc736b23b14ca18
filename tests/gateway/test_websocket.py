"""WebSocket connections: handshake, control frames, fragments and close codes."""

import asyncio
import json
from collections.abc import AsyncIterator

import pytest

from tests.gateway.conftest import Environment
from tests.gateway.fakes import make_view
from tests.support.connection import Closed, Connection, upgrade_request, websocket_frame
from tests.support.waiting import until
from wukong.protocol.codec import encode
from wukong.protocol.packets import Connect, Ping, Pong
from wukong.protocol.parts import PART_CHARACTERS


@pytest.fixture
async def env() -> AsyncIterator[Environment]:
    env = Environment("ws")
    await env.start(trusted=["127.0.0.1"], protocol={"encryption": False})
    yield env
    await env.stop()


async def test_fragments_and_text_messages_form_one_stream(env: Environment) -> None:
    client = await env.open()
    connect = encode(Connect(5, "alice", "", "d1"), 5)
    client.writer.write(websocket_frame(connect[:3], 0x02) + websocket_frame(b"are you there", 0x89))
    assert await client.next_message() == (0x8A, b"are you there")
    client.writer.write(websocket_frame(connect[3:9], 0x00) + websocket_frame(connect[9:], 0x80))
    await client.packet()
    # A client protocol PING in a text message.
    client.writer.write(websocket_frame(encode(Ping(), 5), 0x81))
    assert await client.packet() == Pong()


async def test_the_upgrade_and_the_connect_may_arrive_together(env: Environment) -> None:
    connect = encode(Connect(5, "alice", "", "d1"), 5)
    reader, writer = await env.open_socket(upgrade_request() + websocket_frame(connect) + websocket_frame(b"\x70")[:3])
    await reader.readuntil(b"\r\n\r\n")
    await Connection("ws", reader, writer).packet()


async def test_the_upgrade_may_arrive_byte_by_byte(env: Environment) -> None:
    reader, writer = await env.open_socket()
    for byte in upgrade_request():
        writer.write(bytes((byte,)))
        await asyncio.sleep(0)
    head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 101 ")


async def test_a_plain_http_request_gets_a_hint_about_the_port(env: Environment) -> None:
    reader, _ = await env.open_socket(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    answer = await asyncio.wait_for(reader.read(), 60)
    assert answer.startswith(b"HTTP/1.1 426 ")


async def test_json_in_a_binary_message_is_answered_in_text_messages(env: Environment) -> None:
    client = await env.open()
    request = {"method": "connect", "id": "c", "params": {"uid": "eve", "deviceFlag": 1}}
    client.writer.write(websocket_frame(json.dumps(request).encode(), 0x82))
    assert (await client.json())["id"] == "c"


@pytest.mark.parametrize(
    ("bad", "code"),
    [
        (websocket_frame(b"\x70", masked=False), 1002),
        (websocket_frame(b"\x70", 0xC2), 1002),
        (websocket_frame(b"\xff\xff", 0x81), 1007),
        (b"\x82\xff" + (1 << 21).to_bytes(8, "big") + bytes(4), 1009),
    ],
    # The frames contain a random mask, so they cannot be used as test ids.
    ids=["not masked", "compressed", "not UTF-8", "too large"],
)
async def test_bad_websocket_frames_close_the_connection_with_a_code(env: Environment, bad: bytes, code: int) -> None:
    client = await env.logged_in()
    client.writer.write(websocket_frame(b"\x70") + bad)
    assert await client.packet() == Pong()
    assert await client.closed() == code
    await env.until_logged_out()


async def test_the_close_code_arrives_while_the_client_keeps_sending(env: Environment) -> None:
    client = await env.logged_in()
    client.writer.write(b"\x82\xff" + (1 << 22).to_bytes(8, "big") + bytes(4))
    for _ in range(40):
        client.writer.write(bytes(100_000))
    await client.expect_close(1009)


async def test_messages_before_the_login_have_a_lower_limit(env: Environment) -> None:
    client = await env.open()
    client.writer.write(b"\x82\xff" + (300_000).to_bytes(8, "big") + bytes(4))
    assert await client.closed() == 1009
    assert env.sessions.logins == {}


async def test_a_close_is_answered_with_its_code_and_the_socket_closed(env: Environment) -> None:
    client = await env.logged_in()
    client.writer.write(websocket_frame(client.message(1)) + websocket_frame((4001).to_bytes(2, "big") + b"bye", 0x88))
    with pytest.raises(Closed) as closed:
        while True:
            await client.next_message()
    assert closed.value.code == 4001
    assert await asyncio.wait_for(client.reader.read(), 60) == b""
    await env.until_logged_out()
    assert len(env.sessions.sends) == 1


async def test_the_server_sends_one_close_and_waits_for_the_clients(env: Environment) -> None:
    client = await env.logged_in()
    env.gateway.disconnect(1)
    await client.expect_close()
    client.writer.write(websocket_frame(b"x", 0x89) + websocket_frame((1013).to_bytes(2, "big"), 0x88))
    assert await asyncio.wait_for(client.reader.read(), 60) == b""


async def test_a_clients_close_is_noticed_while_its_reading_is_paused(env: Environment) -> None:
    env.sessions.congested = True
    client = await env.logged_in()
    client.send_messages(19)
    await until(lambda: env.gateway.counters.paused)
    env.gateway.disconnect(1)
    await client.expect_close()
    client.send_close(1013)
    assert await asyncio.wait_for(client.reader.read(), 60) == b""


async def test_a_client_that_does_not_answer_the_close_is_aborted(env: Environment) -> None:
    client = await env.logged_in()
    env.gateway.disconnect(1)
    await client.expect_close()
    assert env.gateway.connection_count == 1
    env.clock.advance(2.1)
    assert await asyncio.wait_for(client.reader.read(), 60) == b""


async def test_websocket_pings_keep_a_client_connected(env: Environment) -> None:
    client = await env.logged_in()
    for _ in range(5):
        env.clock.advance(100)
        await asyncio.sleep(0.05)
        client.writer.write(websocket_frame(b"", 0x89))
        assert await client.next_message() == (0x8A, b"")


async def test_the_client_address_comes_from_headers_of_a_trusted_proxy(env: Environment) -> None:
    client = await env.open(headers="X-Forwarded-For: 1.1.1.1, 203.0.113.9\r\nX-Real-Port: 4444\r\n")
    await client.login()
    assert env.sessions.logins[1].peer == ("203.0.113.9", 4444)


async def test_headers_of_other_peers_are_ignored() -> None:
    env = Environment("ws")
    await env.start(trusted=["10.0.0.0/8"])
    client = await env.open(headers="X-Forwarded-For: 203.0.113.9\r\n")
    await client.login()
    assert env.sessions.logins[1].peer[0] == "127.0.0.1"
    await env.stop()


async def test_a_proxy_header_inside_the_websocket_is_refused(env: Environment) -> None:
    client = await env.open()
    client.send_bytes(b"PROXY TCP4 203.0.113.9 10.0.0.1 4444 5100\r\n" + encode(Connect(5, "alice", "", "d1"), 5))
    assert await client.closed() == 1002
    assert env.sessions.logins == {}


async def log_in_with_json(env: Environment, **params: bool) -> Connection:
    client = await env.open()
    request = {"method": "connect", "id": "c", "params": {"uid": "eve", **params}}
    client.writer.write(websocket_frame(json.dumps(request).encode(), 0x81))
    assert (await client.json())["id"] == "c"
    return client


async def test_only_a_client_that_asks_for_parts_gets_large_frames_in_parts(env: Environment) -> None:
    plain, asking = await log_in_with_json(env), await log_in_with_json(env, parts=True)
    assert (await asking.json())["params"] == {"text": ""}
    env.gateway.deliver(make_view(1, bytes(20_000), client_msg_no='"汉😀' * 2_000), [1, 2])
    env.gateway.deliver(make_view(2), [2])
    parts = [(await asking.json())["params"]]
    while "end" not in parts[-1]:
        parts.append((await asking.json())["params"])
    assert max(len(part["text"]) for part in parts) == PART_CHARACTERS
    assert json.loads("".join(part["text"] for part in parts)) == await plain.json()
    assert (await asking.json())["method"] == "recv"


async def test_a_client_with_parts_learns_that_its_unfinished_message_is_arriving(env: Environment) -> None:
    client = await log_in_with_json(env, parts=True)
    await client.json()
    frame = websocket_frame(json.dumps({"method": "ping", "id": "p"}).encode(), 0x81)
    env.clock.ms += 2_000
    await until(lambda: env.gateway.coarse_monotonic >= env.clock.monotonic())
    client.writer.write(frame[:10])
    assert (await client.json())["params"] == {"text": ""}
    client.writer.write(frame[10:])
    assert (await client.json())["id"] == "p"
