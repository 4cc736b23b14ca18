"""The bots of a chat get its replies, and answer in the thread."""

import asyncio
from typing import Any

import pytest
from aiohttp import web

from tests.api.calls import Api
from tests.api.user_calls.users import User
from tests.bots.environment import CHAT, LUNCH, Answer, BotEnvironment, FakeProgram, bot_environment, said, stream, text
from tests.bots.test_answer_states import StallingProgram, until_shown
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from wukong.channel.commands import PutChannel, RemoveMembers
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import ALL_GRANTS
from wukong.limits import MAX_CONSECUTIVE_BOT_MESSAGES
from wukong.pre_send_hooks.hook import PreSendHook

IN_LUNCH = {"channel_id": "lunch", "channel_type": 2}


async def new_thread(env: BotEnvironment, chat: ChannelId = LUNCH) -> Thread:
    """Start a thread on a message of the bot, which is no question."""
    await env.say(chat, "root", "helper")
    return Thread(chat, env.messages(chat)[-1].message_id)


async def echo(request: web.Request, question: dict[str, Any]) -> Answer:
    return await stream(request, "str", "eam") if said(question) == "stream" else text("whole")


@pytest.mark.parametrize(("chat", "name"), [(LUNCH, "lunch"), (CHAT, "helper")])
async def test_a_bot_answers_in_the_thread_and_hooks_for_the_chat_check_that(chat: ChannelId, name: str) -> None:
    async with bot_environment(program := FakeProgram(echo)) as env:
        thread = await new_thread(env, chat)
        await env.say(thread.channel, "stream")
        await env.until_finished()
        hook = PreSendHook("hook", client := FakeHookClient(), env.clock, includes_api=True)
        hook.channel_types = frozenset((chat.type,))
        env.hooks.add(hook)
        await env.say(thread.channel, "whole")
        await env.until_said(thread.channel, "alice: stream", "helper: stream", "alice: whole", "helper: whole")
        assert env.texts(chat) == ["helper: root"]
        named = {"channel_id": name, "channel_type": chat.type, "thread_root_message_id": str(thread.root_id)}
        assert [each.items() >= named.items() for each in program.questions] == [True, True]
        assert [each.thread_root_message_id for each in client.requests] == [str(thread.root_id)]


async def test_a_bot_gets_no_reply_to_a_hidden_root_but_answers_after_its_removal() -> None:
    is_removed = asyncio.Event()

    async def wait(request: web.Request, question: dict[str, Any]) -> Answer:
        await is_removed.wait()
        return text("bye")

    async with bot_environment(program := FakeProgram(wait)) as env, Api(env) as api:
        await api.post("/channel/rules", IN_LUNCH | {"history": "joined"})
        thread = await new_thread(env)
        await env.bind("late", program.url)
        await env.execute(LUNCH.id, PutChannel(LUNCH, None, ["late"]))
        await env.say(thread.channel, "hi")
        await env.execute(LUNCH.id, RemoveMembers(LUNCH, ["helper"]))
        is_removed.set()
        await env.until_no_questions()
        assert env.texts(thread.channel) == ["alice: hi", "helper: bye"]
        assert [each["to_uid"] for each in program.questions] == ["helper"]


async def test_a_bot_gets_no_reply_to_a_root_that_an_import_has_hidden_from_it() -> None:
    async with bot_environment(program := FakeProgram(echo)) as env, Api(env) as api:
        hidden, shown = await new_thread(env), await new_thread(env)
        chats = [{"uid": "helper", "deleted_seq": 1}]
        await api.post("/import/chats", IN_LUNCH | {"chats": chats, "hide_deleted": True})
        await env.say(hidden.channel, "hidden")
        await env.say(shown.channel, "shown")
        await env.until_no_questions()
        assert [said(each) for each in program.questions] == ["shown"]


async def test_bots_answer_each_other_only_a_few_times_in_a_thread() -> None:
    async with bot_environment(FakeProgram(echo), uids=("helper", "other")) as env:
        await env.say(LUNCH, "root")
        await env.say(thread := Thread(LUNCH, env.messages(LUNCH)[0].message_id).channel, "hi", "helper")
        await env.until_no_questions()
        assert len(env.messages(thread)) == MAX_CONSECUTIVE_BOT_MESSAGES + 1


async def test_the_asker_sees_the_state_of_an_answer_and_stops_it() -> None:
    async with bot_environment(StallingProgram(("Once",))) as env, Api(env) as api:
        thread = await new_thread(env)
        await env.say(thread.channel, "story")
        await env.say(thread.channel, "next")
        await until_shown(env, "thinking", "writing", channel=thread.channel)
        question = {"message_id": str(env.messages(thread.channel)[0].message_id), "bot_uid": "helper"}
        body = IN_LUNCH | question | {"thread_root_message_id": str(thread.root_id)}
        assert (await User(api, "bob", grants=ALL_GRANTS).refusal("stop_answer", **body))[0] == 403
        await User(api, "alice", grants=ALL_GRANTS).call("stop_answer", **body)
        await env.until_said(thread.channel, "helper: Once", "helper: at once")
        await until_shown(env, "thinking", "writing", "ended", channel=thread.channel)


@pytest.mark.parametrize("chat", [LUNCH, CHAT])
async def test_a_forgotten_user_gets_no_answer_but_the_next_holder_of_the_uid_does(chat: ChannelId) -> None:
    async with bot_environment(program := FakeProgram(echo)) as env, Api(env) as api:
        thread = await new_thread(env, chat)
        env.bots.leadership_changed(slot := env.node.slot(chat.id), False)
        await env.say(thread.channel, "secret")
        await api.post("/user/forget", {"uid": "alice"})
        await env.execute(LUNCH.id, PutChannel(LUNCH, None, ["alice"]))
        await env.say((thread if chat == LUNCH else await new_thread(env, chat)).channel, "hello")
        env.bots.leadership_changed(slot, True)
        await env.until_no_questions()
        assert [said(each) for each in program.questions] == ["hello"]
