"""A bot's program on a local HTTP server, and a node in memory that calls it."""

import asyncio
import json
import random
from base64 import b64decode
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.support.ports import free_port
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.bots.service import Bots
from wukong.channel.commands import OP_SET, BindBot, PutChannel
from wukong.channel.integrations.bot_queue import bots_with_questions
from wukong.channel.schema.effects import EventPush
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.rows import Settings
from wukong.constants import GROUP, PERSON
from wukong.pre_send_hooks.pipeline import PreSendHooks
from wukong.util.clock import SystemClock

LUNCH = ChannelId(GROUP, "lunch")
CHAT = ChannelId(PERSON, person_id("alice", "helper"))
SECRET = "a secret of webhooks"

Answer = web.StreamResponse | dict[str, Any]


def text(words: str) -> dict[str, Any]:
    return {"payload": {"type": 1, "content": words}}


class FakeProgram:
    """A program that records the questions, and answers each with what `answer` returns."""

    def __init__(
        self, answer: Callable[[web.Request, dict[str, Any]], Awaitable[Answer]], port: int | None = None
    ) -> None:
        self.answer = answer
        self.questions: list[dict[str, Any]] = []
        self.headers: dict[str, str] = {}
        self.raw = b""
        self.came = asyncio.Condition()
        app = web.Application()
        app.router.add_post("/answer", self._answer)
        self.server = TestServer(app, port=port or free_port())

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        self.raw, self.headers = await request.read(), dict(request.headers)
        question = json.loads(self.raw)
        self.questions.append(question)
        async with self.came:
            self.came.notify_all()
        answer = await self.answer(request, question)
        return answer if isinstance(answer, web.StreamResponse) else web.json_response(answer)

    async def leave(self) -> None:
        """Refuse connections from now on. Another FakeProgram can use the port."""
        await self.server.close()

    async def close(self) -> None:
        await self.server.close()

    async def asked(self, count: int) -> None:
        """Wait for this many questions."""
        async with asyncio.timeout(60), self.came:
            await self.came.wait_for(lambda: len(self.questions) >= count)

    @property
    def url(self) -> str:
        return str(self.server.make_url("/answer"))


def said(question: dict[str, Any]) -> str:
    return b64decode(question["payload"]).decode()


async def stream(request: web.Request, *pieces: str | asyncio.Event, breaks: bool = False) -> web.StreamResponse:
    """Answer with an event stream of these lines. At an `asyncio.Event`, wait until it is set."""
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    for piece in pieces:
        if isinstance(piece, asyncio.Event):
            await piece.wait()
        else:
            await response.write(f"data: {piece}\n\n".encode())
    if breaks and request.transport is not None:
        request.transport.abort()
    return response


class SlowClock(SystemClock):
    """A clock by which all timers are too early, because the event loop rounds them."""

    def monotonic(self) -> float:
        return super().monotonic() * 0.9


class BotEnvironment(Stack):
    """A node with four slots that calls the programs of its bots."""

    def __init__(self) -> None:
        super().__init__(slot_count=4, clock=SystemClock())
        self.hooks = PreSendHooks(SystemClock())
        self.bots = Bots(self.node, clock=SlowClock(), rng=random.Random(1), pre_send_hooks=self.hooks)
        self.bots.secret = SECRET

    @property
    def events(self) -> list[EventPush]:
        return self.effects_of(EventPush)

    async def bind(self, uid: str, url: str, *, is_whole: bool = False) -> None:
        await self.execute(0, BindBot(uid, OP_SET, url=url, is_whole=is_whole))

    async def say(self, channel: ChannelId, words: str, uid: str = "alice") -> None:
        assert (await self.client_sends(channel, uid, words.encode())).reason == 1

    def texts(self, channel: ChannelId) -> list[str]:
        """The messages of a channel as `sender: text`, as clients without events see them."""
        return [f"{each.from_uid}: {_words(each.payload)}" for each in self.messages(channel)]

    async def until_finished(self) -> None:
        """Wait until a streamed answer is finished."""
        await until(lambda: any(event.event_type == "stream.finish" for event in self.events))

    async def until_streaming(self) -> None:
        await until(lambda: any(event.event_type == "stream.delta" for event in self.events))

    async def until_no_questions(self) -> None:
        await until(lambda: not any(bots_with_questions(state) for state in self.node.states))

    async def until_said(self, channel: ChannelId, *expected: str) -> None:
        try:
            await until(lambda: self.texts(channel)[-len(expected) :] == list(expected))
        except TimeoutError:
            raise AssertionError(f"{self.texts(channel)} does not end with {expected}") from None


def _words(payload: bytes) -> str:
    return str(json.loads(payload).get("content", "(deleted)")) if payload[:1] == b"{" else payload.decode()


@asynccontextmanager
async def bot_environment(
    *programs: FakeProgram,
    uids: tuple[str, ...] = ("helper",),
    is_whole: bool = False,
    settings: Settings | None = None,
) -> AsyncIterator[BotEnvironment]:
    """Start a node whose bots, members of the group with alice, answer through these programs."""
    env = await BotEnvironment().start(settings)
    env.node.bots = env.bots
    env.bots.start()
    for program in programs:
        await program.server.start_server()
    try:
        for uid, program in zip(uids, programs * len(uids), strict=False):
            await env.bind(uid, program.url, is_whole=is_whole)
        await env.execute(LUNCH.id, PutChannel(LUNCH, None, ["alice", "bob", *uids]))
        yield env
    finally:
        await env.bots.stop()
        for program in programs:
            await program.close()
        env.node.close()
