"""Frames for clients over TCP and WebSocket: order, batching, slow readers and kicks."""

import asyncio
import logging

import pytest

from tests.gateway.conftest import Environment, MakeEnvironment, log_in, watch_writes
from tests.gateway.fakes import make_view
from tests.support.connection import Closed
from tests.support.waiting import until
from wukong.constants import RED_DOT
from wukong.dispatch.login import KICKED
from wukong.protocol.codec import encode
from wukong.protocol.event_frame import SharedEvent
from wukong.protocol.packets import Connack, Connect, Disconnect, Event, Ping, Pong, Recv, Sendack


async def test_a_message_is_encrypted_for_every_receiver(env: Environment) -> None:
    clients = [await log_in(env, f"u{index}", version=version) for index, version in enumerate((1, 2, 3, 4, 5))]
    env.gateway.deliver(make_view(1, b"to all", setting=0x82), [1, 2, 3, 4, 5])
    for client in clients:
        recv = await client.recv()
        assert recv.payload == b"to all"
        assert (recv.message_id, recv.message_seq, recv.from_uid, recv.flags) == (5001, 1, "bob", RED_DOT)
        assert recv.setting == (0x82 if client.version >= 5 else 0x80)
    info = await env.session_info(5)
    assert info.out_messages == 2
    assert env.gateway.counters.out_messages == 10


async def test_a_single_message_is_written_immediately(env: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    client = await log_in(env)
    writes = watch_writes(env, monkeypatch)
    env.gateway.deliver(make_view(1), [1])
    assert writes == {1: [1]}
    assert (await client.recv()).message_seq == 1


async def test_the_first_sendack_of_an_iteration_is_written_immediately(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    await log_in(env)
    writes = watch_writes(env, monkeypatch)
    for number in range(1, 11):
        env.gateway.sendack(1, Sendack(0, number, number, number, 1))
        assert writes == {1: [1] * number}
        await asyncio.sleep(0)


async def test_frames_queued_together_share_one_write(
    make_env: MakeEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    env = await make_env(direct_writes_limit=0)
    first, second = await log_in(env, "alice"), await log_in(env, "bob")
    writes = watch_writes(env, monkeypatch)
    for number in range(1, 31):
        env.gateway.deliver(make_view(number), [1, 2])
        env.gateway.sendack(2, Sendack(0, 7000 + number, number, number, 1))
    assert [(await first.recv()).message_seq for _ in range(30)] == list(range(1, 31))
    packets = [await second.packet() for _ in range(60)]
    assert [type(packet) for packet in packets] == [Recv, Sendack] * 30
    assert writes == {1: [30], 2: [60]}


async def test_a_sendack_is_written_before_a_fan_out(
    make_env: MakeEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    env = await make_env(direct_writes_limit=0)
    clients = [await log_in(env, f"u{number}") for number in range(1, 5)]
    writes = watch_writes(env, monkeypatch)
    env.gateway.deliver(make_view(1), [1, 2, 3])
    env.gateway.sendack(4, Sendack(0, 1, 1, 1, 1))
    env.gateway.deliver(make_view(2), [4])
    assert [type(await clients[3].packet()) for _ in range(2)] == [Sendack, Recv]
    assert list(writes) == [4, 1, 2, 3]
    assert writes[4] == [2]


async def test_frames_keep_their_order_whether_written_directly_or_queued(make_env: MakeEnvironment) -> None:
    env = await make_env(direct_writes_limit=3)
    client = await log_in(env)
    for number in range(1, 1001):
        if number % 3:
            env.gateway.deliver(make_view(number), [1])
        else:
            env.gateway.sendack(1, Sendack(0, 1, 1, number, 1))
        if number % 7 == 0:
            await asyncio.sleep(0)
    packets = [await client.packet() for _ in range(1000)]
    assert [packet.message_seq for packet in packets if isinstance(packet, Recv | Sendack)] == list(range(1, 1001))


@pytest.mark.slow
async def test_a_fan_out_reaches_all_receivers(make_env: MakeEnvironment) -> None:
    env = await make_env(slice_sessions_limit=7)
    clients = [await log_in(env, f"u{index}") for index in range(60)]
    for number in range(1, 6):
        env.gateway.deliver(make_view(number), list(range(1, 61)))
    for client in clients:
        assert [(await client.recv()).message_seq for _ in range(5)] == [1, 2, 3, 4, 5]


async def test_pushes_before_the_connack_are_delayed_and_sent_separately(make_env: MakeEnvironment) -> None:
    env = await make_env(protocol={"encryption": False}, first_push_delay_ms=50)
    env.sessions.gate.clear()
    client = await env.open()
    client.send_packet(Connect(5, "alice", "", "d1"))
    await env.sessions.until(lambda: bool(env.sessions.logins))
    for number in (1, 2, 3):
        env.gateway.deliver(make_view(number), [1])
    env.sessions.gate.set()
    connack = await client.read()
    size = len(encode(Connack(1, server_version=5, node_id=7), 5))
    assert len(connack) == size + (2 if env.kind == "ws" else 0)
    # Answers are not delayed meanwhile.
    client.send_packet(Ping())
    env.gateway.deliver(make_view(4), [1])
    packets = [await client.packet() for _ in range(5)]
    assert Pong() in packets
    assert [packet.message_seq for packet in packets if isinstance(packet, Recv)] == [1, 2, 3, 4]


@pytest.mark.slow
async def test_the_first_push_is_delayed_after_the_connack(env: Environment) -> None:
    """SDKs need the delay to derive their keys. On a busy machine a late read may see a shorter one."""
    loop = asyncio.get_running_loop()
    pauses_s = []
    for session in range(1, 21):
        client = await env.logged_in()
        begin = loop.time()
        env.gateway.deliver(make_view(session), [session])
        await client.recv()
        pauses_s.append(loop.time() - begin)
    assert max(pauses_s) > 0.005


async def test_pushes_keep_their_order_after_a_full_socket_buffer(env: Environment) -> None:
    client = await log_in(env)
    endpoint = env.gateway.endpoints[1]
    endpoint.pause_writing()
    env.gateway.deliver(make_view(1), [1])
    env.gateway.sendack(1, Sendack(0, 1, 1, 2, 1))
    endpoint.resume_writing()
    env.gateway.deliver(make_view(3), [1])
    env.gateway.sendack(1, Sendack(0, 1, 1, 4, 1))
    packets = [await client.packet() for _ in range(4)]
    assert [packet.message_seq for packet in packets if isinstance(packet, Recv | Sendack)] == [1, 2, 3, 4]


async def test_pending_bytes_count_frames_until_they_are_written(env: Environment) -> None:
    client = await log_in(env)
    endpoint = env.gateway.endpoints[1]
    out = endpoint.send_queue
    assert out.pending_bytes == 0
    endpoint.pause_writing()
    for number in range(100):
        env.gateway.deliver(make_view(number, bytes(300)), [1])
    whole = out.pending_bytes
    assert whole > 100 * 400
    out._can_flush = True
    assert out.flush(60)
    assert out.pending_bytes == whole * 40 // 100
    assert not out.flush(60)
    assert out.pending_bytes == 0
    assert [(await client.recv()).message_seq for _ in range(100)] == list(range(100))


async def test_a_send_right_after_the_connack_is_answered_before_pushes_begin(make_env: MakeEnvironment) -> None:
    env = await make_env(first_push_delay_ms=10_000)
    client = await env.logged_in()
    client.send_bytes(client.message(1))
    assert isinstance(await client.packet(), Sendack)


@pytest.mark.slow
async def test_a_slow_reader_is_closed_and_others_lose_nothing(
    make_env: MakeEnvironment, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    env = await make_env(outbound_limit_bytes=300_000)
    slow, fast = await log_in(env, "slow"), await log_in(env, "fast")
    slow.stop_reading()
    for number in range(1, 2000):
        env.gateway.deliver(make_view(number, bytes(10_000)), [1, 2])
        assert (await fast.recv()).message_seq == number
        if env.gateway.counters.slow_closed:
            break
    assert env.gateway.counters.slow_closed == 1
    assert "of slow: the client is not reading" in caplog.text
    await env.until_logged_out("slow")
    env.gateway.deliver(make_view(number + 1), [1, 2])
    assert (await fast.recv()).message_seq == number + 1
    # Data in the socket's buffer still arrives, in order, and then the close.
    slow.resume_reading()
    seqs = []
    with pytest.raises(Closed) as closed:
        while True:
            seqs.append((await slow.recv()).message_seq)
    assert seqs == list(range(1, len(seqs) + 1))
    assert len(seqs) < number
    assert closed.value.code == (1013 if env.kind == "ws" else None)


@pytest.mark.slow
async def test_a_reader_that_pauses_loses_nothing(make_env: MakeEnvironment) -> None:
    env = await make_env(outbound_limit_bytes=50_000_000)
    client = await log_in(env)
    client.stop_reading()
    number = 0
    while (await env.session_info(1)).pending_bytes < 2_000_000:
        number += 1
        env.gateway.deliver(make_view(number, bytes(20_000)), [1])
        await asyncio.sleep(0)
    client.resume_reading()
    assert [(await client.recv()).message_seq for _ in range(number)] == list(range(1, number + 1))
    assert (await env.session_info(1)).pending_bytes == 0


@pytest.mark.slow
async def test_pongs_for_a_client_that_does_not_read_are_limited_too(make_env: MakeEnvironment) -> None:
    env = await make_env(outbound_limit_bytes=200_000, protocol={"encryption": False})
    client = await env.logged_in("slow")
    client.stop_reading()
    number = 0
    async with asyncio.timeout(60):
        while not env.gateway.counters.slow_closed:
            number += 1
            client.send_bytes(encode(Ping(), 5) * 100)
            env.gateway.sendack(1, Sendack(0, 1, 1, number, 1))
            env.gateway.deliver(SharedEvent(Event("e", "t", 1, bytes(1000))), [1])
            await asyncio.sleep(0)
    await env.until_logged_out("slow")


async def test_events_are_sent_to_version_5_and_json_rpc_only(env: Environment) -> None:
    old, new = await log_in(env, "old", version=4), await log_in(env, "new", version=5)
    browser = await env.open()
    browser.send_json({"method": "connect", "id": "c", "params": {"uid": "web", "deviceFlag": 1}})
    await browser.json()
    event = Event("e1", "stream.delta", 1_700_000_000_123, b'{"a":1}')
    env.gateway.deliver(SharedEvent(event), [1, 2, 3])
    env.gateway.deliver(make_view(1), [1])
    assert await new.packet() == event
    notification = await browser.json()
    assert (notification["method"], notification["params"]["data"]) == ("event", '{"a":1}')
    assert (await old.recv()).message_seq == 1


async def test_a_message_that_cannot_be_encoded_is_skipped(env: Environment) -> None:
    client = await log_in(env)
    env.gateway.deliver(make_view(1, client_msg_no="x" * 40_000), [1])
    env.gateway.deliver(make_view(2), [1])
    assert (await client.recv()).message_seq == 2
    assert env.gateway.counters.unwritable == 1


# The end of sessions --------------------------------------------------------------------------------------------------


async def test_a_kick_sends_its_reason_and_closes_after_a_delay(make_env: MakeEnvironment) -> None:
    env = await make_env(direct_writes_limit=0)
    client = await log_in(env)
    env.gateway.deliver(make_view(1), [1])
    env.gateway.end_session(1, reason=12, text="login in other device", close_after_ms=2000)
    env.gateway.deliver(make_view(2), [1])
    env.gateway.sendack(1, Sendack(0, 1, 1, 1, 1))
    assert (await client.recv()).message_seq == 1
    assert await client.packet() == Disconnect(12, "login in other device")
    # The connection stays open until the delay is over, but its packets are ignored.
    client.send_packet(Ping())
    client.send_bytes(client.message(1))
    env.clock.advance(1.5)
    await asyncio.sleep(0.05)
    assert env.gateway.connection_count == 1
    assert env.sessions.logouts == []
    env.clock.advance(0.6)
    await client.expect_close(1000)
    assert env.sessions.sends == []
    await env.until_logged_out()


async def test_a_kicked_client_over_its_outbound_limit_is_closed_without_the_delay(make_env: MakeEnvironment) -> None:
    env = await make_env(outbound_limit_bytes=100_000)
    client = await log_in(env)
    client.stop_reading()
    endpoint = env.gateway.endpoints[1]
    # More than the kernel buffers for a client that does not read.
    endpoint._transport.write(bytes(20_000_000))
    await until(lambda: endpoint.send_queue.is_paused)
    env.gateway.deliver(make_view(1, bytes(100_000)), [1])
    env.gateway.end_session(1, reason=12, text="", close_after_ms=60_000)
    await env.sessions.until(lambda: env.sessions.ends == [(1, KICKED)])
    env.clock.advance(2.1)
    async with asyncio.timeout(10):
        await until(lambda: not env.gateway.connection_count)


async def test_a_kicked_client_may_close_first_even_if_reading_was_paused(make_env: MakeEnvironment) -> None:
    env = await make_env(sends_in_flight_limit=1)
    env.sessions.answers_at_once = False
    client = await env.logged_in()
    client.send_messages(11)
    async with asyncio.timeout(10):
        await until(lambda: env.gateway.counters.paused)
    env.gateway.end_session(1, reason=12, text="", close_after_ms=60_000)
    client.close()
    await env.sessions.until(lambda: env.sessions.logouts == [(1, "alice")], timeout_s=10)


async def test_a_second_end_never_delays_the_close(env: Environment) -> None:
    client = await log_in(env)
    env.gateway.end_session(1, reason=12, text="first", close_after_ms=10_000)
    env.gateway.end_session(1, reason=12, text="second", close_after_ms=2_000)
    env.gateway.end_session(1, reason=0, text="", close_after_ms=60_000)
    assert [await client.packet() for _ in range(2)] == [Disconnect(12, "first"), Disconnect(12, "second")]
    env.clock.advance(2.1)
    await client.expect_close()
    await env.until_logged_out()
    env.gateway.end_session(1, reason=12, text="gone", close_after_ms=0)


async def test_a_session_may_end_without_a_disconnect_packet(env: Environment) -> None:
    client = await log_in(env)
    env.gateway.end_session(1, reason=0, text="", close_after_ms=2000)
    env.gateway.deliver(make_view(2), [1])
    env.clock.advance(2.1)
    await client.expect_close()


async def test_a_kick_without_delay(env: Environment) -> None:
    client = await log_in(env)
    env.gateway.end_session(1, reason=12, text="", close_after_ms=0)
    assert await client.packet() == Disconnect(12, "")
    assert await client.closed() == (1000 if env.kind == "ws" else None)


async def test_a_kick_during_login_replaces_the_connack(env: Environment) -> None:
    client = await env.start_login()
    env.gateway.deliver(make_view(1), [1])
    env.gateway.end_session(1, reason=12, text="login in other device", close_after_ms=2000)
    env.sessions.gate.set()
    assert await client.packet() == Disconnect(12, "login in other device")
    await env.until_logged_out()
    env.clock.advance(2.1)
    await client.expect_close()


async def test_a_login_replaced_by_the_same_device_still_gets_its_connack(env: Environment) -> None:
    client = await env.start_login()
    env.gateway.end_session(1, reason=0, text="", close_after_ms=2000)
    connack = await client.packet()
    assert isinstance(connack, Connack) and connack.reason_code == 1
    env.clock.advance(2.1)
    await client.expect_close()


async def test_disconnected_sessions_get_no_frame_so_that_clients_reconnect(env: Environment) -> None:
    client = await log_in(env)
    env.gateway.disconnect(1)
    assert env.sessions.logouts == [], "a logout is never reported during a call of the core"
    env.gateway.disconnect(1)
    await client.expect_close(1013)
    await env.until_logged_out()
    assert env.gateway.counters.dropped == 1


async def test_unknown_sessions_are_ignored(env: Environment) -> None:
    env.gateway.deliver(make_view(1), [77])
    env.gateway.sendack(77, Sendack(0, 1, 1, 1, 1))
    env.gateway.end_session(77, reason=12, text="", close_after_ms=0)
    env.gateway.disconnect(77)
    assert (await env.gateway.session_infos([77]))[0] is None
