"""The conversation lists with `wukong.apiVersion: 3`."""

import random
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, send, seqs
from tests.support.stack import Stack
from wukong.channel.commands import ExpireMembers, PutCopy, TrimMessages
from wukong.channel.copies import COPY_SETTINGS, settings_version
from wukong.channel.members.temporary_members import added_ms
from wukong.channel.schema.formats import NEWEST_FORMAT, V3_LISTS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings, encode

pytestmark = pytest.mark.slow

V3_SETTINGS = Settings(format=NEWEST_FORMAT, api_version=3)
ROOM = {"channel_id": "room", "channel_type": 9}
REMOVE_B = {**GROUP, "subscribers": ["b"]}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """A server with the group of a and b, which has one message."""
    async with Api(await Stack().start(V3_SETTINGS)) as api:
        await create_group(api, "a", "b")
        await send(api)
        yield api


class Device:
    """Keeps b's list as the manual of WuKongIM v3 says: it merges the pages, unless it is told to reset."""

    def __init__(self, api: Api, limit: int = 50) -> None:
        self.api, self.limit = api, limit
        self.chats: dict[str, Any] = {}
        self.coverage, self.resets_count, self.cursor = 0, 0, ""

    async def read_page(self) -> bool:
        """Returns whether that was the last page."""
        body = {"uid": "b", "limit": self.limit, "cursor": self.cursor, "completed_coverage": self.coverage}
        page = await self.api.post("/conversation/list", body)
        assert len(page["conversations"]) + len(page["deletes"]) <= self.limit
        if page["reset_required"] and not self.cursor:
            self.chats, self.resets_count = {}, self.resets_count + 1
        self.chats |= {chat["channel_id"]: chat for chat in page["conversations"]}
        for chat in page["deletes"]:
            self.chats.pop(chat["channel_id"], None)
        self.cursor = page["next_cursor"]
        if page["done"]:
            self.coverage = int(float(page["coverage"]))  # as JavaScript rounds it
        return page["done"]

    async def sync(self) -> dict[str, Any]:
        while not await self.read_page():
            pass
        return self.chats


async def list_of(api: Api, uid: str = "b") -> Any:
    return await api.post("/conversation/list", {"uid": uid})


async def change_settings(api: Api, settings: Settings) -> None:
    for state in api.stack.node.states:
        await api.stack.execute(state.slot, PutCopy(COPY_SETTINGS, settings_version(state) + 1, [], encode(settings)))


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/channel/subscriber_remove", REMOVE_B),
        ("/channel/subscriber_remove_all", GROUP),
        ("/channel", {**GROUP, "reset": 1, "subscribers": ["a"]}),
        ("/channel/delete", GROUP),
    ],
)
async def test_a_group_that_the_user_has_lost_is_in_deletes(api: Api, path: str, body: dict[str, Any]) -> None:
    coverage = (await list_of(api))["coverage"]
    await api.post(path, body)
    for fields in ({}, {"completed_coverage": coverage}):
        page = await api.post("/conversation/list", {"uid": "b", **fields})
        assert (page["conversations"], page["deletes"]) == ([], [GROUP])
        assert (page["reset_required"], page["tombstones_retained_since"]) == (False, 0)


async def test_a_removed_member_has_the_group_in_no_other_list(api: Api) -> None:
    await api.post("/channel/subscriber_remove", REMOVE_B)
    body = {"uid": "b", "msg_count": 1}
    for path in ("/conversation/sync", "/conversation/channels"):
        assert (await api.call("POST", path, body, headers={"X-Wukong-Api-Version": "2"})).body == []
    await api.post("/user/forget", {"uid": "b"})
    assert (await list_of(api))["deletes"] == []


@pytest.mark.parametrize("seed", range(4))
async def test_a_device_that_merges_pages_ends_with_the_list_of_a_new_device(api: Api, seed: int) -> None:
    choose, device = random.Random(seed).choice, Device(api, limit=2)
    groups = [{"channel_id": f"g{number}", "channel_type": choose((2, 8, 9))} for number in range(6)]
    for group in groups:
        await create_group(api, "a", "b", **group)
    changes = [
        *[("/message/send", {"payload": "aGk="})] * 3,
        *[("/channel/subscriber_add", {"subscribers": ["b"]})] * 2,
        ("/channel/subscriber_remove", {"subscribers": ["b"]}),
        ("/channel", {"reset": 1, "subscribers": ["a"]}),
        ("/conversations/delete", {"uid": "b"}),
        ("/conversations/activate", {"uid": "b"}),
    ]
    for _ in range(12):
        # The changes also fall between the pages of a listing.
        while True:
            for path, fields in (choose(changes) for _ in range(3)):
                api.stack.clock.ms += choose((1, 1_500))
                await api.call("POST", path, choose(groups) | fields)
            api.stack.clock.ms += choose((1, 1_500))
            if await device.read_page():
                break
        assert await device.sync() == await Device(api).sync()
    assert device.resets_count == 0


async def test_a_deleted_conversation_is_in_deletes_only_for_devices_that_may_have_it(api: Api) -> None:
    device = Device(api)
    assert list(await device.sync()) == ["g"]
    api.stack.clock.ms += 2_000
    await api.post("/conversations/delete", {**GROUP, "uid": "b"})
    api.stack.clock.ms += 2_000
    assert await device.sync() == {}
    for coverage in (0, device.coverage):
        assert (await api.post("/conversation/list", {"uid": "b", "completed_coverage": coverage}))["deletes"] == []


async def test_a_device_loses_a_conversation_whose_messages_retention_has_deleted(api: Api) -> None:
    device = Device(api)
    api.stack.clock.ms += 2_000
    assert list(await device.sync()) == ["g"]
    await api.stack.execute("g", TrimMessages(ChannelId(2, "g"), False, 1))
    assert await device.sync() == await Device(api).sync() == {}


@pytest.mark.parametrize(
    "settings", [Settings(format=NEWEST_FORMAT), Settings(format=V3_LISTS_FORMAT - 1, api_version=3)]
)
async def test_a_removal_that_has_left_no_trace_resets_the_list_once(settings: Settings) -> None:
    async with Api(await Stack().start(V3_SETTINGS if settings.format == NEWEST_FORMAT else settings)) as api:
        await create_group(api, "a", "b")
        await send(api)
        device = Device(api)
        assert list(await device.sync()) == ["g"]
        await change_settings(api, settings)
        await api.post("/channel/subscriber_remove", REMOVE_B)
        await change_settings(api, V3_SETTINGS)
        assert (await device.sync(), await device.sync(), device.resets_count) == ({}, {}, 1)


async def test_the_list_of_a_forgotten_user_or_from_wukongim_is_reset(api: Api) -> None:
    device = Device(api)
    await device.sync()
    await api.post("/user/forget", {"uid": "b"})
    assert await device.sync() == {}
    page = await api.post("/conversation/list", {"uid": "b", "completed_coverage": 1_690_000_000_123_456_789})
    assert page["reset_required"] and page["tombstones_retained_since"] > 1_690_000_000_123_456_789


@pytest.mark.parametrize("channel_type", [8, 9])
async def test_members_have_temporary_channels_and_live_rooms_in_their_lists(api: Api, channel_type: int) -> None:
    room = ROOM | {"channel_type": channel_type}
    await create_group(api, "a", "c", **room)
    await send(api, **room)
    assert [(chat["channel_id"], chat["unread"]) for chat in (await list_of(api, "c"))["conversations"]] == [
        ("room", 1)
    ]
    body = {"uid": "c", "msg_count": 1}
    assert len(await api.post("/conversation/sync", body)) == 1
    assert (await api.call("POST", "/conversation/sync", body, headers={"X-Wukong-Api-Version": "2"})).body == []


async def test_a_temporary_member_gets_no_conversation_but_keeps_the_trace_of_a_removal(api: Api) -> None:
    await create_group(api, "a", "c", **ROOM)
    await api.post("/channel/subscriber_remove", {**ROOM, "subscribers": ["c"]})
    await api.post("/channel/subscriber_add", {**ROOM, "subscribers": ["c", "d"], "temp_subscriber": 1})
    await send(api, **ROOM)
    room = ChannelId(9, "room")
    members = [(uid, added_ms(api.stack.node.state_of("room"), room, uid)) for uid in "cd"]
    for expired in ([], members):
        assert (await api.stack.execute("room", ExpireMembers(room, expired))).count == len(expired)
        pages = [await list_of(api, uid) for uid in "cd"]
        assert [(page["conversations"], page["deletes"]) for page in pages] == [([], [ROOM]), ([], [])]


async def test_only_marking_and_joining_move_the_read_seq_of_the_list(api: Api) -> None:
    async def positions() -> tuple[int, ...]:
        [chat] = (await list_of(api))["conversations"]
        return chat["read_seq"], chat["deleted_to_seq"], chat["unread"]

    await send(api, from_uid="b")
    assert await positions() == (0, 0, 0)
    await api.post("/conversations/delete", {**GROUP, "uid": "b"})
    await send(api)
    assert await positions() == (0, 2, 1)
    await api.post("/conversations/clearUnread", {**GROUP, "uid": "b"})
    assert await positions() == (3, 2, 0)
    await send(api)
    await api.post("/channel/subscriber_remove", REMOVE_B)
    await api.post("/channel/subscriber_add", REMOVE_B)
    await send(api)
    assert await positions() == (4, 4, 1)


async def test_a_sync_of_the_unread_chats_begins_after_the_users_own_message(api: Api) -> None:
    body = {"uid": "b", "msg_count": 9, "only_unread": 1}
    await send(api, from_uid="b")
    assert await api.post("/conversation/sync", body) == []
    [known] = await api.post("/conversation/sync", body | {"last_msg_seqs": "g:2:1"})
    await send(api)
    [unread] = await api.post("/conversation/sync", body)
    assert (seqs(known["recents"]), seqs(unread["recents"])) == ([2], [3])
