"""Programs that answer for users, and what happens when they do not."""

import asyncio
import hashlib
import hmac
from typing import Any

import pytest
from aiohttp import web

from tests.bots.environment import CHAT, LUNCH, SECRET, Answer, FakeProgram, bot_environment, said, stream, text
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from tests.support.stack import add_running_nodes
from tests.support.waiting import until
from wukong.bots import service
from wukong.bots.question import reply_client_msg_no
from wukong.channel.commands import (
    LIST_DENY,
    OP_ADD,
    OP_CLEAR,
    AnswerQuestion,
    BindBot,
    BlockUser,
    Command,
    EraseMessages,
    MuteInChannel,
    OpenSession,
    PutSettings,
    SendMessage,
    SetChatRules,
    SetToken,
    UpdateList,
)
from wukong.channel.integrations.bot_queue import list_questions
from wukong.channel.integrations.webhooks import NOTIFY, OFFLINE, pending_records
from wukong.channel.messages.bot_answers import encode_text
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.rows import Settings, encode
from wukong.constants import PERSON
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import HookRequest, HookResult
from wukong.util.clock import SystemClock


async def echo(request: web.Request, question: dict[str, Any]) -> Answer:
    return text(f"you said {said(question)}")


async def test_a_bot_answers_in_a_chat_of_two_and_in_a_group() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        await env.say(CHAT, "hi")
        await env.until_said(CHAT, "alice: hi", "helper: you said hi")
        await env.say(LUNCH, "noon?")
        await env.until_said(LUNCH, "alice: noon?", "helper: you said noon?")
        await until(lambda: env.bots.counts == {"answered": 2})
    first, second = program.questions
    assert [first[name] for name in ("from_uid", "to_uid", "channel_id", "channel_type")] == [
        "alice",
        "helper",
        "helper",
        1,
    ]
    assert (second["channel_id"], second["channel_type"], second["message_seq"]) == ("lunch", 2, 1)
    assert first["message_idstr"] == str(first["message_id"]) and first["timestamp"] > 0


async def test_questions_are_signed_as_webhooks_are() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        await env.say(CHAT, "hi")
        await program.asked(1)
    told = program.headers
    signed = f"{told['X-Wukong-Timestamp']}.{told['X-Wukong-Id']}.".encode() + program.raw
    assert told["X-Wukong-Signature"] == "v1=" + hmac.new(SECRET.encode(), signed, hashlib.sha256).hexdigest()


async def test_a_streamed_answer_is_one_message_in_the_end() -> None:
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "yes, ", go_on, '{"choices":[{"delta":{"content":"noon"}}]}', "[DONE]")

    async with bot_environment(FakeProgram(answer)) as env:
        await env.say(LUNCH, "noon?")
        await env.until_streaming()
        assert env.texts(LUNCH) == ["alice: noon?", "helper: "]
        go_on.set()
        await env.until_finished()
        assert env.texts(LUNCH) == ["alice: noon?", "helper: yes, noon"]
    assert [(each.event_type, each.payload) for each in env.events] == [
        ("stream.delta", b'{"kind":"text","delta":"yes, "}'),
        ("stream.delta", b'{"kind":"text","delta":"noon"}'),
        ("stream.close", b""),
        ("stream.finish", b""),
    ]
    assert {(each.from_uid, each.shown_id) for each in env.events} == {("helper", "lunch")}


@pytest.mark.slow
@pytest.mark.parametrize("rest", [["bish"], []], ids=["before a chunk", "before the end"])
@pytest.mark.parametrize(
    ("channel", "routing_key", "command"),
    [
        (CHAT, "alice", BlockUser("alice", "helper", True)),
        (LUNCH, LUNCH.id, MuteInChannel(LUNCH, "helper", True)),
        (LUNCH, LUNCH.id, SetChatRules(LUNCH, only_moderators_post=True)),
    ],
)
async def test_the_stream_of_a_bot_that_may_no_longer_post_ends_without_a_push(
    channel: ChannelId, routing_key: str, command: Command, rest: list[str]
) -> None:
    go_on, settings = asyncio.Event(), Settings(format=NEWEST_FORMAT, webhook_on=True)

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "rub", go_on, *rest)

    async with bot_environment(FakeProgram(answer), settings=settings) as env:
        await env.say(channel, "noon?")
        await env.until_streaming()
        await env.execute(routing_key, command)
        go_on.set()
        await env.until_finished()
        await env.until_no_questions()
        assert env.texts(channel) == ["alice: noon?", "helper: rub"]
        queued = (pending_records(env.node.state_of(channel.id), kind, limit=9) for kind in (NOTIFY, OFFLINE))
        assert [[each.message.from_uid for each in some] for some in queued] == [["alice", "helper"], ["alice"]]
    assert [each.event_type for each in env.events] == ["stream.delta", "stream.error", "stream.finish"]


async def test_a_streamed_answer_ends_when_it_is_deleted() -> None:
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "rub", go_on, "bish", "!") if "noon" in said(question) else text("yes")

    async with bot_environment(FakeProgram(answer)) as env:
        await env.say(LUNCH, "noon?")
        await env.until_streaming()
        await env.execute(LUNCH.id, EraseMessages(LUNCH, False, "helper", [2]))
        go_on.set()
        await env.say(LUNCH, "are you there?")
        await env.until_said(LUNCH, "helper: (deleted)", "alice: are you there?", "helper: yes")
    assert [each.payload for each in env.events] == [b'{"kind":"text","delta":"rub"}']


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_a_new_leader_completes_the_answer_of_its_predecessor(is_deleted: bool) -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if len(program.questions) == 1:
            return await stream(request, "rub", asyncio.Event())
        return text("yes")

    async with bot_environment(program := FakeProgram(answer)) as env:
        slot = env.node.slot(LUNCH.id)
        await env.say(LUNCH, "noon?")
        await env.until_streaming()
        env.bots.leadership_changed(slot, False)
        if is_deleted:
            await env.execute(LUNCH.id, EraseMessages(LUNCH, False, "helper", [2]))
        env.effects.clear()
        env.bots.leadership_changed(slot, True)
        await env.until_said(LUNCH, "alice: noon?", "helper: (deleted)" if is_deleted else "helper: yes")
        await env.until_no_questions()
        await until(lambda: not env.bots.counts or sum(env.bots.counts.values()) == 1)
    kinds = [each.event_type for each in env.events]
    assert kinds == ([] if is_deleted else ["stream.snapshot", "stream.close", "stream.finish"])


async def test_an_empty_streamed_answer_is_finished() -> None:
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        await go_on.wait()
        return text("yes")

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(LUNCH, "noon?")
        await program.asked(1)
        ((number, _),) = list_questions(env.node.state_of(LUNCH.id), "helper", after_id=0, limit=1)
        # The leader before this one came as far as that.
        begun = AnswerQuestion("helper", number, encode_text(""), reply_client_msg_no("helper", number), True)
        assert (await env.execute(LUNCH.id, begun)).message_seq == 2
        go_on.set()
        await env.until_finished()
        assert env.texts(LUNCH) == ["alice: noon?", "helper: yes"]


async def test_a_stream_is_stored_whole_if_the_bot_is_configured_so() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "yes, ", "noon")

    async with bot_environment(FakeProgram(answer), is_whole=True) as env:
        await env.say(LUNCH, "noon?")
        await env.until_said(LUNCH, "alice: noon?", "helper: yes, noon")
        assert env.events == []


async def test_an_interrupted_stream_is_finished_with_an_error() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "yes, ", breaks=True)

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(LUNCH, "noon?")
        await env.until_finished()
        assert env.texts(LUNCH) == ["alice: noon?", "helper: yes, "]
    assert [each.event_type for each in env.events] == ["stream.delta", "stream.error", "stream.finish"]
    assert (
        env.events[1].payload
        == b'{"error":"the connection to the bot\'s service broke before the response was complete"}'
    )
    assert len(program.questions) == 1, "what was said is not said again"


async def test_a_program_may_answer_nothing() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return web.Response(status=204) if said(question) == "1" else {}

    async with bot_environment(program := FakeProgram(answer)) as env:
        for words in ("1", "2"):
            await env.say(CHAT, words)
        await program.asked(2)
        await until(lambda: env.bots.counts["silent"] == 2)
        assert env.texts(CHAT) == ["alice: 1", "alice: 2"]


async def test_messages_during_an_outage_are_answered_later_in_order() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        port = program.server.port
        await program.leave()
        for words in ("1", "2", "3"):
            await env.say(CHAT, words)
        await until(lambda: bool(env.bots.failing_programs()))
        (failing,) = env.bots.failing_programs()
        assert (failing.uid, failing.why) == ("helper", "nothing listens there")
        again = FakeProgram(echo, port)
        await again.server.start_server()
        await env.until_said(CHAT, "helper: you said 1", "helper: you said 2", "helper: you said 3")
        assert env.bots.failing_programs() == []
        await again.server.close()


async def test_no_question_is_sent_while_answers_cannot_be_stored() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        env.node.backpressure.refuse_growth("the disk is full")
        env.node.propose_unchecked(env.node.slot(CHAT.id), SendMessage(CHAT, False, "alice", b"hi"))
        await until(lambda: env.texts(CHAT) == ["alice: hi"])
        await until(lambda: any(line.timer for line in env.bots._bots["helper"].queues.values()))
        assert program.questions == []
        env.node.backpressure.refuse_growth("")
        await env.until_said(CHAT, "alice: hi", "helper: you said hi")
        assert len(program.questions) == 1


async def test_many_failed_connections_at_once_count_as_one_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "RETRY_FIRST_S", 600.0)
    monkeypatch.setattr(service, "RETRY_LIMIT_S", 600.0)
    program = FakeProgram(echo)
    async with bot_environment(program) as env:
        await program.leave()
        for number in range(9):
            await env.say(ChannelId(PERSON, person_id(f"u{number}", "helper")), "1", f"u{number}")
        bot = env.bots._bots["helper"]
        await until(lambda: bot.last_error != "" and not bot.in_flight)
        assert bot.unreachable_count == 1


async def test_a_hanging_request_delays_no_other_chat() -> None:
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if said(question) == "hang":
            await go_on.wait()
        return await echo(request, question)

    async with bot_environment(FakeProgram(answer)) as env:
        await env.say(CHAT, "hang")
        await env.say(CHAT, "behind it")
        await env.say(LUNCH, "noon?")
        await env.until_said(LUNCH, "helper: you said noon?")
        assert env.texts(CHAT) == ["alice: hang", "alice: behind it"]
        go_on.set()
        await env.until_said(CHAT, "helper: you said hang", "helper: you said behind it")


async def test_a_question_that_always_fails_is_given_up_when_others_are_answered() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return web.Response(status=500) if said(question) == "crash" else await echo(request, question)

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(CHAT, "crash")
        await env.say(CHAT, "behind it")
        await program.asked(3)
        assert {said(each) for each in program.questions} == {"crash"}
        await env.say(LUNCH, "noon?")
        await env.until_said(CHAT, "helper: you said behind it")
        assert env.bots.counts["failed"] == 1
        tries = sum(said(each) == "crash" for each in program.questions)
        assert tries >= service.ATTEMPTS_LIMIT_COUNT


@pytest.mark.slow
@pytest.mark.parametrize("status", [500, 503])
async def test_refused_questions_do_not_silence_their_chat(status: int) -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return web.Response(status=status) if said(question) == "crash" else await echo(request, question)

    async with bot_environment(FakeProgram(answer)) as env:
        for words in ("crash", "crash", "one", "two"):
            await env.say(CHAT, words)
        await until(lambda: env.bots.counts["answered"] == 2)
        answers = [text for text in env.texts(CHAT) if text.startswith("helper: you")]
        assert answers == ["helper: you said one", "helper: you said two"]


@pytest.mark.parametrize("status", [500, 503])
async def test_a_new_question_does_not_wait_for_the_next_try_of_a_refused_one(
    status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if len(program.questions) == service.ATTEMPTS_LIMIT_COUNT:
            monkeypatch.setattr(service, "RETRY_FIRST_S", 600.0)
            monkeypatch.setattr(service, "RETRY_LIMIT_S", 600.0)
        return web.Response(status=status) if said(question) == "crash" else await echo(request, question)

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(CHAT, "crash")
        await program.asked(service.ATTEMPTS_LIMIT_COUNT)
        await until(lambda: not env.bots._bots["helper"].in_flight)
        await env.say(CHAT, "are you there?")
        await env.until_said(CHAT, "helper: you said are you there?")


async def test_a_question_is_kept_while_the_program_fails_on_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "OVERLOAD_ATTEMPTS_COUNT", 7)

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return web.Response(status=500) if len(program.questions) <= 40 else await echo(request, question)

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(CHAT, "hello")
        await env.until_said(CHAT, "helper: you said hello")


async def test_after_an_outage_with_responses_a_chat_is_answered_in_order() -> None:
    is_working = False

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        nonlocal is_working
        if is_working:
            return await echo(request, question)
        is_working = said(question) == "3" and len(program.questions) > 2 * service.ATTEMPTS_LIMIT_COUNT
        return web.Response(status=503)

    async with bot_environment(program := FakeProgram(answer)) as env:
        for words in ("1", "2", "3"):
            await env.say(CHAT, words)
        await env.until_said(CHAT, "helper: you said 1", "helper: you said 2", "helper: you said 3")


async def test_a_refused_answer_ends_the_question(caplog: pytest.LogCaptureFixture) -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        await env.execute(LUNCH.id, UpdateList(LUNCH, LIST_DENY, OP_ADD, ["helper"]))
        return text("too late")

    async with bot_environment(FakeProgram(answer)) as env:
        await env.say(LUNCH, "noon?")
        await until(lambda: env.bots.counts["failed"] == 1)
        assert env.texts(LUNCH) == ["alice: noon?"]
        assert "an answer from the bot helper was rejected: ReasonInBlacklist" in caplog.text


async def test_two_bots_in_one_group_do_not_answer_each_other_for_ever() -> None:
    async with bot_environment(FakeProgram(echo), uids=("helper", "parrot")) as env:
        await env.say(LUNCH, "noon?")
        await env.until_no_questions()
        count = len(env.texts(LUNCH))
        assert 4 <= count <= 7
        await env.say(LUNCH, "and now?")
        await env.until_no_questions()
        assert len(env.texts(LUNCH)) > count + 2, "somebody has written"


async def test_a_user_with_a_master_device_answers_instead_of_the_bot() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        await env.execute("helper", SetToken("helper", 0, b"t", 1))
        await env.execute(0, PutSettings(encode(Settings(format=NEWEST_FORMAT, token_auth_on=True))))
        await env.execute("helper", OpenSession("helper", 1, 0, "phone", b"t"))
        await env.say(CHAT, "hi")
        await until(lambda: env.bots.counts["silent"] == 1)
        assert program.questions == []


async def test_questions_for_an_unbound_bot_are_closed() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        await program.leave()
        await env.say(CHAT, "hi")
        await until(lambda: bool(env.bots.failing_programs()))
        await env.execute(0, BindBot("helper", OP_CLEAR))
        await env.until_no_questions()
        assert env.texts(CHAT) == ["alice: hi"]


async def test_after_a_change_of_leader_there_is_one_answer() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if len(program.questions) == 1:
            return await stream(request, "yes, no", asyncio.Event())
        return await stream(request, "yes, noon")

    async with bot_environment(program := FakeProgram(answer)) as env:
        slot = env.node.slot(LUNCH.id)
        await env.say(LUNCH, "noon?")
        await env.until_streaming()
        env.bots.leadership_changed(slot, False)
        env.bots.leadership_changed(slot, True)
        await env.until_finished()
        assert env.texts(LUNCH) == ["alice: noon?", "helper: yes, noon"]
    kinds = [each.event_type for each in env.events]
    assert kinds == ["stream.delta", "stream.snapshot", "stream.delta", "stream.close", "stream.finish"]
    assert len({each.client_msg_no for each in env.events}) == 1


@pytest.mark.slow
async def test_chats_are_answered_concurrently_and_each_in_order() -> None:
    at_once = most = 0

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        nonlocal at_once, most
        at_once += 1
        most = max(most, at_once)
        await asyncio.sleep(0.001)
        at_once -= 1
        return await echo(request, question)

    async with bot_environment(FakeProgram(answer)) as env:
        chats = {uid: ChannelId(PERSON, person_id(uid, "helper")) for uid in map("user{}".format, range(60))}
        for words in ("1", "2", "3"):
            for uid, chat in chats.items():
                await env.say(chat, words, uid)
        for chat in chats.values():
            await env.until_said(chat, "helper: you said 3")
            answers = [words for words in env.texts(chat) if words.startswith("helper")]
            assert answers == [f"helper: you said {n}" for n in (1, 2, 3)]
    assert 1 < most <= service.REQUESTS_LIMIT_COUNT


async def test_the_only_leader_has_the_concurrent_requests_of_all_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "REQUESTS_LIMIT_COUNT", 2)
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        await go_on.wait()
        return await echo(request, question)

    async with bot_environment(program := FakeProgram(answer)) as env:
        for number in range(10):
            if number == 5:
                await program.asked(2)
                add_running_nodes(env, 2)
            await env.say(ChannelId(PERSON, person_id(f"user{number}", "helper")), "hi", f"user{number}")
        await program.asked(6)
        assert env.bots._bots["helper"].in_flight == 6
        go_on.set()
        await env.until_no_questions()


class Plugins:
    def __init__(self) -> None:
        self.received: list[tuple[list[str], str]] = []

    async def deliver(self, plugins: Any, question: Any) -> None:
        self.received.append((list(plugins), question.payload.decode()))

    async def is_connected(self, connection: Any) -> bool:
        return True


async def test_messages_for_a_plugin_bot_wait_for_the_plugin(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.bots.handovers.HOLD_S", 0)
    async with bot_environment() as env:
        await env.execute(0, BindBot("helper", 0, plugin="wk.plugin.ai"))
        await env.say(CHAT, "hi")
        await until(lambda: bool(env.bots.failing_programs()))
        plugins = env.bots.plugins = Plugins()
        await until(lambda: env.bots.counts["answered"] == 1)
        assert plugins.received == [(["wk.plugin.ai"], "hi")]


async def test_pre_send_hooks_check_whole_answers() -> None:
    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "a ", said(question))

    async def judge(question: HookRequest) -> HookResult:
        words = question.payload.replace(b"bad", b"***")
        return HookResult(None, 13) if b"worse" in words else HookResult(words)

    asked = FakeHookClient(judge)
    async with bot_environment(FakeProgram(answer)) as env:
        env.hooks.add(PreSendHook("of clients", FakeHookClient(HookResult(None, 13)), SystemClock()))
        env.hooks.add(PreSendHook("of all", asked, SystemClock(), includes_api=True))
        for words in ("bad word", "worse word", "word"):
            await env.say(LUNCH, words)
        await until(lambda: env.bots.counts == {"answered": 2, "failed": 1})
        assert [words for words in env.texts(LUNCH) if words[:6] == "helper"] == [
            "helper: a *** word",
            "helper: a word",
        ]
        assert env.events == []
    assert {(each.from_uid, each.channel_id, each.device_flag) for each in asked.requests} == {("helper", "lunch", 99)}
    assert not any(b"from_backend" in each.body for each in asked.requests)


@pytest.mark.slow
async def test_questions_over_the_memory_limit_wait_in_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "WAITING_LIMIT_COUNT", 5)
    monkeypatch.setattr(service, "_READ_COUNT", 3)
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        await go_on.wait()
        return await echo(request, question)

    async with bot_environment(FakeProgram(answer)) as env:
        for number in range(30):
            await env.say(CHAT, str(number))
        await env.say(LUNCH, "noon?")
        assert sum(bot.waiting_count for bot in env.bots._bots.values()) < 10
        go_on.set()
        await env.until_said(CHAT, *(f"helper: you said {number}" for number in range(30)))
        await env.until_said(LUNCH, "helper: you said noon?")


async def test_a_request_is_repeated_after_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.bots.program_client.READ_TIMEOUT_S", 0.2)

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        if len(program.questions) == 1:
            await asyncio.Event().wait()
        return await echo(request, question)

    async with bot_environment(program := FakeProgram(answer)) as env:
        await env.say(CHAT, "hi")
        await env.until_said(CHAT, "alice: hi", "helper: you said hi")


async def test_the_last_of_quick_leadership_changes_counts(caplog: pytest.LogCaptureFixture) -> None:
    async with bot_environment(FakeProgram(echo)) as env:
        slot = env.node.slot(CHAT.id)
        for here in (False, True, False, True, False):
            env.bots.leadership_changed(slot, here)
            await asyncio.sleep(0)
        elsewhere = ChannelId(PERSON, person_id("bob", "helper"))
        assert env.node.slot(elsewhere.id) != slot
        await env.say(CHAT, "hi")
        await env.say(elsewhere, "hello", "bob")
        await env.until_said(elsewhere, "helper: you said hello")
        assert env.texts(CHAT) == ["alice: hi"]
        for here in (True, False, True):
            env.bots.leadership_changed(slot, here)
        await env.until_said(CHAT, "alice: hi", "helper: you said hi")
    assert caplog.messages == []


async def test_questions_beyond_the_limit_in_memory_wait_on_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "WAITING_LIMIT_COUNT", 5)
    async with bot_environment(program := FakeProgram(echo)) as env:
        await program.leave()
        for number in range(300):
            await env.say(CHAT, str(number))
        assert len(list_questions(env.node.state_of(CHAT.id), "helper", after_id=0, limit=1_000)) == 300
        assert env.bots._bots["helper"].waiting_count < 110


async def test_too_long_a_stream_is_finished_with_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.bots.reply_writer.MAX_BOT_TEXT_BYTES", 10)
    go_on = asyncio.Event()

    async def answer(request: web.Request, question: dict[str, Any]) -> Answer:
        return await stream(request, "ten bytes.", go_on, "and more")

    async with bot_environment(FakeProgram(answer)) as env:
        await env.say(LUNCH, "noon?")
        await until(lambda: bool(env.events))
        go_on.set()
        await env.until_finished()
        assert env.texts(LUNCH) == ["alice: noon?", "helper: ten bytes."]
    assert [each.payload for each in env.events if each.event_type == "stream.error"] == [
        b'{"error":"the bot\'s answer exceeds the limit of 10 bytes"}'
    ]
