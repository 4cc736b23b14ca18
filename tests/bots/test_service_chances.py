"""Whatever programs and leaders do by chance: every question is answered once, in order, and each answer is whole."""

import asyncio
from random import Random
from typing import Any

import pytest
from aiohttp import web

from tests.bots.environment import Answer, BotEnvironment, FakeProgram, bot_environment, said, text
from tests.support.seeds import seeds
from tests.support.waiting import until
from wukong.bots import service
from wukong.channel.integrations.bot_queue import bots_with_questions
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.constants import GROUP, PERSON

QUESTIONS = 12
CHATS = [ChannelId(GROUP, "lunch"), *(ChannelId(PERSON, person_id(uid, "helper")) for uid in ("alice", "bob", "carol"))]


class Moody:
    """Answers each question in the end; before that it does what chance says."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.is_calm = False

    async def answer(self, request: web.Request, question: dict[str, Any]) -> Answer:
        words = ["so ", "you ", "say ", said(question)]
        mood = 9 if self.is_calm else self._random.randrange(10)
        if mood < 2:
            return web.Response(status=self._random.choice((500, 503)))
        if mood == 2 and request.transport is not None:
            request.transport.abort()
        if mood < 5:
            await asyncio.sleep(self._random.random() / 50)
            return text("".join(words))
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        for word in words:
            await response.write(f"data: {word}\n\n".encode())
            await asyncio.sleep(self._random.random() / 100)
        return response


async def change_leaders(env: BotEnvironment, random: Random) -> None:
    while True:
        await asyncio.sleep(random.random() / 30)
        slot = random.randrange(env.node.slot_count)
        env.bots.leadership_changed(slot, False)
        await asyncio.sleep(random.choice((0, 0, 0.01)))
        env.bots.leadership_changed(slot, True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(8)))
async def test_every_question_is_answered_once_and_in_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    print(f"seed {seed}")
    monkeypatch.setattr(service, "ATTEMPTS_LIMIT_COUNT", 1_000)
    random = Random(seed)
    moody = Moody(random)
    async with bot_environment(FakeProgram(moody.answer)) as env:
        changing = asyncio.create_task(change_leaders(env, random))
        for number in range(QUESTIONS):
            for chat in CHATS:
                uid = "alice" if chat.type == GROUP else next(uid for uid in chat.id.split("@") if uid != "helper")
                await env.say(chat, str(number), uid)
            await asyncio.sleep(random.random() / 20)
        moody.is_calm = True
        changing.cancel()
        for slot in range(env.node.slot_count):
            env.bots.leadership_changed(slot, True)
        await until(lambda: not any(bots_with_questions(state) for state in env.node.states))
        for chat in CHATS:
            answers = [words for words in env.texts(chat) if words.startswith("helper")]
            assert answers == [f"helper: so you say {number}" for number in range(QUESTIONS)]
        await until(lambda: not env.bots._bots)
