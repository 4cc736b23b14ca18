"""Webhook events about replies: how they name the thread, and whom they notify."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import as_channel, new_root, set_member, text
from tests.api.user_calls.users import User
from tests.webhook.backend import GROUP as CHANNEL
from tests.webhook.conftest import Make
from tests.webhook.unread_site import UNREAD, Site
from wukong.channel.commands import AddOfflineEvent
from wukong.channel.indexes.member_pages import PAGE_UIDS
from wukong.channel.schema.ids import ChannelId, Thread, person_id
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import ALL_GRANTS

OFFLINE = "msg.offline"
EVENTS = ["msg.notify", OFFLINE, "msg.change", "msg.report", UNREAD]
PAIR = {"channel_id": "b", "channel_type": 1}
CROWD = [f"u{number:03}" for number in range(PAGE_UIDS + 1)]


@pytest.fixture
async def site(make: Make) -> AsyncIterator[Site]:
    site = Site(make)
    await site.env.start(webhook_events=EVENTS)
    async with site.api:
        yield site


async def reply(site: Site, thread: dict[str, Any], *mentioned: str, **fields: Any) -> None:
    answer = await site.api.post(
        "/message/send", thread | {"from_uid": "a", "payload": text("hi", *mentioned)} | fields
    )
    assert answer["reason"] == 1


async def root(site: Site, chat: dict[str, Any] = GROUP) -> dict[str, Any]:
    """Send a root, whose author is a, and drop its events."""
    thread = await new_root(site.api, chat)
    await site.events()
    return thread


async def offline(site: Site, *fields: str) -> list[Any]:
    """These fields of the new msg.offline events, by default the seq and the users."""
    await site.env.until_delivered()
    found, site.back_end.taken = site.back_end.items(OFFLINE), []
    return [tuple(event.get(name) for name in fields or ("message_seq", "to_uids")) for event in found]


def stored(thread: dict[str, Any]) -> ChannelId:
    chat = CHANNEL if thread["channel_type"] == 2 else ChannelId(1, person_id("a", "b"))
    return Thread(chat, int(thread["thread_root_message_id"])).channel


@pytest.mark.parametrize("api_version", [2, 3])
@pytest.mark.parametrize("chat", [GROUP, PAIR], ids=["group", "pair"])
async def test_events_name_the_stored_thread_and_its_chat_as_they_would_without_it(
    site: Site, chat: dict[str, Any], api_version: int
) -> None:
    async def send_and_change(place: dict[str, Any]) -> tuple[str, list[Any]]:
        sent = await site.api.post("/message/send", place | {"from_uid": "a", "payload": text("hi", "b")})
        message_id = str(sent["message_id"])
        target = place | {"message_id": message_id} | ({"channel_id": "a"} if chat is PAIR else {})
        await User(site.api, grants=ALL_GRANTS).call("react", **target, emoji="👍")
        await User(site.api, grants=ALL_GRANTS).call("report", **target, why="rude")
        await site.env.until_delivered()
        return message_id, [site.back_end.items(name)[-1] for name in EVENTS[:4]]

    await site.set(webhook_events=EVENTS, api_version=api_version)
    root_id, in_chat = await send_and_change(chat)
    thread = chat | {"thread_root_message_id": root_id}
    _, in_thread = await send_and_change(thread)
    for plain, event in zip(in_chat, in_thread, strict=True):
        assert not plain.keys() & {
            "parent_channel_id",
            "parent_channel_type",
            "thread_root_message_id",
            "follower_uids",
        }
        assert (event["channel_type"], event["channel_id"]) == (13, stored(thread).id)
        assert (event["parent_channel_type"], event["parent_channel_id"]) == (
            plain["channel_type"],
            plain["channel_id"],
        )
        assert event["thread_root_message_id"] == root_id


async def test_offline_events_omit_a_member_from_whom_an_import_has_hidden_the_root(site: Site) -> None:
    await site.set(webhook_events=EVENTS, api_version=3)
    thread = await root(site)
    await site.api.post("/import/chats", GROUP | {"chats": [{"uid": "b", "deleted_seq": 1}], "hide_deleted": True})
    await reply(site, thread)
    assert await offline(site) == [(1, ["c"])]


async def test_only_followers_get_offline_events_also_for_typing_and_unacknowledged_replies(site: Site) -> None:
    thread = await root(site)
    await reply(site, thread)
    assert await offline(site) == []
    await reply(site, thread, from_uid="b")
    await reply(site, thread, "c")
    await reply(site, thread, from_uid="c", no_persist=1)
    assert await offline(site) == [(2, ["a"]), (3, ["b", "c"]), (0, ["a", "b"])]
    await site.env.execute("g", AddOfflineEvent(stored(thread), False, 1, ["b", "c"]))
    await User(site.api).call("unfollow", **thread)
    await site.mute("c")
    await reply(site, thread)
    assert await offline(site, "to_uids", "muted_uids", "follower_uids") == [(["c"], ["c"], None)]
    await site.set(webhook_events=EVENTS, token_auth_on=True)
    for number, uid in enumerate("bc", 1):
        await site.env.connect_master_device(uid, number)
    await reply(site, thread)
    assert await offline(site) == []
    await site.env.execute("g", AddOfflineEvent(stored(thread), False, 5, ["b", "c"]))
    assert await offline(site) == [(5, ["c"])]


@pytest.mark.parametrize("api_version", [2, 3])
async def test_a_late_event_has_the_members_and_followers_of_its_reply(site: Site, api_version: int) -> None:
    thread = await root(site)
    await site.set(webhook_events=EVENTS, api_version=api_version)
    site.env.sender.leadership_changed(slot := site.env.node.slot("g"), False)
    await reply(site, thread, "b")
    await set_member(site.api, "b", is_member=False)
    await set_member(site.api, "d", is_member=True)
    await reply(site, thread, "c")
    site.env.sender.leadership_changed(slot, True)
    expected = [(["b"], None), (["c"], None)] if api_version == 2 else [(["b", "c"], ["b"]), (["c", "d"], ["c"])]
    assert await offline(site, "to_uids", "follower_uids") == expected


async def test_no_event_names_a_user_from_whom_the_root_is_hidden(site: Site) -> None:
    in_group, in_pair = await root(site), await root(site, PAIR)
    await site.post("/channel/rules", history="joined")
    await set_member(site.api, "d", is_member=True)
    await site.api.post("/user/forget", {"uid": "b"})
    await site.set(webhook_events=EVENTS, api_version=3)
    for thread, uid in ((in_group, "d"), (in_pair, "b")):
        await reply(site, thread, uid)
        await site.env.execute(stored(thread).id, AddOfflineEvent(stored(thread), False, 1, [uid]))
    assert await offline(site, "to_uids", "follower_uids") == [(["c"], [])]
    assert await site.events() == []


async def test_a_large_group_notifies_the_followers_on_all_its_pages_under_its_rule_for_mentions(site: Site) -> None:
    await create_group(site.api, *CROWD)
    await site.post("/channel/rules", mention_all="moderators")
    thread = await root(site)
    await reply(site, thread, "b", CROWD[-1])
    assert await offline(site, "to_uids", "mentions_all") == [(["b", CROWD[-1]], False)]
    await site.say("hi", "all", **thread, from_uid="")
    assert await offline(site, "mentions_all") == [(True,)]
    assert await site.events() == [("b", 1), (CROWD[-1], 1)]


@pytest.mark.parametrize(("chat", "name"), [(GROUP, "g"), (PAIR, "a")])
async def test_only_an_unread_mention_in_a_thread_causes_msg_unread(
    site: Site, chat: dict[str, Any], name: str
) -> None:
    thread = await root(site, chat)
    as_b = thread | {"channel_id": name}
    await reply(site, as_b, from_uid="b")
    await reply(site, thread)
    assert not site.env.node.state_of(stored(thread).id).slot_row.next_check_s
    await reply(site, thread, "b")
    await reply(site, thread)
    fields = "uid", "channel_id", "channel_type", "thread_root_message_id", "message_seq", "is_first"
    assert await site.events(*fields) == [("b", *as_b.values(), 3, True)]
    await reply(site, thread, "b")
    assert await site.events("message_seq", "is_first") == [(5, False)]
    await reply(site, thread, "b")
    await User(site.api).call("read", **as_b, seq=6)
    assert await site.events() == []
    await reply(site, thread, "b")
    assert await site.events("message_seq", "is_first") == [(7, True)]
    assert site.env.node.state_of(stored(thread).id).user(channel_part(stored(thread)), "b") is None


async def test_a_mention_of_everybody_reminds_followers_and_no_mention_reminds_a_user_who_is_gone(site: Site) -> None:
    thread = await root(site)
    await site.say("hi", "all", **as_channel(thread), from_uid="b")
    assert await site.events() == [("a", 1)]
    await reply(site, thread, "b", "c")
    await User(site.api).call("unfollow", **thread)
    await set_member(site.api, "c", is_member=False)
    assert await site.events() == []
