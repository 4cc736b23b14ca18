"""The calls return exactly the messages of a user's memberships, also in chats that are not in their list."""

import json
from base64 import b64decode
from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, send, seqs
from tests.api.edit_calls import edit, send_text
from tests.api.user_calls.users import User, code_of, ids, send_many, tags
from wukong.api.user_calls.lists import list_pass
from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import prefix_end
from wukong.client import AdminClient
from wukong.constants import EMPTY_PAYLOAD
from wukong.limits import DAY_MS, HOUR_MS

REFUSED = "channel_not_accessible"


async def play(api: Api, steps: str, chat: dict[str, Any] = GROUP, uid: str = "b") -> None:
    """Add the user for each +, remove them for each -, and send a message for each m."""
    for step in steps:
        if step == "m":
            await send(api, **chat)
        else:
            await api.post(f"/channel/subscriber_{'add' if step == '+' else 'remove'}", chat | {"subscribers": [uid]})


async def fetch(api: Api, chat: dict[str, Any] = GROUP, **fields: Any) -> list[int]:
    """The seqs that a client of user b gets when it catches up."""
    found: list[int] = []
    while True:
        page = await User(api).call("history", **chat, above=max(found, default=0), as_member=True, **fields)
        found += seqs(page["messages"])
        if not page["more"]:
            return found


async def entries(api: Api, **fields: Any) -> list[Any]:
    return (await User(api).call("sync", unlisted=True, **fields))["chats"]


def queue_length(api: Api) -> int:
    prefix = row_keys.FORMER_MEMBER_QUEUE
    return sum(len(state.scan(prefix, prefix_end(prefix))) for state in api.stack.use_cases.slots.local_states)


async def test_earlier_memberships_stay_although_another_device_has_read_them(api: Api) -> None:
    await create_group(api, "a")
    await play(api, "m+mm-mm+m-m+m")
    await User(api).in_group("read")
    assert await fetch(api) == [2, 3, 6, 8]
    [entry] = await entries(api)
    assert (entry["begin_seq"], entry["absences"], "unlisted" in entry) == (1, [[4, 5], [7, 7]], False)
    pages = [await User(api).in_group("history", **fields) for fields in ({}, {"above": 4, "limit": 2}, {"limit": 1})]
    assert [page.get("absences") for page in pages] == [[[1, 1], [4, 5], [7, 7]], [[5, 5]], None]


@pytest.mark.parametrize("route", ["subscriber_remove", "subscriber_remove_all"])
async def test_a_former_member_fetches_their_messages_and_the_chat_stays_out_of_the_list(api: Api, route: str) -> None:
    await create_group(api, "a")
    await play(api, "m+mm-m+mm")
    await api.post(f"/channel/{route}", GROUP if route.endswith("all") else GROUP | {"subscribers": ["b"]})
    await create_group(api, "a")
    await play(api, "m+-m")
    assert await fetch(api) == await fetch(api, limit=1) == [2, 3, 5, 6]
    [entry] = await entries(api)
    assert (entry["unlisted"], entry["begin_seq"], entry["last_seq"], entry["absences"]) == (True, 1, 6, [[4, 4]])
    assert (entry["message"]["message_seq"], entry["unread"], entry["members"], entry["cursor"]) == (6, 0, 0, "")
    assert await entries(api, **GROUP) == await entries(api, limit=0, unread="only") == [entry]
    assert (await User(api).call("sync"))["chats"] == []
    calls = {"history": {"above": 0}, "messages": {"seqs": [2]}, "pins": {}, "changes": {"cursor": ""}, "read": {}}
    assert {await code_of(User(api), name, **body) for name, body in calls.items()} == {REFUSED}


async def test_a_former_member_learns_nothing_about_later_events(api: Api) -> None:
    await create_group(api, "a", "b")
    reacted, edited = [await send_text(api) for _ in range(2)]
    await play(api, "-")
    [before] = await entries(api)
    api.stack.clock.ms += 1_000
    await api.post("/message/update", edit(edited, "later"))
    await api.post("/message/pin", {**reacted, "login_uid": "a"})
    await api.post("/message/react", {**reacted, "login_uid": "a", "emoji": "later"})
    await play(api, "m+", uid="c")
    answer = await User(api).call("sync", unlisted=True, have=before["tag"])
    assert (answer["chats"], answer["gone"]) == ([], [])
    page = await User(api).in_group("history", above=0, as_member=True)
    assert (seqs(page["messages"]), page["last_seq"], page["more"], page["cursor"]) == ([1, 2], 2, False, "")
    shown = [*page["messages"], (await entries(api))[0]["message"]]
    assert [b64decode(each["payload"]) for each in shown[1:]] == [EMPTY_PAYLOAD] * 2
    assert not any(word in json.dumps(shown) for word in ("later", "message_extra", "reactions", "version"))


async def test_a_former_member_gets_only_messages_that_are_under_a_day_old(api: Api) -> None:
    await create_group(api, "a", "b")
    for _ in range(3):
        await play(api, "mm")
        api.stack.clock.ms += 10 * HOUR_MS
    await play(api, "-")
    assert await fetch(api) == [3, 4, 5, 6]
    api.stack.clock.ms += 10 * HOUR_MS
    assert await fetch(api) == [5, 6]
    [entry] = await entries(api)
    api.stack.clock.ms += 10 * HOUR_MS
    assert await code_of(User(api), "history", above=0, as_member=True) == REFUSED
    answer = await User(api).call("sync", unlisted=True, have=entry["tag"])
    assert (answer["chats"], answer["gone"]) == ([], [entry["tag"]])


@pytest.mark.parametrize("cause", ["ban", "deletion", "hidden history", "forgetting", "no message"])
async def test_bans_deletions_and_hidden_history_come_first(api: Api, cause: str) -> None:
    await create_group(api, "a")
    await play(api, "m+" if cause == "no message" else "+m")
    if cause == "deletion":
        await api.post("/conversations/delete", {**GROUP, "uid": "b"})
    await play(api, "-m")
    if cause == "ban":
        await api.post("/user/ban", {"uid": "b"})
    elif cause == "hidden history":
        await api.post("/channel/rules", {**GROUP, "history": "joined"})
    elif cause == "forgetting":
        async with AdminClient(api.url(""), api.own_token) as admin:
            await admin.forget_user("b")
        assert queue_length(api) == 0
    assert await code_of(User(api), "history", above=0, as_member=True) == ("banned" if cause == "ban" else REFUSED)
    assert cause == "ban" or await entries(api) == []


async def test_later_removals_take_a_channel_out_of_the_index_after_a_day(api: Api) -> None:
    lists = api.stack.node.chat_lists
    await create_group(api, "a", "b", "c", "d")
    for uid in "bcd":
        await play(api, "m-", uid=uid)
    api.stack.clock.ms += DAY_MS - HOUR_MS
    await play(api, "+m-", uid="c")
    await play(api, "+", uid="d")
    api.stack.clock.ms += 2 * HOUR_MS
    for uid in "ef":
        await play(api, "+m-", uid=uid)
    assert [lists.count(uid) for uid in "bcdef"] == [0, 1, 1, 1, 1]
    assert queue_length(api) == 3
    await play(api, "+m")
    assert (lists.count("b"), await fetch(api)) == (1, [1, 7])


async def test_a_denylisted_member_catches_up(api: Api) -> None:
    await create_group(api, "a", "b")
    await play(api, "m")
    [listed] = await entries(api)
    await api.post("/channel/blacklist_add", GROUP | {"uids": ["b"]})
    await play(api, "m")
    answer = await User(api).call("sync", unlisted=True, have=listed["tag"])
    [hidden] = answer["chats"]
    assert (hidden["unlisted"], hidden["last_seq"], answer["gone"]) == (True, 2, [listed["tag"]])
    assert await fetch(api) == [1, 2]
    await api.post("/channel/blacklist_remove", GROUP | {"uids": ["b"]})
    assert ["unlisted" in each for each in await entries(api, have=hidden["tag"])] == [False]


@pytest.mark.parametrize("channel_type", [8, 9])
async def test_only_present_members_catch_up_in_a_room(api: Api, channel_type: int) -> None:
    room = {"channel_id": "room", "channel_type": channel_type}
    await create_group(api, "a", **room)
    await play(api, "m+", room)
    assert await entries(api) == []
    await play(api, "mm", room)
    [entry] = await entries(api)
    assert (entry["unlisted"], entry["begin_seq"], entry["last_seq"], await fetch(api, room)) == (True, 1, 3, [2, 3])
    assert await entries(api, have=entry["tag"]) == []
    await play(api, "-m", room)
    assert await entries(api) == []
    assert await code_of(User(api), "history", **room, above=0, as_member=True) == REFUSED
    await play(api, "+m", room)
    assert await fetch(api, room) == [5]
    assert (await User(api).call("history", **room))["absences"] == [[1, 4]]


async def test_unlisted_chats_follow_the_list_and_have_a_limit_of_their_own(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(list_pass, "UNLISTED_LIMIT_COUNT", 2)
    for name in ("older", "listed", "first", "second", "third"):
        chat = {**GROUP, "channel_id": name}
        await create_group(api, "a", "b", **chat)
        await play(api, "m" if name in ("older", "listed") else "m-", chat)
        api.stack.clock.ms += 1_000
    answer = await User(api).call("sync", unlisted=True, limit=1, rest=True)
    assert (ids(answer["chats"]), answer["beyond"], answer["unread"]) == (["listed", "third", "second"], 1, 2)
    paged = await User(api).call("sync", unlisted=True, limit=1, rest=True, page_bytes=1)
    assert len(paged["chats"]) == 1 and len(paged["rest"]) == 2
    assert await entries(api, limit=1, have=tags(answer["chats"])) == []


async def test_last_id_separates_the_earlier_messages_from_the_later_ones(api: Api) -> None:
    assert (await User(api).call("sync"))["last_id"] == "0"
    await create_group(api, "a", "c")
    [message_id] = await send_many(api, 1)
    assert (await User(api).call("sync"))["last_id"] == message_id
    assert int((await send_many(api, 1))[0]) > int(message_id)
