"""A pre-send hook endpoint that runs in the test's event loop."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

from tests.support.server import free_ports


class HookRequest(NamedTuple):
    """A hook request. headers: names in lower case. payload: decoded."""

    body: dict[str, Any]
    raw: bytes
    headers: dict[str, str]
    path: str
    payload: bytes


class HookResponse(NamedTuple):
    """A hook response. body: JSON, or raw bytes."""

    body: Any = {}
    status: int = 200
    headers: dict[str, str] = {}


def stored_instead(payload: bytes) -> HookResponse:
    return HookResponse(msgspec.to_builtins({"payload": payload}))


class HookEndpoint:
    """The endpoint. answer: handles each request, and may wait. requests: the requests so far."""

    def __init__(self) -> None:
        (self.port,) = free_ports(1)
        self.answer: Callable[[HookRequest], Awaitable[HookResponse]] = self.store
        self.requests: list[HookRequest] = []
        self._runner: web.AppRunner | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/check"

    async def store(self, request: HookRequest) -> HookResponse:
        return HookResponse()

    async def hang(self, request: HookRequest) -> HookResponse:
        await asyncio.sleep(60)
        return HookResponse()

    async def _handle_request(self, request: web.Request) -> web.Response:
        raw = await request.read()
        headers = {name.lower(): value for name, value in request.headers.items()}
        body = json.loads(raw)
        received = HookRequest(body, raw, headers, request.path_qs, msgspec.convert(body["payload"], bytes))
        self.requests.append(received)
        answer = await self.answer(received)
        shown = answer.body if isinstance(answer.body, bytes) else json.dumps(answer.body).encode()
        return web.Response(status=answer.status, body=shown, headers=answer.headers)

    async def open(self) -> None:
        app = web.Application(client_max_size=1 << 24)
        app.router.add_post("/{path:.*}", self._handle_request)
        self._runner = web.AppRunner(app, shutdown_timeout=0.01, access_log=None)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", self.port, reuse_address=True).start()

    async def close(self) -> None:
        """Stop like a killed process: the port closes, and requests in flight get no response."""
        runner, self._runner = self._runner, None
        if runner is not None:
            await runner.cleanup()


@asynccontextmanager
async def hook_endpoint() -> AsyncIterator[HookEndpoint]:
    made = HookEndpoint()
    await made.open()
    try:
        yield made
    finally:
        await made.close()


async def filter_words(request: HookRequest) -> HookResponse:
    """Mask mild banned words with asterisks, and refuse messages with severe ones."""
    if b"worse" in request.payload:
        return HookResponse({"reason": 13})
    return stored_instead(request.payload.replace(b"bad", b"***")) if b"bad" in request.payload else HookResponse()
