"""An answer is complete, or shows that it is not. One that has finished or was cut off costs one request."""

import asyncio
import json
from typing import Any

import pytest
from aiohttp import web

from tests.bots.environment import CHAT, LUNCH, Answer, BotEnvironment, FakeProgram, bot_environment, said, text
from tests.bots.streams import (
    BROKEN,
    DONE,
    ERRORS,
    FINAL,
    HI,
    LIMIT,
    RECORDINGS,
    REPORTED,
    TOOL,
    Result,
    chunk,
    foreign,
)
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from tests.support.cycles import freeing_frames
from tests.support.waiting import until
from wukong.bots import service
from wukong.channel.commands import AnswerQuestion, BlockUser, Command
from wukong.channel.messages.bot_answers import written_text
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import HookFailed, HookRequest, HookResult
from wukong.util.clock import SystemClock

BREAK = None
Part = str | bytes | asyncio.Event | None


def sending(*parts: Part, content_type: str = "text/event-stream") -> FakeProgram:
    """A program that writes these parts for its first request, and answers "again" to every other."""

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if len(program.questions) > 1:
            return text("again")
        response = web.StreamResponse(headers={"Content-Type": content_type})
        await response.prepare(request)
        for part in parts:
            if isinstance(part, asyncio.Event):
                await part.wait()
            elif part is not BREAK:
                await response.write(part.encode() if isinstance(part, str) else part)
            elif request.transport is not None:
                request.transport.close()
        return response

    program = FakeProgram(answer)
    return program


async def shown(env: BotEnvironment) -> Result:
    """Wait for the question's end. Returns the bot's message, which must agree with its events."""
    await env.until_no_questions()
    answers = env.messages(CHAT)[1:]
    if not answers:
        return Result("")
    (message,) = answers
    content = json.loads(message.payload)["content"]
    if not env.events:
        return Result(content)
    await env.until_finished()
    assert written_text(env.node.state_of(CHAT.id), CHAT, message.client_msg_no) == content
    end = env.events[-2]
    return Result(content, json.loads(end.payload)["error"] if end.event_type == "stream.error" else "")


async def ask(program: FakeProgram, *, is_whole: bool = False) -> tuple[Result, int]:
    """The bot's message, and the number of requests."""
    async with bot_environment(program, is_whole=is_whole) as env:
        await env.say(CHAT, "why?")
        return await shown(env), len(program.questions)


def marked(result: Result, is_whole: bool) -> Result:
    """How a result shows in a chat."""
    if result.error and is_whole:
        return Result(f"{result.text} […]".lstrip())
    return Result(result.text or "[…]", result.error) if result.error else result


both_modes = pytest.mark.parametrize("is_whole", [False, True])


@pytest.mark.slow
@both_modes
@pytest.mark.parametrize("name", FINAL)
async def test_a_stream_shows_its_end_after_one_request(name: str, is_whole: bool) -> None:
    data, result = FINAL[name]
    assert await ask(sending(data), is_whole=is_whole) == (marked(result, is_whole), 1)


@pytest.mark.parametrize("name", [name for name in FINAL if "killed" in name])
async def test_a_killed_model_is_asked_once_if_the_connection_breaks_too(name: str) -> None:
    data, result = FINAL[name]
    expected = Result(result.text, BROKEN) if result.text else marked(result, False)
    assert await ask(sending(data, BREAK)) == (expected, 1)


@both_modes
@pytest.mark.parametrize(("reason", "error"), [("stop", BROKEN), ("length", LIMIT)])
async def test_a_connection_that_breaks_after_the_models_end_repeats_nothing(
    reason: str, error: str, is_whole: bool
) -> None:
    program = sending(chunk("hi", reason), BREAK)
    assert await ask(program, is_whole=is_whole) == (marked(Result("hi", error), is_whole), 1)


@pytest.mark.slow
@pytest.mark.parametrize("parts", [*((each,) for each in ERRORS), (chunk(""),), (TOOL, DONE, BREAK), ("da", BREAK)])
async def test_a_failure_without_text_is_retried(parts: tuple[Part, ...]) -> None:
    assert await ask(sending(*parts)) == (Result("again"), 2)


async def test_a_failure_after_text_is_retried_only_if_no_user_has_seen_the_text() -> None:
    assert await ask(sending(HI + ERRORS[0])) == (Result("hi", REPORTED), 1)
    assert await ask(sending(HI + ERRORS[0]), is_whole=True) == (Result("again"), 2)


@pytest.mark.parametrize(
    ("content_type", "body", "name"),
    [
        ("application/x-ndjson", '{"model":"m","done":true}\n', "Ollama's own JSON lines"),
        ("application/json", (RECORDINGS / "openai-readable-stream.ndjson").read_text(), "JSON lines without data:"),
        ("application/json", '[{\n  "candidates": []\n}]', "Gemini"),
        ("application/json", '{"choices":[{"message":{}}]}', "OpenAI's chat completion without streaming"),
        ("text/plain", "Once upon a time", "a text/plain stream"),
        ("text/html", HI + DONE, "events without the content type text/event-stream"),
    ],
)
async def test_the_log_names_the_format_of_a_response_that_is_no_event_stream(
    content_type: str, body: str, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert await ask(sending(body, content_type=content_type)) == (marked(foreign(name), False), 1)
    assert name in caplog.text


async def test_a_proxys_page_is_retried() -> None:
    assert await ask(sending("<h1>Maintenance</h1>", content_type="text/html")) == (Result("again"), 2)


async def test_the_log_names_each_format_once(caplog: pytest.LogCaptureFixture) -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return web.Response(body=FINAL[said(question)][0], content_type="text/event-stream")

    async with bot_environment(FakeProgram(answer)) as env:
        for name in ("Coze", "Dify", "Coze"):
            await env.say(CHAT, name)
        await until(lambda: env.bots.counts == {"failed": 3})
    assert [line.rpartition(" ")[2] for line in caplog.messages] == ["Coze)", "Dify)"]


@pytest.mark.slow
async def test_reasoning_has_no_limit_of_bytes() -> None:
    reasoning = chunk(reasoning_content="hm " * 1_000) * 100
    assert await ask(sending(*[reasoning] * 40, chunk("Five.", "stop"))) == (Result("Five."), 1)


@both_modes
async def test_the_text_limit_keeps_what_fits(is_whole: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.bots.reply_writer.MAX_BOT_TEXT_BYTES", 10)
    expected = marked(Result("一二三", "the bot's answer exceeds the limit of 10 bytes"), is_whole)
    assert await ask(sending(chunk("一二三四", "stop")), is_whole=is_whole) == (expected, 1)


async def test_a_payload_over_the_limit_is_not_requested_again() -> None:
    result, count = await ask(sending(json.dumps(text("x" * 700_000)), content_type="application/json"))
    assert (result.text, count) == ("[…]", 1) and "the limit is" in result.error


@pytest.mark.slow
@both_modes
@pytest.mark.parametrize(("part", "kept"), [(HI, "hi"), (chunk(reasoning="hm"), ""), (": thinking\n\n", None)])
async def test_the_time_limit_cuts_off_an_answer_that_has_begun(
    part: str, kept: str | None, is_whole: bool, monkeypatch: pytest.MonkeyPatch, idle_time: None
) -> None:
    monkeypatch.setattr(service, "ANSWER_TIMEOUT_S", 0.3)
    expected = (
        (Result("again"), 2)
        if kept is None
        else (marked(Result(kept, "the bot did not finish its answer within 0 s"), is_whole), 1)
    )
    assert await ask(sending(part, asyncio.Event()), is_whole=is_whole) == expected


@pytest.mark.slow
@both_modes
@pytest.mark.parametrize("is_seen", [False, True])
@pytest.mark.parametrize(("reason", "error"), [("stop", ""), ("length", LIMIT)])
async def test_an_answer_waits_for_a_full_disk(reason: str, error: str, is_seen: bool, is_whole: bool) -> None:
    program = sending(HI if is_seen else "", go_on := asyncio.Event(), chunk("!"), chunk("?", reason))
    async with bot_environment(program, is_whole=is_whole) as env:
        await env.say(CHAT, "why?")
        await (env.until_streaming() if is_seen and not is_whole else program.asked(1))
        env.node.backpressure.refuse_growth("the disk is full")
        go_on.set()
        await until(lambda: bool(env.bots._bots["helper"].unstored))
        env.node.backpressure.refuse_growth("")
        assert await shown(env) == marked(Result("hi!?" if is_seen else "!?", error), is_whole)
        assert len(program.questions) == 1


async def test_a_stream_is_ended_if_the_log_fills_up_at_its_last_write(monkeypatch: pytest.MonkeyPatch) -> None:
    async with bot_environment(sending(chunk("hi", "length"))) as env:
        submit = env.node.submit

        def submit_and_fill(slot: int, command: Command, *rest: Any) -> Any:
            reply = submit(slot, command, *rest)
            if isinstance(command, AnswerQuestion) and not command.is_partial:
                monkeypatch.setattr(env.node.backpressure, "_limit_count", 0)
                env.node.backpressure.congested = True
            return reply

        monkeypatch.setattr(env.node, "submit", submit_and_fill)
        await env.say(CHAT, "why?")
        assert await shown(env) == Result("hi", LIMIT)


def add_hook(env: BotEnvironment, failures_count: int) -> FakeHookClient:
    async def judge(request: HookRequest) -> HookResult:
        if len(client.requests) <= failures_count:
            raise HookFailed("it is down")
        return HookResult(request.payload.replace(b"hi", b"ho"))

    client = FakeHookClient(judge)
    env.hooks.add(PreSendHook("of all", client, SystemClock(), includes_api=True, refuses_on_failure=True))
    return client


async def test_a_failed_hook_is_called_again_and_the_model_is_not() -> None:
    async with bot_environment(program := sending(chunk("hi", "length"))) as env:
        hook = add_hook(env, failures_count=2)
        await env.say(CHAT, "why?")
        assert await shown(env) == Result("ho […]")
        assert (len(program.questions), len(hook.requests)) == (1, 3)


async def test_no_question_is_sent_while_too_many_answers_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "UNSTORED_LIMIT_COUNT", 1)
    async with bot_environment(program := sending(chunk("hi", "stop"))) as env:
        hook = add_hook(env, failures_count=3)
        await env.say(CHAT, "why?")
        await until(lambda: bool(hook.requests))
        await env.say(LUNCH, "why?")
        await env.until_said(CHAT, "helper: ho")
        assert (len(program.questions), len(hook.requests)) == (1, 4)
        await env.until_said(LUNCH, "helper: again")


@both_modes
async def test_a_blocked_bot_is_not_asked_again_for_its_cut_off_answer(is_whole: bool) -> None:
    program = sending(go_on := asyncio.Event(), chunk(None, "length"))
    async with bot_environment(program, is_whole=is_whole) as env:
        await env.say(CHAT, "why?")
        await program.asked(1)
        await env.execute("alice", BlockUser("alice", "helper", True))
        go_on.set()
        assert (await shown(env), len(program.questions)) == (Result(""), 1)


async def test_the_text_of_an_earlier_leader_stays_if_the_new_answer_is_cut_off_without_any() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return web.Response(text=chunk(None, "length"), content_type="text/event-stream")

    async with bot_environment(program := sending(HI, asyncio.Event())) as env:
        await env.say(CHAT, "why?")
        await env.until_streaming()
        program.answer = answer
        for is_leader in (False, True):
            env.bots.leadership_changed(env.node.slot(CHAT.id), is_leader)
        assert (await shown(env), len(program.questions)) == (Result("hi", LIMIT), 2)


@both_modes
async def test_a_broken_answer_is_freed_without_a_garbage_collection(is_whole: bool) -> None:
    async with freeing_frames("wukong.bots.program_client"):
        await ask(sending(HI, BREAK), is_whole=is_whole)
