"""API clients of commands behave the same with and without aiohttp, which they avoid for the first requests."""

import asyncio
from collections.abc import Iterator

import pytest

from tests.support.fake_server import FakeServer
from wukong.cli.common import api_clients
from wukong.cli.common.api_clients import FailoverClient, LocalAdminClient, client_addresses
from wukong.client import ApiRefused, ApiUnavailable
from wukong.client.errors import AnswerTooLarge


@pytest.fixture(params=[0, 9], ids=["aiohttp", "without"])
def calls(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(api_clients, "DIRECT_CALLS_LIMIT", request.param)
    yield


async def test_request_and_response(calls: None) -> None:
    answers = {"/some/群": (200, {"text": "grüße" * 50_000})}
    async with FakeServer(answers) as node, LocalAdminClient(node.url, "secret") as admin:
        answer = await admin.ask(dict[str, str], "POST", "/some/%E7%BE%A4", body={"a": 1}, query={"b": "x &y"})
    assert answer == {"text": "grüße" * 50_000}
    (request,) = node.requests
    assert (request.method, request.body, request.query, request.token) == ("POST", {"a": 1}, {"b": "x &y"}, "secret")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "error", "words"),
    [
        ((400, {"msg": "no such thing", "status": 400}), ApiRefused, "no such thing"),
        ((404, "404 page not found"), ApiRefused, "404"),
        ((503, {"msg": "electing", "status": 503}), ApiUnavailable, "503 electing"),
        ((200, "x" * 2_000), AnswerTooLarge, "larger than 1000 bytes"),
    ],
)
async def test_errors_are_the_same_with_and_without_aiohttp(
    calls: None, monkeypatch: pytest.MonkeyPatch, answer: tuple[int, object], error: type[Exception], words: str
) -> None:
    monkeypatch.setattr("wukong.client.admin_transport.ANSWER_LIMIT_BYTES", 1_000)
    async with FakeServer({"/x": answer}) as node, LocalAdminClient(node.url) as client:
        with pytest.raises(error, match=words):
            await client.call("GET", "/x")


async def test_timeout_and_refused_connection_differ(calls: None, unused_address: str) -> None:
    async with FakeServer() as node, LocalAdminClient(node.url, timeout_s=0.05) as admin:
        node.delay_s = 5
        with pytest.raises(ApiUnavailable, match=r"no response within 0\.05 s"):
            await admin.health()
    async with LocalAdminClient(f"http://{unused_address}") as admin:
        with pytest.raises(ApiUnavailable, match="connection refused"):
            await admin.health()


@pytest.mark.parametrize("to_old_http", ["307 x", "426 x", "200 x\r\nTransfer-Encoding: chunked"])
async def test_redirects_and_http_1_1_are_left_to_aiohttp(calls: None, to_old_http: str) -> None:
    async def point_there(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        status = to_old_http if b"HTTP/1.0" in await reader.readuntil(b"\r\n\r\n") else "307 x"
        writer.write(f"HTTP/1.1 {status}\r\nLocation: {node.url}/health\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    async with FakeServer() as node, await asyncio.start_server(point_there, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        async with LocalAdminClient(f"http://127.0.0.1:{port}") as admin:
            await admin.health()
    assert node.requests


async def test_next_node_is_used_when_one_fails(calls: None, unused_address: str) -> None:
    async with FakeServer({"/health": (503, {"msg": "electing", "status": 503})}) as electing, FakeServer() as node:
        for other in (f"http://{unused_address}", electing.url):
            async with FailoverClient([other, node.url], "") as admin:
                await admin.health()
        async with LocalAdminClient(f"{unused_address},{node.url}") as admin:
            await admin.health()


async def test_client_address_is_not_guessed_without_the_api(unused_address: str) -> None:
    route = {"tcp_addr": "10.0.0.1:5100", "ws_addr": "", "wss_addr": ""}
    async with FakeServer({"/route": (200, route)}) as node, FakeServer({"/route": (400, {"msg": "no"})}) as old:
        addresses = await client_addresses([LocalAdminClient(node.url), LocalAdminClient(old.url)], "")
    assert addresses == ["10.0.0.1:5100", "127.0.0.1:5100"]
    with pytest.raises(ApiUnavailable, match=unused_address):
        await client_addresses([LocalAdminClient(f"http://{unused_address}")], "")
