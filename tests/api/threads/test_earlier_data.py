"""Operators read and delete what version 0.16 stored under a thread's id, but users never get it as a reply."""

from zlib import crc32

import pytest

from tests.api.calls import PAYLOAD, Api, create_group, history
from tests.api.retention_calls import G, keep_type, named, run
from tests.api.threads.calls import fetch_replies, list_threads, new_root, reply, stored_id, texts
from tests.api.user_calls.users import User, ids
from tests.support.stack import Stack
from wukong.channel.commands import ChannelInfo, PutChannel, RaiseFormat, SendMessage
from wukong.channel.schema.formats import THREADS_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.constants import SYNC_ONCE

SLOT_COUNT = 2


@pytest.fixture
async def api():
    async with Api(await Stack(slot_count=SLOT_COUNT).start(Settings(format=THREADS_FORMAT - 1))) as api:
        yield api


@pytest.fixture(params=["in the slot of the chat", "in another slot"])
async def thread(api, request):
    """A message of a group, under whose thread's id format 15 has stored a channel with three messages of b."""
    await create_group(api, "a", "b")
    while True:
        channel = stored_id(thread := await new_root(api))
        slot = crc32(channel.id.encode()) % SLOT_COUNT
        if (slot == api.stack.node.slot(G.id)) == (request.param == "in the slot of the chat"):
            break
    await api.stack.execute(slot, PutChannel(channel, ChannelInfo(), ["a", "b"]))
    for _ in range(3):
        assert (await api.stack.execute(slot, SendMessage(channel, False, "b", b"hi", ""))).message_seq
    await api.stack.execute(slot, SendMessage(channel, True, "a", b"command", "", SYNC_ONCE))
    await api.stack.execute(0, RaiseFormat(THREADS_FORMAT))
    return thread


async def stored(api, thread=None):
    query = f"channel_id={stored_id(thread).id}&channel_type=13" if thread else "from_uid=b"
    return [each["payload"] for each in (await api.get(f"/cluster/messages?{query}"))["data"]]


async def test_it_is_no_reply_and_in_no_list(api, thread):
    assert await list_threads(api) == []
    await reply(api, thread, "new")
    assert texts(await fetch_replies(api)) == texts((await User(api).call("history", **thread))["messages"]) == ["new"]
    assert texts((await history(api, **named(stored_id(thread))))["messages"]) == ["new"]
    assert [each["reply_count"] for each in await list_threads(api)] == [1]
    assert ids((await User(api).call("sync", unlisted=True))["chats"]) == ["g"]
    assert ids(await api.post("/conversation/sync", {"uid": "b", "msg_count": 5})) == ["g"]
    assert ids((await api.get("/cluster/conversations?uid=b"))["data"]) == ["g"]
    assert await api.post("/message/sync", {"uid": "b"}) == []
    assert await User(api).call("commands", since="0", unread=True, received=True) == []
    assert set(ids((await api.get("/cluster/conversations"))["data"])) == {"g"}


@pytest.mark.parametrize("is_named", [False, True])
async def test_operators_read_and_erase_it(api, thread, is_named):
    channel = stored_id(thread)
    listed = await api.get("/cluster/channels?channel_type=13" + f"&channel_id={channel.id}" * is_named)
    assert [each["last_msg_seq"] for each in listed["data"]] == [3]
    assert await stored(api, thread if is_named else None) == [PAYLOAD] * 3
    await api.post("/message/erase", named(channel) | {"message_seq": 1})
    assert (await run(api, channel if is_named else None, "/erase", uid="b"))[0] == 2
    assert PAYLOAD not in await stored(api, thread)


async def test_deleting_an_account_erases_it(api, thread):
    assert (await run(api, None, "/user/erase", uid="b"))[0] == 3
    assert not any(state.parts_of("b") for state in api.stack.node.states)


@pytest.mark.parametrize("limit", [{"count": 1}, {"bytes": 3}])
@pytest.mark.parametrize("is_named", [False, True])
async def test_it_keeps_the_retention_policy_of_type_13(api, thread, limit, is_named):
    await keep_type(api, 13, **limit)
    [kept] = (await api.get("/retention/kept?channel_type=13&bytes=3"))["kept"]
    assert (kept["messages"], kept["beyond"]) == (4, 3)
    assert (await run(api, stored_id(thread) if is_named else None))[0] == 2 + ("bytes" in limit)
    assert await stored(api, thread) == [PAYLOAD]


async def test_an_import_does_not_take_it_for_its_replies(api, thread):
    fields = named(stored_id(thread))
    assert (await api.post("/import/compare", fields))["last_seq"] == 0
    answer = await api.call("POST", "/import/messages", fields | {"messages": [{"message_id": 9, "message_seq": 1}]})
    is_in_the_way = api.stack.messages(stored_id(thread))[0].from_uid == "b"
    assert (answer.status, len(await list_threads(api))) == ((409, 0) if is_in_the_way else (200, 1))
