"""Webhook events with `wukong.apiVersion: 3`."""

import pytest

from tests.webhook.backend import NOTIFY, OFFLINE_EVENT, FakeBackEnd
from tests.webhook.conftest import Make
from wukong.channel.commands import OpenSession, SetToken
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.constants import LEVEL_SLAVE, NO_PERSIST, SYNC_ONCE


@pytest.mark.parametrize("sender", ["a", "____system"])
async def test_a_chat_of_two_is_named_by_both_uids(make: Make, sender: str) -> None:
    env = await make(main := FakeBackEnd()).start(api_version=3)
    await env.send(chat := ChannelId(1, person_id(sender, "b")), sender)
    await env.until_delivered()
    for event in (NOTIFY, OFFLINE_EVENT):
        assert [(each["channel_id"], each["from_uid"]) for each in main.items(event)] == [(chat.id, sender)]


@pytest.mark.parametrize("has_tokens", [False, True])
async def test_only_ordinary_messages_to_users_without_a_connection_are_offline(make: Make, has_tokens: bool) -> None:
    env = await make(main := FakeBackEnd()).start(api_version=3, token_auth_on=has_tokens)
    await env.execute("b", SetToken("b", 1, b"h", LEVEL_SLAVE))
    await env.execute("b", OpenSession("b", 5, 1, "d", b"h"))
    await env.send(is_cmd=True, flags=SYNC_ONCE)
    await env.send(flags=NO_PERSIST)
    await env.send()
    await env.until_delivered()
    assert [(each["client_msg_no"], each["to_uids"]) for each in main.items(OFFLINE_EVENT)] == [("n3", ["c"])]
