"""A pre-send hook endpoint that runs in the test's event loop."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

from tests.support.server import free_ports


class Asked(NamedTuple):
    """A hook request. headers: names in lower case. payload: decoded."""

    body: dict[str, Any]
    raw: bytes
    headers: dict[str, str]
    path: str
    payload: bytes


class Answered(NamedTuple):
    """A hook response. body: JSON, or raw bytes."""

    body: Any = {}
    status: int = 200
    headers: dict[str, str] = {}


def stored_instead(payload: bytes) -> Answered:
    return Answered(msgspec.to_builtins({"payload": payload}))


class Checker:
    """The endpoint. answer: handles each request, and may wait. asked: the requests so far."""

    def __init__(self) -> None:
        (self.port,) = free_ports(1)
        self.answer: Callable[[Asked], Awaitable[Answered]] = self.store
        self.asked: list[Asked] = []
        self._runner: web.AppRunner | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/check"

    async def store(self, asked: Asked) -> Answered:
        return Answered()

    async def hang(self, asked: Asked) -> Answered:
        await asyncio.sleep(60)
        return Answered()

    async def _handle_request(self, request: web.Request) -> web.Response:
        raw = await request.read()
        headers = {name.lower(): value for name, value in request.headers.items()}
        body = json.loads(raw)
        asked = Asked(body, raw, headers, request.path_qs, msgspec.convert(body["payload"], bytes))
        self.asked.append(asked)
        answer = await self.answer(asked)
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
async def checker() -> AsyncIterator[Checker]:
    made = Checker()
    await made.open()
    try:
        yield made
    finally:
        await made.close()


async def judge(asked: Asked) -> Answered:
    """Mask mild banned words with asterisks, and refuse messages with severe ones."""
    if b"worse" in asked.payload:
        return Answered({"reason": 13})
    return stored_instead(asked.payload.replace(b"bad", b"***")) if b"bad" in asked.payload else Answered()
