"""Test client for the HTTP API, and fakes for other nodes."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Any, Self
from unittest.mock import MagicMock
from urllib.parse import urlencode

import msgspec
from aiohttp import ClientResponse, web
from aiohttp.test_utils import TestClient, TestServer

from tests.support.http import HttpClient
from tests.support.routes import DECLARED_OPERATIONS
from tests.support.stack import NODE_ID, Stack
from wukong.api.access.auth import OperatorTokens
from wukong.api.admin.cluster import ClusterAdmin
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.docs.openapi import operations
from wukong.api.http.request import Handler
from wukong.api.http.route import Operation
from wukong.api.http.server import ApiServer
from wukong.api.options import ApiOptions
from wukong.api.server import build_app
from wukong.api.use_cases import UseCases
from wukong.cluster.control_channel import Body

OK = {"status": 200}
FORBIDDEN = {"msg": "没有权限", "status": 403}
OWN_TOKEN = "of-this-machine"
GROUP = {"channel_id": "g", "channel_type": 2}
PAYLOAD = "aGk="


def all_operations() -> list[Operation]:
    """Operations of all routes that a node of a cluster serves. Its components are mocks."""
    nothing: Any = MagicMock()
    cluster = ClusterAdmin(slots=nothing, controller=nothing, groups=nothing, file_settings=nothing)
    return operations(build_app(UseCases(nothing, nothing), ApiOptions(), cluster=cluster))


class FakeNodes(NodeRpc):
    """Calls to other nodes, answered by the test."""

    def __init__(self, answers: dict[int, bytes | Exception | None] | None = None) -> None:
        super().__init__(NODE_ID)
        self.responses = answers or {}
        """Node -> its response or the exception to raise; None: the node never answers."""
        self.calls: list[tuple[int, str, Body]] = []
        """Calls so far: node, name and arguments."""

    @property
    def known_nodes(self) -> list[int]:
        return [NODE_ID, *self.responses]

    async def _call_remote(self, node: int, name: str, args: Body) -> bytes:
        self.calls.append((node, name, args))
        answer = self.responses.get(node)
        if answer is None:
            await asyncio.Event().wait()
        if isinstance(answer, Exception):
            raise answer
        assert answer is not None
        return answer


@asynccontextmanager
async def listening_server(options: ApiOptions | None = None) -> AsyncIterator[int]:
    """A server on a real port, for requests that no HTTP client would send. Yields the port."""
    server = ApiServer(build_app((await Stack().start()).use_cases, options or ApiOptions()))
    try:
        yield await server.start("127.0.0.1", 0)
    finally:
        await server.stop()


def with_remote_address(address: str) -> Any:
    """Middleware that sets the remote address of requests."""

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        return await handler(request.clone(remote=address))

    return middleware


class Api(HttpClient):
    """HTTP client with a server for its `async with` block. Subclasses serve the other ports of a node.

    Without a manager token it sends the local token, as the command line does on the server's machine, unless a request
    has another token.
    """

    own_token = ""

    def __init__(
        self, stack: Stack | None = None, options: ApiOptions | None = None, *, remote_address: str = "", **parts: Any
    ) -> None:
        """stack: a new one by default. remote_address: the client's, as the server sees it. parts: for build_app."""
        self.stack, self._starts_stack = stack or Stack(), stack is None
        self.app = self.build_app(options or ApiOptions(), **parts)
        if remote_address:
            self.app.middlewares.insert(0, with_remote_address(remote_address))
        self.client = TestClient(TestServer(self.app))

    def build_app(self, options: ApiOptions, **parts: Any) -> web.Application:
        if not options.operators.has_manager_token:
            self.own_token = OWN_TOKEN
            options = msgspec.structs.replace(options, operators=OperatorTokens("", OWN_TOKEN))
        return build_app(self.stack.use_cases, options, **parts)

    async def __aenter__(self) -> Self:
        if self._starts_stack:
            await self.stack.start()
        await self.client.start_server()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.client.close()

    def routes(self) -> list[tuple[str, str]]:
        """Method and path of every route that is served, without HEAD."""
        routes = [each for each in self.app.router.routes() if each.resource and each.method != "HEAD"]
        return [(each.method, each.resource.canonical) for each in routes]

    def url(self, path: str) -> str:
        return str(self.client.make_url(path))

    async def request(self, method: str, path: str, data: Any, headers: dict[str, str]) -> ClientResponse:
        token = {"token": self.own_token} if self.own_token else {}
        return await self.client.request(method, path, data=data, headers=token | headers)

    async def with_stored_message(self, example: Any) -> Any:
        """A route's example body. If it names a message by its id as text, one is sent and takes that place.

        An event gets its message too."""
        if isinstance(example, dict) and "event_id" in example:
            await self.post("/message/send", example | {"payload": "e30=", "is_stream": 1})
        if not isinstance(example, dict) or not isinstance(example.get("message_id"), str):
            return example
        sent = await self.post("/message/send", example | {"payload": "e30="})
        return example | {"message_id": sent["data"]["message_idstr"]}

    async def refused(self, path: str, body: Any = None, *, raw: bytes | None = None, method: str = "POST") -> str:
        """Send a request that must be refused with 400, in the documented format and in English. Returns the text."""
        answer = await self.call(method, path, body, raw=raw)
        assert answer.status == 400, answer
        has_code = any(each.path == path and 400 in each.coded_errors for each in DECLARED_OPERATIONS)
        assert answer.body.keys() - {"hint"} == {
            "msg",
            "status",
            *["code"] * has_code,
            *["error"] * (path in ("/message/send", "/channel/thread/summaries")),
        }
        assert not re.search("[一-鿿]", answer.body.get("hint") or answer.body["msg"]), answer
        assert answer.body["status"] == 400
        assert answer.content_type == "application/json; charset=utf-8"
        assert isinstance(answer.body["msg"], str)
        assert answer.body["msg"]
        return answer.body["msg"]


async def create_group(api: Api, *members: str, **fields: Any) -> None:
    """Create GROUP, or the channel that `fields` name."""
    assert await api.post("/channel", {**GROUP, "subscribers": members, **fields}) == OK


async def send(api: Api, **fields: Any) -> dict[str, Any]:
    """Send a message from user a to GROUP, unless `fields` name others. Returns the `data` of the response."""
    answer = await api.post("/message/send", {**GROUP, "from_uid": "a", "payload": PAYLOAD, **fields})
    assert answer["status"] == 200
    return answer["data"]


async def history(api: Api, **fields: Any) -> Any:
    return await api.post("/channel/messagesync", {**GROUP, "login_uid": "a", "limit": 100, **fields})


def seqs(messages: Iterable[Any]) -> list[int]:
    return [message["message_seq"] for message in messages]


async def read_pages(api: Api, path: str, cursor_field: str = "cursor") -> list[Any]:
    """Repeat a GET with the cursor of each response until that is empty. Returns the responses."""
    pages = [await api.get(f"{path}&cursor=")]
    while cursor := pages[-1][cursor_field]:
        assert len(pages) < 1_000, "the pages do not end"
        pages.append(await api.get(f"{path}&{urlencode({'cursor': cursor})}"))
    return pages
