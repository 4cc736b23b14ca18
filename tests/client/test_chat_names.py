"""Chats that have several names keep one position."""

import pytest

from tests.client.conftest import texts
from tests.client.connection.test_calls import PERSON, SETTINGS, running, scene_on
from wukong.client import ChannelType, HttpSyncProvider

SYSTEM_CHAT = {"channel_id": "", "channel_type": PERSON}


@pytest.fixture(scope="module")
def node(starts_server, tmp_path_factory):
    with running(tmp_path_factory.mktemp("names"), SETTINGS) as process:
        yield process


@pytest.fixture
async def scene(node):
    async with scene_on(node) as made:
        yield made


@pytest.fixture(params=["calls", "http"])
def options(request, scene):
    return {} if request.param == "calls" else {"calls": False, "sync": HttpSyncProvider(scene.admin, scene.ben)}


@pytest.mark.parametrize("name", ["", "____system", "{ben}@____system", "{ann}@{ben}", "{ben}@{ann}"])
async def test_a_reply_moves_the_position_of_its_chat(scene, options, name):
    client, peer = await scene.connect(**options), scene.ann if "ann" in name else ""
    for text in "ab":
        await scene.admin.send_message(scene.ben, PERSON, text, from_uid=peer)
        assert await texts(client, 1) == [text]
        await client.send(name.format(ann=scene.ann, ben=scene.ben), PERSON, "reply")
    assert {chat: seq for chat, seq in client.positions.items() if seq} == {(peer, PERSON): 4}


async def test_notices_that_were_marked_as_read_do_not_return(scene, options):
    client = await scene.connect()
    await scene.admin.send_message(scene.ben, PERSON, "read")
    await client.call("read", SYSTEM_CHAT)
    await scene.admin.send_message(scene.ben, PERSON, "unread")
    assert [each["unread"] for each in (await client.call("sync", {"chats": [SYSTEM_CHAT]}))["chats"]] == [1]
    for _ in range(2):
        assert await texts(await scene.connect(start="unread", **options), 1) == ["unread"]


async def test_an_agent_gets_the_messages_of_all_users_and_keeps_no_positions_for_them(scene, options):
    agent = await scene.connect(**options)
    for uid in "xyxy":
        await scene.admin.send_message(scene.ben, ChannelType.AGENT, uid, from_uid=uid)
        assert await texts(agent, 1) == [uid]
        await agent.send(f"{uid}@{scene.ben}", ChannelType.AGENT, "answer")
    assert not any(agent.positions.values())
