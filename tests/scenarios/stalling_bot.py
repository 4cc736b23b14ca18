"""A bot's program that a test drives piece by piece, and that notices when the server cancels a request."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from aiohttp import web
from aiohttp.test_utils import TestServer

PRIVATE_ERROR = "the database password is wrong"


class StallingBot:
    """Answers with a stream at once, and then writes only what the test puts into `pieces`. None ends the stream."""

    def __init__(self) -> None:
        self.url = ""
        self.pieces: asyncio.Queue[str | None] = asyncio.Queue()
        self.is_failing = False
        self.asked_count = 0
        self.open_count = 0

    async def answer(self, request: web.Request) -> web.StreamResponse:
        self.asked_count += 1
        if self.is_failing:
            return web.Response(status=500, text=PRIVATE_ERROR)
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        self.open_count += 1
        try:
            await response.prepare(request)
            while (piece := await self.pieces.get()) is not None:
                await response.write(f"data: {piece}\n\n".encode())
        finally:
            # A TestServer cancels the handler when its connection closes.
            self.open_count -= 1
        return response


@contextlib.asynccontextmanager
async def running_bot() -> AsyncIterator[StallingBot]:
    bot, app = StallingBot(), web.Application()
    app.router.add_post("/answer", bot.answer)
    async with TestServer(app) as server:
        bot.url = str(server.make_url("/answer"))
        try:
            yield bot
        finally:
            for _ in range(bot.open_count):
                bot.pieces.put_nowait(None)
