"""Behavior common to all routes: token, CORS, unknown paths, limits and errors."""

import asyncio
import re

import pytest

from tests.api.calls import GROUP, OK, Api, listening_server
from tests.support.routes import DECLARED_OPERATIONS
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.api.access.auth import OperatorTokens
from wukong.api.data.members import Members
from wukong.api.http.route import EXAMPLE_GROUP, Operation
from wukong.api.options import ApiOptions
from wukong.util.work_queue import TaskAdmissionQueue


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("GET", "/nope"),
        ("GET", "/message/send"),
        ("POST", "/health"),
        ("PUT", "/channel"),
        ("DELETE", "/channel"),
        ("HEAD", "/channel"),
        ("POST", "/channel/nope"),
        ("GET", "/conversations"),
        ("POST", "/message/search"),
        ("POST", "/streammessage/start"),
    ],
)
async def test_unknown_paths_and_wrong_methods_are_not_found_in_plain_text(api: Api, method: str, path: str) -> None:
    answer = await api.call(method, path, raw=b"{}")
    assert (answer.status, answer.content_type) == (404, "text/plain")
    assert answer.body == ("" if method == "HEAD" else "404 page not found")


@pytest.mark.parametrize("path", ["/nope", "/message/send"])
async def test_a_content_encoding_does_not_turn_a_wrong_route_into_an_internal_error(api: Api, path: str) -> None:
    async with api.client.get(path, data=b"{}", headers={"Content-Encoding": "gzip"}) as response:
        assert response.status == 404


@pytest.mark.parametrize("path", ["/message/send", "/health", "/nope"])
async def test_options_are_answered_for_any_path_without_a_body(api: Api, path: str) -> None:
    answer = await api.call("OPTIONS", path)
    assert (answer.status, answer.body) == (204, "")
    assert answer.headers["access-control-allow-origin"] == "*"
    assert answer.headers["access-control-allow-credentials"] == "true"
    assert "token" in answer.headers["access-control-allow-headers"]
    assert answer.headers["access-control-allow-methods"] == "POST, OPTIONS, GET, PUT,DELETE,PATCH"


@pytest.mark.slow
async def test_responses_of_back_end_routes_have_the_cors_headers(api: Api) -> None:
    for method, path in (("GET", "/health"), ("GET", "/nope"), ("POST", "/channel"), ("GET", "/metrics")):
        assert (await api.call(method, path)).headers["access-control-allow-origin"] == "*"


@pytest.mark.slow
@pytest.mark.parametrize("token", [None, "", "wrong", "secre", "secret1", "é"])
async def test_without_the_manager_token_every_route_is_401_with_a_hint(token: str | None) -> None:
    """Only the page of the API reference and the probes are public."""
    async with Api(options=ApiOptions(operators=OperatorTokens("secret"))) as api:
        guarded = [each for each in api.routes() if not re.match(r"/(healthz|readyz)?$|/docs", each[1])]
        for method, path in (*guarded, ("GET", "/nope"), ("OPTIONS", "/channel")):
            answer = await api.call(method, path, headers=None if token is None else {"token": token})
            assert (answer.status, answer.body["status"]) == (401, 401), path
            assert "access-control-allow-origin" not in answer.headers
            assert "in the header `token`" in answer.body["hint"]


async def test_with_the_manager_token_everything_is_as_usual() -> None:
    async with Api(options=ApiOptions(operators=OperatorTokens(" secret "))) as api:
        headers = {"Token": "secret"}
        assert (await api.call("GET", "/health", headers=headers)).body == {"status": "ok"}
        assert (await api.call("POST", "/channel", GROUP, headers=headers)).body == OK
        assert (await api.call("GET", "/nope", headers=headers)).status == 404
        assert (await api.call("OPTIONS", "/channel", headers=headers)).status == 204


async def test_health_checks_are_answered_under_load(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    is_over = asyncio.Event()

    async def turn(_: TaskAdmissionQueue) -> None:
        await is_over.wait()

    monkeypatch.setattr(TaskAdmissionQueue, "wait_turn", turn)
    change = asyncio.create_task(api.post("/channel", GROUP))
    assert (await api.call("GET", "/health")).status == 200
    assert not change.done()
    is_over.set()
    assert await change == OK


@pytest.mark.parametrize(
    "operation", [each for each in DECLARED_OPERATIONS if each.only_reads], ids=lambda each: each.path
)
async def test_a_route_whose_callers_the_guards_do_not_observe_proposes_nothing(operation: Operation) -> None:
    async with Api(options=ApiOptions(operators=OperatorTokens("secret"))) as api:
        api.client.session.headers["token"] = "secret"
        await api.post("/channel", EXAMPLE_GROUP | {"subscribers": ["alice", "bob"]})
        example = await api.with_stored_message(operation.example)
        commands_count = api.stack.node.applied_commands
        await api.post(operation.path, example)
        assert (api.stack.node.applied_commands, api.stack.node.in_flight) == (commands_count, 0)


async def test_a_blank_manager_token_is_none() -> None:
    async with Api(options=ApiOptions(operators=OperatorTokens("  "))) as api:
        assert (await api.call("GET", "/health")).status == 200


async def test_a_body_over_the_limit_is_refused_and_nothing_is_changed() -> None:
    async with Api(options=ApiOptions(body_limit_bytes=1_000)) as api:
        large = {**GROUP, "subscribers": [f"user-{n}" for n in range(200)]}
        answer = await api.call("POST", "/channel", large)
        assert answer.status == answer.body["status"] == 413
        assert "1000" in answer.body["msg"]
        assert api.stack.node.state_of("g").head(b"\x02\x00\x01g") is None
        assert await api.post("/channel", GROUP) == OK


async def first_line(request: bytes, options: ApiOptions) -> bytes:
    """Send bytes to a server and return the status line, while the connection stays open."""
    async with listening_server(options) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request)
        line = await reader.readline()
        writer.close()
        await writer.wait_closed()
    return line


async def test_a_body_over_the_limit_is_refused_before_it_is_sent() -> None:
    head = b"POST /channel HTTP/1.1\r\nHost: x\r\nContent-Length: 1001\r\n\r\n"
    assert (await first_line(head, ApiOptions(body_limit_bytes=1_000))).startswith(b"HTTP/1.1 413 ")


async def test_a_chunked_body_over_the_limit_is_refused_while_it_is_sent() -> None:
    head = b"POST /channel HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
    chunks = 20 * (b"64\r\n" + b" " * 100 + b"\r\n")
    assert (await first_line(head + chunks, ApiOptions(body_limit_bytes=1_000))).startswith(b"HTTP/1.1 413 ")


async def test_a_body_that_does_not_arrive_in_time_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.api.http.request.BODY_TIMEOUT_S", 0.02)
    head = b"POST /channel HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{"
    assert (await first_line(head, ApiOptions())).startswith(b"HTTP/1.1 408 ")


async def test_an_unavailable_log_is_503_in_the_shape_of_errors() -> None:
    async with Api(await Stack(timeout_ms=20).start()) as api:
        api.stack.log.hold = True
        answer = await api.call("POST", "/channel", GROUP)
        assert answer.status == answer.body["status"] == 503
        assert answer.body.keys() == {"msg", "status"}


async def test_a_stopped_node_is_503(api: Api) -> None:
    api.stack.node.close()
    assert (await api.call("POST", "/channel", GROUP)).status == 503


@pytest.mark.parametrize("error", [ZeroDivisionError, ConnectionResetError], ids=["a fault", "a lost connection"])
async def test_an_unexpected_error_is_answered_with_500(
    api: Api, error: type[Exception], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def broken(*_: object, **__: object) -> None:
        raise error

    monkeypatch.setattr(Members, "put_members", broken)
    answer = await api.call("POST", "/channel", GROUP)
    assert (answer.status, answer.body["status"]) == (500, 500)
    assert error.__name__ in caplog.text
    assert await api.get("/health") == {"status": "ok"}


async def test_a_client_that_disconnects_is_not_logged_as_an_error(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG", "wukong.api")
    async with listening_server() as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"POST /channel HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 100\r\n\r\n{")
        assert (await reader.readline()).startswith(b"HTTP/1.1 100 ")
        writer.transport.abort()
        await until(lambda: "the client disconnected" in caplog.text)
    assert [record for record in caplog.records if record.levelname == "ERROR"] == []


async def test_an_invalid_expect_header_is_not_logged_as_an_error(caplog: pytest.LogCaptureFixture) -> None:
    head = b"POST /channel HTTP/1.1\r\nHost: x\r\nExpect: \xff\r\nContent-Length: 2\r\n\r\n"
    async with listening_server() as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(head)
        assert (await reader.readline()).startswith(b"HTTP/1.1 417 ")
        writer.transport.abort()
    assert [record for record in caplog.records if record.levelname == "ERROR"] == []


async def test_requests_over_the_limit_get_503_and_the_others_are_answered() -> None:
    async with Api(options=ApiOptions(requests_limit=3)) as api:
        api.stack.log.hold = True
        waiting = [asyncio.create_task(api.call("POST", "/channel", GROUP)) for _ in range(3)]
        while len(api.stack.node._queues[api.stack.node.slot("g")].in_flight) < 3:
            await asyncio.sleep(0)
        refused = await api.call("GET", "/health")
        assert (refused.status, refused.headers["retry-after"]) == (503, "1")
        api.stack.log.release()
        assert [answer.body for answer in await asyncio.gather(*waiting)] == [OK] * 3
        assert (await api.call("GET", "/health")).status == 200
