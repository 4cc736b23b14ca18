"""Answers whose question is withdrawn meanwhile, and answers that a failed leader has left incomplete."""

import asyncio
from typing import Any

import pytest
from aiohttp import web

from tests.bots.environment import CHAT, LUNCH, Answer, FakeProgram, bot_environment, said, stream, text
from tests.bots.test_answer_states import fail, until_shown
from wukong.bots import answer_states
from wukong.channel.commands import OP_CLEAR, BindBot, ForgetUser, MuteInChannel, RecallMessage
from wukong.channel.schema.ids import ChannelId

BROKEN_OFF = ["stream.delta", "stream.error", "stream.finish"]


@pytest.mark.parametrize("is_whole", [False, True])
async def test_a_bot_that_thinks_for_a_forgotten_user_shows_and_stores_nothing(
    is_whole: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(answer_states, "REPEAT_INTERVAL_S", 0.01)
    go_on = asyncio.Event()
    program = FakeProgram(lambda request, _: stream(request, go_on, "secret"))
    async with bot_environment(program, is_whole=is_whole) as env:
        await env.say(CHAT, "why?")
        await until_shown(env, "thinking")
        await env.execute(CHAT.id, ForgetUser("alice"))
        await until_shown(env, "thinking", "ended")
        go_on.set()
        await env.until_no_questions()
        assert env.texts(CHAT) == ["alice: why?"]


async def test_the_waiting_question_of_a_forgotten_user_is_not_sent() -> None:
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        await go_on.wait()
        return await fail(request, question)

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(CHAT, "failing")
        await env.say(CHAT, "waiting")
        await program.asked(1)
        await env.execute(CHAT.id, ForgetUser("alice"))
        go_on.set()
        await env.say(CHAT, "next")
        await env.until_said(CHAT, "alice: next", "helper: at once")
        assert list(map(said, program.questions)) == ["failing", "next"]


@pytest.mark.parametrize("channel", [CHAT, LUNCH])
async def test_the_stream_for_a_forgotten_user_ends_with_the_text_so_far(channel: ChannelId) -> None:
    go_on = asyncio.Event()
    async with bot_environment(FakeProgram(lambda request, _: stream(request, "half", go_on, " more"))) as env:
        await env.say(channel, "why?")
        await env.until_streaming()
        await env.execute(channel.id, ForgetUser("alice"))
        go_on.set()
        await env.until_finished()
        assert env.texts(channel) == ["alice: why?", "helper: half"]
    assert [each.event_type for each in env.events] == BROKEN_OFF


@pytest.mark.parametrize("cause", ["declined", "empty stream", "recalled", "bot removed"])
async def test_an_answer_that_the_next_leader_does_not_replace_ends_with_an_error(cause: str) -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if len(program.questions) == 1:
            return await stream(request, "half", asyncio.Event())
        if cause == "empty stream":
            return await stream(request)
        return web.Response(status=204) if cause == "declined" else text("whole")

    async with bot_environment(program := FakeProgram(answer)) as env:
        slot = env.node.slot(CHAT.id)
        await env.say(CHAT, "why?")
        await env.until_streaming()
        env.bots.leadership_changed(slot, False)
        if cause == "recalled":
            await env.execute(slot, RecallMessage(CHAT, 1, env.messages(CHAT)[0].message_id, "alice"))
        elif cause == "bot removed":
            await env.execute(0, BindBot("helper", OP_CLEAR))
        env.bots.leadership_changed(slot, True)
        await env.until_finished()
        assert env.texts(CHAT)[1:] == ["helper: half"]
    assert [each.event_type for each in env.events] == BROKEN_OFF


async def test_the_state_ends_when_a_mute_has_ended_the_answer() -> None:
    go_on = asyncio.Event()
    async with bot_environment(FakeProgram(lambda request, _: stream(request, "half", go_on, " more"))) as env:
        await env.say(LUNCH, "why?")
        await until_shown(env, "thinking", "writing", channel=LUNCH)
        await env.execute(LUNCH.id, MuteInChannel(LUNCH, "helper", True))
        go_on.set()
        await until_shown(env, "thinking", "writing", "ended", channel=LUNCH)
