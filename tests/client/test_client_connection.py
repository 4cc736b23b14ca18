"""Reconnects, refused logins and closing of a client."""

import asyncio
import logging
import socket
import time
from random import Random
from typing import Any

import pytest

from tests.client.conftest import QUICK, address_of, miss, publish, texts
from tests.support.binary_client import connect
from tests.support.fake_server import GROUP, PERSON, FakeServer, Session
from tests.support.waiting import until
from wukong.client import (
    Backoff,
    ClientClosed,
    ClientLimits,
    ConnectFailed,
    GaveUp,
    Kicked,
    LoginRefused,
    State,
    StateChange,
)
from wukong.protocol.packets import Send

# -- reconnecting --


async def test_reconnect_recovers_missed_messages(server: FakeServer, transport: str) -> None:
    sync = server.provider("b")
    async with connect(address_of(server, transport), "b", sync=sync, backoff=QUICK) as b:
        await publish(server, 1)
        assert await texts(b, 1) == ["1"]
        session = await server.until_logged_in("b")
        session.cut()
        await miss(server, *range(2, 500))
        assert await texts(b, 498) == [str(each) for each in range(2, 500)]
    assert len(server.connects) == 2


async def test_new_channel_starts_at_its_read_position(server: FakeServer) -> None:
    sync = server.provider("b")
    async with connect(server.tcp, "b", sync=sync, backoff=QUICK) as b:
        session = await server.until_logged_in("b")
        await b.wait_for(State.SYNCED)
        server.silent_for = {"b"}
        session.cut()
        await publish(server, *range(1, 8))
        sync.read_seqs["g", GROUP] = 5
        assert await texts(b, 2) == ["6", "7"]


async def test_live_message_of_a_new_channel_waits_for_missed_ones(server: FakeServer) -> None:
    sync = server.provider("b")
    async with connect(server.tcp, "b", sync=sync, backoff=QUICK, gap_wait_s=0) as b:
        session = await server.until_logged_in("b")
        await b.wait_for(State.SYNCED)
        sync.gate.clear()
        server.silent_for = {"b"}
        session.cut()
        await publish(server, 1, 2)
        await server.until_logged_in("b", 2)
        server.silent_for = set()
        await publish(server, 3)
        sync.gate.set()
        assert await texts(b, 3) == ["1", "2", "3"]


@pytest.mark.parametrize(
    ("options", "first"), [({}, 5), ({"start": "unread"}, 3), ({"positions": {("g", GROUP): 1}}, 2)]
)
async def test_start_option_and_positions(server: FakeServer, options: dict[str, Any], first: int) -> None:
    await publish(server, *range(1, 5))
    sync = server.provider("b")
    sync.read_seqs["g", GROUP] = 2
    async with connect(server.tcp, "b", sync=sync, **options) as b:
        await b.wait_for(State.SYNCED)
        await publish(server, 5)
        assert await texts(b, 6 - first) == [str(each) for each in range(first, 6)]
        assert b.positions == {("g", GROUP): 5}


async def test_messages_stored_during_the_login_are_delivered(server: FakeServer) -> None:
    await server.store("g", GROUP, "x", b"old")
    sync = server.provider("b")
    channels = sync.channels

    async def channels_then_message() -> object:
        heads = await channels()
        if sync.calls_count == 1:
            await server.store("g", GROUP, "x", b"in between")
        return heads

    sync.channels = channels_then_message  # type: ignore[method-assign, assignment]
    async with connect(server.tcp, "b", sync=sync) as b:
        assert await texts(b, 1) == ["in between"]


async def test_positions_include_only_received_messages(server: FakeServer) -> None:
    async with connect(server.tcp, "b", ack="received") as b:
        await publish(server, *range(1, 4))
        await server.until(lambda: len(server.recvacks) == 3)
        assert b.positions == {("g", GROUP): 0}
        await anext(b)
        assert b.positions == {("g", GROUP): 1}
    assert b.positions == {("g", GROUP): 1}


async def test_unanswered_send_is_repeated_after_a_reconnect(server: FakeServer, transport: str) -> None:
    server.cut_before_sendack = 1
    async with connect(address_of(server, transport), "a", backoff=QUICK, sync=server.provider("a")) as a:
        sent = await a.send("g", GROUP, "x", client_msg_no="n")
        assert sent.message_seq == 1
        assert (await a.send("g", GROUP, "y")).message_seq == 2
        await a.wait_for(State.SYNCED)
    assert [packet.client_msg_no for packet in server.sends[:2]] == ["n", "n"]
    assert len(server.channel("g", GROUP).messages) == 2
    assert len(server.connects) == 2


async def test_pipelined_sends_keep_their_order_across_reconnects(server: FakeServer) -> None:
    server.cut_before_sendack = 5
    async with connect(server.tcp, "a", backoff=QUICK) as a:
        await asyncio.gather(*(a.send("g", GROUP, str(each)) for each in range(40)))
    stored = [row.payload for row in server.channel("g", GROUP).messages]
    assert stored == [str(each).encode() for each in range(40)]


async def test_own_message_is_not_delivered_after_a_reconnect(server: FakeServer) -> None:

    def store_and_cut(session: Session, packet: Send) -> None:
        server.on_send = None
        session.cut()

    server.on_send = store_and_cut
    async with connect(server.tcp, "a", backoff=QUICK, sync=server.provider("a")) as a:
        call = asyncio.create_task(a.send("g", GROUP, "mine", client_msg_no="n"))
        await server.until(lambda: len(server.sends) == 1)
        # The first SEND was stored, but its connection was already closed.
        await server.store("g", GROUP, "a", b"mine", client_msg_no="n")
        await server.store("g", GROUP, "b", b"theirs")
        assert await texts(a, 1) == ["theirs"]
        assert (await call).message_seq == 1


async def test_short_connections_back_off_and_log_a_warning(
    server: FakeServer, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING, "wukong.client")
    waits: list[float] = []

    async def sleep(seconds: float) -> None:
        waits.append(seconds)
        await asyncio.sleep(0)

    def cut_at_login(change: StateChange) -> None:
        if change.state is State.CONNECTED and len(waits) < 8:
            asyncio.get_running_loop().call_later(0.01, lambda: [session.cut() for session in server.sessions])

    class Longest(Random):
        def uniform(self, a: float, b: float) -> float:
            return b

    async with connect(
        server.tcp, "a", backoff=Backoff(base_s=1.0, cap_s=30.0), random=Longest(), sleep=sleep, on_state=cut_at_login
    ):
        await server.until_logged_in("a", 9)
    assert waits == [1.0, 2.0, 4.0, 8.0, 16.0, 30.0, 30.0, 30.0]
    assert caplog.text.count("does another client use device_id") == 1


async def test_one_short_connection_after_an_outage_is_not_blamed_on_another_client(server, caplog):
    waits = []

    async def sleep(seconds):
        waits.append(seconds)
        server.refuse_connections = len(waits) < 3

    async with connect(server.tcp, "a", sleep=sleep) as a:
        for logins_count in (1, 2):
            session = await server.until_logged_in("a", logins_count)
            await until(lambda: a.state is State.SYNCED)
            session.cut()
        await server.until_logged_in("a", 3)
    assert "does another client use device_id" not in caplog.text


async def test_client_gives_up_at_the_attempts_limit(server: FakeServer) -> None:
    async with connect(server.tcp, "a", backoff=Backoff(base_s=0.001, attempts_limit=3)) as a:
        server.refuse_connections = True
        (await server.until_logged_in("a")).cut()
        with pytest.raises(GaveUp, match="3 attempts"):
            await anext(a)


@pytest.mark.usefixtures("idle_time")
async def test_client_reconnects_when_the_server_is_silent(server: FakeServer) -> None:
    server.mute = True
    async with connect(server.tcp, "a", ping_interval_s=0.05, backoff=QUICK):
        await server.until_logged_in("a", 2)
    assert server.pings_count >= 1


@pytest.mark.usefixtures("idle_time")
async def test_silence_is_detected_after_a_paused_connection(server: FakeServer) -> None:
    limits = ClientLimits(receive_count=1)
    async with connect(server.tcp, "a", ping_interval_s=0.05, backoff=QUICK, limits=limits) as a:
        await publish(server, 1)
        while not a._connection.is_reading_paused:
            await asyncio.sleep(0)
        (await server.until_logged_in("a")).cut()
        await server.until_logged_in("a", 2)
        assert await texts(a, 1) == ["1"]
        server.mute = True
        await server.until_logged_in("a", 3)


@pytest.mark.usefixtures("idle_time")
async def test_client_pings_at_once_after_the_machine_was_suspended(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wukong.client.connection.heartbeat.ANSWER_S", 0.02)
    clock = time.time
    async with connect(server.tcp, "a", ping_interval_s=600):
        await server.until(lambda: server.pings_count == 1)
        await asyncio.sleep(0.05)
        monkeypatch.setattr("wukong.client.connection.heartbeat.time.time", lambda: clock() + 3_600)
        await server.until(lambda: server.pings_count == 2)


@pytest.mark.usefixtures("idle_time")
async def test_pings_keep_an_idle_connection(server: FakeServer, transport: str) -> None:
    async with connect(address_of(server, transport), "a", ping_interval_s=0.1):
        await server.until(lambda: server.pings_count >= 6)
    assert len(server.connects) == 1


# -- final errors --


async def test_refused_connection_raises_at_once(unused_address: str) -> None:
    with pytest.raises(ConnectFailed, match=f"cannot connect to {unused_address}: connection refused"):
        await connect(unused_address, "a")


async def test_connection_closed_without_an_answer(server: FakeServer) -> None:
    server.refuse_connections = True
    with pytest.raises(ConnectFailed):
        await connect(server.tcp, "a")


async def test_retry_first_repeats_the_first_attempt(server: FakeServer) -> None:
    server.refuse_connections = True
    changes: list[StateChange] = []

    def seen(change: StateChange) -> None:
        changes.append(change)
        if len(changes) > 4:
            server.refuse_connections = False

    async with connect(server.tcp, "a", retry_first=True, backoff=QUICK, on_state=seen) as a:
        assert a.state in {State.CONNECTED, State.SYNCED}
    assert [change.state for change in changes[:2]] == [State.CONNECTING, State.WAITING]


@pytest.mark.parametrize("reason", [2, 19])
async def test_refused_login_is_fatal(server: FakeServer, transport: str, reason: int) -> None:
    async with connect(address_of(server, transport), "a", backoff=QUICK) as a:
        server.login_reason = reason
        (await server.until_logged_in("a")).cut()
        with pytest.raises(LoginRefused) as caught:
            await anext(a)
    assert caught.value.reason == reason
    with pytest.raises(LoginRefused):
        await connect(address_of(server, transport), "a", retry_first=True)
    assert len(server.connects) == 3


async def test_kick_is_fatal_and_raised_after_the_last_message(server: FakeServer, transport: str) -> None:
    async with connect(address_of(server, transport), "a", backoff=QUICK) as a:
        session = await server.until_logged_in("a")
        server.on_send = lambda session, packet: None
        call = asyncio.create_task(a.send("g", GROUP, "x"))
        await server.until(lambda: len(server.sends) == 1)
        await server.store("g", GROUP, "x", b"last words")
        await session.kick(12, "login in other device")
        with pytest.raises(Kicked, match="login in other device") as caught:
            await call
        assert caught.value.reason == 12
        assert await texts(a, 1) == ["last words"]
        with pytest.raises(Kicked):
            await anext(a)
        traces = set()
        for _ in range(5):
            with pytest.raises(Kicked) as again:
                await a.send("g", GROUP, "x")
            traces.add(len(again.traceback))
        assert len(traces) == 1, "the traceback must not grow with each call"
        assert a.state is State.CLOSED
    assert len(server.connects) == 1


async def test_unexpected_error_of_the_provider_ends_the_client(server: FakeServer) -> None:
    sync = server.provider("a")
    async with connect(server.tcp, "a", sync=sync, backoff=QUICK) as a:
        await a.wait_for(State.SYNCED)
        sync.fail = [KeyError("a bug")]
        (await server.until_logged_in("a")).cut()
        with pytest.raises(KeyError):
            await anext(a)


# -- closing --


async def test_close_ends_the_iteration_and_waiting_sends(server: FakeServer) -> None:
    server.on_send = lambda session, packet: None
    a = await connect(server.tcp, "a")
    call = asyncio.create_task(a.send("b", PERSON, "x"))
    iteration = asyncio.create_task(texts(a, 1))
    await server.until(lambda: len(server.sends) == 1)
    await a.close()
    with pytest.raises(ClientClosed):
        await call
    with pytest.raises(StopAsyncIteration):
        await iteration
    with pytest.raises(ClientClosed):
        await a.send("b", PERSON, "x")
    assert [message async for message in a] == []
    await a.close()


async def test_connection_lost_during_close(server: FakeServer) -> None:
    for iterations in range(15):
        async with connect(server.tcp, f"a{iterations}", backoff=QUICK) as a:
            (await server.until_logged_in(a.uid)).cut()
            for _ in range(iterations):
                await asyncio.sleep(0)
        assert a.state is State.CLOSED


async def test_wait_for_connected_accepts_synced(server: FakeServer) -> None:
    async with connect(server.tcp, "a") as a:
        assert await a.wait_for(State.CONNECTED) in {State.CONNECTED, State.SYNCED}
        await a.wait_for(State.SYNCED)
        assert await a.wait_for(State.CONNECTED) is State.SYNCED


async def test_close_interrupts_the_reconnect_delay(server: FakeServer) -> None:
    """A SEND during the delay is sent after the login, and `close` does not wait for it."""
    waiting = asyncio.Event()
    async with connect(server.tcp, "a", sleep=lambda seconds: waiting.wait()) as a:  # type: ignore[arg-type, return-value]
        (await server.until_logged_in("a")).cut()
        await a.wait_for(State.WAITING)
        call = asyncio.create_task(a.send("b", PERSON, "x"))
        waiting.set()
        assert (await call).message_seq == 1
        waiting.clear()
        server.of("a").cut()
        await a.wait_for(State.WAITING)
    assert a.state is State.CLOSED


async def test_client_must_be_opened_exactly_once(server: FakeServer, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING, "wukong.client")  # `wukong chat` silences it
    a = connect(server.tcp, "a")
    with pytest.raises(RuntimeError, match="not open"):
        await a.send("b", PERSON, "x")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(a), 0.01)
    assert "not open" in caplog.text
    async with a:
        with pytest.raises(RuntimeError, match="opened only once"):
            await a.open()


async def test_use_from_another_thread_is_explained(server: FakeServer) -> None:
    async with connect(server.tcp, "a") as a:
        for use in (lambda: a.send("b", PERSON, "x"), lambda: anext(a), lambda: a.wait_for(State.WAITING), a.close):
            with pytest.raises(RuntimeError, match="run_coroutine_threadsafe"):
                await asyncio.to_thread(asyncio.run, use())  # type: ignore[arg-type]


async def test_use_after_its_event_loop_has_ended(server: FakeServer) -> None:
    a = connect(server.tcp, "a")
    await asyncio.to_thread(asyncio.run, a.open())
    for use in (lambda: a.send("b", PERSON, "x"), lambda: anext(a)):
        with pytest.raises(RuntimeError, match=r"same asyncio\.run"):
            await use()
    await a.close()


async def test_async_with_await(server: FakeServer) -> None:
    async with await connect(server.tcp, "a") as a:
        assert a.state is not State.CLOSED


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"uid": 5}, "must be a non-empty string"),
        ({"uid": ""}, "must be a non-empty string"),
        ({"uid": "ann@example.com"}, "without @"),
        ({"ack": "yes"}, "handed"),
        ({"start": "all"}, "unread"),
        ({"positions": {"g1": 5}}, "lunch"),
        ({"address": None}, "address is missing"),
        ({"address": "http://x:1"}, "ws://"),
        ({"address": ("127.0.0.1", 5100)}, "host:port"),
    ],
)
def test_invalid_options_are_refused(options: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        connect(**{"address": "127.0.0.1:5100", "uid": "a", **options})


async def test_http_port_is_explained(server: FakeServer) -> None:
    with pytest.raises(ConnectFailed, match="this is an HTTP port"):
        await connect(server.ws.removeprefix("ws://"), "a")


async def test_unanswered_login_names_the_default_ports() -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute, pytest.raises(ConnectFailed, match="ws://HOST:PORT"):
        await connect(f"127.0.0.1:{mute.getsockname()[1]}", "a", connect_timeout_s=1)
