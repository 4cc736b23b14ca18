"""A backend's route reads no more through a thread's id than through that of its chat."""

from urllib.parse import urlencode

import pytest

from tests.api.calls import GROUP, Api, create_group
from tests.api.edit_calls import edit
from tests.api.threads.calls import as_channel, new_root, reply, set_member, text
from tests.support.stack import Stack
from wukong.api.data.app_commands import AppCommands
from wukong.channel.commands import SendMessage
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.constants import MEMBERSHIP_HEADER

PAIR = {"channel_id": "b", "channel_type": 1}
SECRET = text("secret")


@pytest.fixture(params=[2, 3])
async def api(request):
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=request.param))) as api:
        await create_group(api, "a", "b")
        yield api


async def fill(api, where):
    """Send a message that every read returns, because it is edited, pinned and has a reaction."""
    sent = await reply(api, where, client_msg_no="no")
    channel = as_channel(where) if "thread_root_message_id" in where else where
    target = channel | {"login_uid": "a", "message_id": sent["message_idstr"]}
    await api.post("/message/update", edit(target, "secret"))
    await api.post("/message/react", target | {"emoji": SECRET})
    await api.post("/message/pin", target)
    return target


async def read_everywhere(api, channel, uid, headers=None):
    """Path -> response, for the routes that return the message of `fill` or its reaction to a user."""
    reader, listed = channel | {"login_uid": uid}, {"uid": uid, "channels": [channel]}
    bodies = {
        "/channel/messagesync": reader | {"limit": 9},
        "/channel/messagesyncbatch": {"login_uid": uid, "items": [channel]},
        "/channel/messageupdates": reader | {"update_cursor": "0"},
        "/messages": reader | {"client_msg_nos": ["no"]},
        "/message": reader | {"client_msg_no": "no"},
        "/message/pinned": reader,
        "/message/extra/sync": reader,
        "/reaction/sync": reader,
        "/conversation/syncByChannels": listed,
        "/conversation/syncMessages": listed,
    }
    queries = {
        "/channel/last_message": reader,
        "/message/byclientmsgno": reader | {"client_msg_no": "no"},
        "/message/search": channel | {"uid": uid},
    }
    answers = {path: await api.call("POST", path, body, headers=headers) for path, body in bodies.items()}
    for path, query in queries.items():
        answers[path] = await api.call("GET", f"{path}?{urlencode(query)}", headers=headers)
    assert all(each.status < 500 for each in answers.values())
    bodies = {path: str(each.body) for path, each in answers.items()}
    return {path: body for path, body in bodies.items() if SECRET in body or "'secret'" in body}


@pytest.mark.parametrize("headers", [{}, {MEMBERSHIP_HEADER: "1"}])
async def test_members_former_members_and_strangers_read_a_thread_where_they_read_its_chat(api, headers):
    for uid in ("gone", "former"):
        await set_member(api, uid, is_member=True)
    thread = await new_root(api)
    await set_member(api, "gone", is_member=False)
    await fill(api, GROUP)
    await fill(api, thread)
    api.stack.clock.advance(1)
    await set_member(api, "former", is_member=False)
    await set_member(api, "late", is_member=True)
    assert len(await read_everywhere(api, as_channel(thread), "b", headers)) == 13
    for uid in ("gone", "former", "late", "stranger"):
        found = [(await read_everywhere(api, each, uid, headers)).keys() for each in (as_channel(thread), GROUP)]
        assert found[0] == found[1], uid


async def test_no_route_returns_a_reply_to_a_root_that_is_hidden_from_the_reader(api):
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    thread = await new_root(api)
    await set_member(api, "late", is_member=True)
    target = await fill(api, thread) | {"login_uid": "late"}
    for uid in ("late", "stranger"):
        assert await read_everywhere(api, as_channel(thread), uid) == {}
    assert await api.get(f"/channel/max_message_seq?{urlencode(target)}") == {"message_seq": 0}
    for path in ("/message/update", "/message/revoke", "/message/react", "/message/pin"):
        assert (await api.call("POST", path, edit(target))).status == 404


async def test_the_thread_of_a_pair_has_each_users_own_id_and_is_closed_to_others(api):
    thread = await new_root(api, PAIR)
    target = await fill(api, thread)
    for_b, *stored = (as_channel(thread | {"channel_id": name}) for name in ("a", "a@b", "b@a"))
    found = await read_everywhere(api, for_b, "b")
    assert len(found) == 13
    assert {path for path, body in found.items() if any(each["channel_id"] in body for each in stored)} == {
        "/message/search"
    }
    for channel in (for_b, *stored):
        assert await read_everywhere(api, channel, "c") == {}
    await api.refused("/messages", stored[0] | {"uid": "c", "message_seqs": [1]})
    assert "other user's uid" in await api.refused("/message/revoke", target | {"login_uid": ""})
    await api.post("/message/revoke", target)


async def test_nothing_changes_a_reply_in_a_disbanded_group(api):
    target = await fill(api, await new_root(api))
    await api.post("/channel/info", GROUP | {"disband": 1})
    for path in ("/message/update", "/message/react", "/message/unpin"):
        assert (await api.call("POST", path, edit(target, version=1, emoji="x"))).status in (403, 404), path


async def test_routes_for_members_lists_settings_and_receipts_refuse_a_thread(api):
    target = await fill(api, await new_root(api))
    assert "no read receipts" in await api.refused("/message/readers", target)
    names = ["subscribers", "blacklist", "whitelist", "moderators", "rules", "data", "online", "slow_mode", "send_ban"]
    for path in (*(f"/channel/{name}" for name in names), "/user/restricted"):
        answer = await api.call("GET", f"{path}?{urlencode({name: target[name] for name in GROUP})}")
        assert (answer.status, "send this request for the chat" in answer.body["msg"]) == (400, True), path


async def test_older_apps_learn_of_a_recalled_reply_through_its_chat(api):
    slots = api.stack.use_cases.slots
    channel = ChannelId(13, (await fill(api, await new_root(api)))["channel_id"])
    commands, count = AppCommands(slots, is_enabled=True), api.stack.commands(SendMessage)
    await commands.announce_changes(channel, "a")
    await commands.announce_recall(channel, slots.local_message(channel, 1), "a")
    assert (api.stack.commands(SendMessage), slots.local_head(ChannelId(2, "g")).cmd_seq) == (count + 1, 1)
