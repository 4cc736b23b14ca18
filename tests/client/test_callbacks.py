"""A failure in one of the application's functions doesn't end a connected client."""

import asyncio
import json
import logging
from itertools import product

import pytest

from tests.client.conftest import QUICK, miss, texts
from tests.support.binary_client import connect
from tests.support.fake_server import FakeServer
from tests.support.waiting import until
from wukong.client import State, StateChange, callbacks


class BackendDown(Exception):
    """Like the exceptions of httpx, it is no OSError."""


@pytest.fixture(autouse=True)
def capture_warnings(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING, "wukong.client")


FAILURES = [BackendDown("502"), KeyError("token"), asyncio.CancelledError()]


@pytest.mark.parametrize(("option", "failure"), [*product(["token", "address"], FAILURES), ("address", None)])
async def test_a_failing_function_is_retried_with_one_warning_per_outage(
    server: FakeServer, option: str, failure: BaseException | None, caplog: pytest.LogCaptureFixture
) -> None:
    results = iter([server.tcp, *[failure] * 6, server.tcp, failure, failure, server.tcp])

    def fetch() -> str | None:
        if isinstance(result := next(results), BaseException):
            raise result
        return result

    async with connect(uid="a", backoff=QUICK, **{"address": server.tcp, option: fetch}) as a:  # type: ignore[arg-type]
        for outages_count in (1, 2):
            server.of("a").cut()
            await server.until_logged_in("a", outages_count + 1)
            await a.wait_for(State.SYNCED)
            assert caplog.text.count("a cannot connect to") == outages_count
    if isinstance(failure, Exception):
        assert f": {type(failure).__name__}: {failure}" in caplog.text


@pytest.mark.parametrize("retry_first", [False, True])
async def test_the_client_stops_when_its_function_returns_no_token(server: FakeServer, retry_first: bool) -> None:
    tokens = iter(["t", None, None])
    options = {"token": lambda: next(tokens), "backoff": QUICK, "retry_first": retry_first}
    async with connect(server.tcp, "a", **options) as a:
        server.of("a").cut()
        with pytest.raises(ValueError, match=r"token function returned .* stops the client"):
            await anext(a)
    with pytest.raises(ValueError, match=r"token function returned .* stops the client"):
        await connect(server.tcp, "a", **options)


async def test_the_first_attempt_is_retried_only_on_request_and_never_after_a_bug(server: FakeServer) -> None:
    failures = [BackendDown(), TypeError(), BackendDown()]

    async def fetch_token() -> str:
        if failures:
            raise failures.pop()
        return "t"

    with pytest.raises(BackendDown):
        await connect(server.tcp, "a", token=fetch_token)
    with pytest.raises(TypeError):
        await connect(server.tcp, "a", token=fetch_token, retry_first=True)
    async with connect(server.tcp, "a", token=fetch_token, retry_first=True, backoff=QUICK):
        assert failures == []


async def test_a_provider_is_retried_after_errors_of_libraries(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wukong.client.catch_up.recovery.PROVIDER_BACKOFF", QUICK)
    sync = server.provider("b")
    async with connect(server.tcp, "b", sync=sync, backoff=QUICK) as client:
        await client.wait_for(State.SYNCED)
        await miss(server, "missed")
        sync.fail = [BackendDown(), json.JSONDecodeError("no JSON", "<html>", 0)]
        server.of("b").cut()
        assert await texts(client, 1) == ["missed"]


@pytest.mark.usefixtures("idle_time")
async def test_async_callbacks_finish_and_their_failures_are_logged(
    server: FakeServer, caplog: pytest.LogCaptureFixture
) -> None:
    states = []

    async def on_state(change: StateChange) -> None:
        await asyncio.sleep(0.01)
        states.append(change.state)
        raise BackendDown

    async with connect(server.tcp, "a", on_state=on_state) as client:
        await client.wait_for(State.SYNCED)
    assert set(states) == set(State) - {State.WAITING}
    assert caplog.text.count("on_state at") == 4


async def test_an_async_callback_can_close_its_client(server: FakeServer) -> None:
    closed = []

    async def on_state(change: StateChange) -> None:
        if change.state is State.SYNCED:
            await client.close()
            closed.append(client.state)

    client = connect(server.tcp, "a", on_state=on_state)
    async with client:
        await until(lambda: closed == [State.CLOSED])


async def test_running_callbacks_are_limited(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(callbacks, "RUNNING_LIMIT_COUNT", 2)
    runner, seen = callbacks.Callbacks(), asyncio.Queue[int]()
    for number in range(5):
        runner.notify(seen.put, number)
    await runner.finish()
    assert (seen.qsize(), caplog.text.count("skipping")) == (2, 1)
