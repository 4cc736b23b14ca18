"""Replies that clients send, on one node without sockets: the checks before the log, and pre-send hooks."""

import json

import pytest

from tests.dispatch.environment import GROUP
from tests.dispatch.test_pre_send_hooks import HookStack
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from wukong.channel.commands import PutChannel
from wukong.channel.schema.formats import THREADS_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread, stored_channel
from wukong.channel.schema.rows import Settings
from wukong.constants import THREAD
from wukong.protocol.packets import Send
from wukong.protocol.reasons import ReasonCode

PAIR = stored_channel("bob", 1, "alice")


async def new_thread(stack: HookStack, chat: ChannelId) -> Thread:
    return Thread(chat, (await stack.client_sends(chat, "alice")).message_id)


async def test_client_channel_types_go_by_the_chat() -> None:
    stack = HookStack(FakeHookClient())
    number = await stack.begin()
    threads = [await new_thread(stack, chat) for chat in (GROUP, PAIR)]
    for allowed, expected in (((2,), [True, False]), ((1, THREAD), [False, True])):
        stack.sessions.channel_types = allowed
        reasons = [(await stack.send(number, each.id, THREAD)).reason_code for each in threads]
        assert reasons == [1 if is_allowed else ReasonCode.NOT_SUPPORT_CHANNEL_TYPE for is_allowed in expected]


async def test_a_reply_is_refused_until_the_cluster_has_the_format_of_threads() -> None:
    stack = await HookStack(FakeHookClient()).start(Settings(format=THREADS_FORMAT - 1))
    await stack.execute(GROUP.id, PutChannel(GROUP, None, ["alice"]))
    thread = await new_thread(stack, GROUP)
    ack = await stack.send(await stack.log_in("alice"), thread.id, THREAD)
    assert ack.reason_code == ReasonCode.NOT_SUPPORT_CHANNEL_TYPE
    assert (stack.hook_client.requests, stack.messages(thread.channel)) == ([], [])


@pytest.mark.parametrize(("chat", "name"), [(GROUP, "g"), (PAIR, "bob")])
async def test_a_hook_for_the_type_of_a_chat_checks_each_reply_once_under_the_id_of_the_chat(
    chat: ChannelId, name: str
) -> None:
    stack = HookStack(client := FakeHookClient())
    stack.hook.channel_types = frozenset((chat.type,))
    stack.pipeline.add(stack.hook)
    number = await stack.begin()
    thread = await new_thread(stack, chat)
    for count, thread_id in enumerate((thread.id, thread.with_parent_id(name).id), 1):
        stack.sessions.send(number, Send(0, 0, count, "same", thread_id, THREAD, payload=b"hi"))
        await stack.until_answered(count)
    assert [(ack.reason_code, ack.message_seq) for ack in stack.gateway.acks] == [(1, 1)] * 2
    [request] = client.requests
    named = {"channel_id": name, "channel_type": chat.type, "thread_root_message_id": str(thread.root_id)}
    assert json.loads(request.body).items() >= named.items()
    as_v3 = json.loads(request.v3_body)
    assert (as_v3["channel_id"], as_v3["channel_type"], len(as_v3)) == (thread.id, THREAD, 7)
