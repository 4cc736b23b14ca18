"""The call `changes`, and its read counts."""

import pytest

from tests.api.calls import GROUP, Api, create_group, history, send, seqs
from tests.api.user_calls.users import User, send_many
from wukong.api.user_calls.messages import changes
from wukong.channel.commands import RaiseContentEpoch
from wukong.channel.schema.effects import ExtraChanged

# A node in memory runs no bots, so it never requests this URL.
BOT = {"uid": "helper", "url": "http://bot.invalid/answer"}


async def test_without_extras_it_continues_the_cursor_and_the_form_of_the_released_route(api: Api) -> None:
    await create_group(api, "a", "b")
    recalled, pinned = await send_many(api, 2)
    request = {**GROUP, "login_uid": "b"}
    cursor = (await api.post("/channel/messageupdates", request))["next_update_cursor"]
    await User(api, "a").in_group("recall", message_id=recalled)
    await User(api).in_group("pin", message_id=pinned)
    released = await api.post("/channel/messageupdates", {**request, "update_cursor": cursor})
    released["updates"][0]["message_extra"]["message_id"] = recalled
    assert await User(api).in_group("changes", cursor=cursor) == released | {"first_seq": 1, "last_seq": 2}
    assert (await User(api, "a").refusal("changes", **GROUP, cursor=cursor))[0] == 400
    assert (await User(api).in_group("changes", cursor=cursor, extras=1))["reset_required"]


async def test_with_extras_it_returns_each_pin_and_reaction_once(api: Api) -> None:
    await create_group(api, "a", "b")
    (first, second), user = await send_many(api, 2), User(api)
    await user.in_group("react", message_id=first, emoji="+")
    cursor = (await user.in_group("history"))["cursor"]
    await user.in_group("pin", message_id=second)
    await user.in_group("react", message_id=second, emoji="!")
    await user.in_group("react", message_id=first, emoji="")
    page = await user.in_group("changes", cursor=cursor, extras=1)
    assert (seqs(page["updates"]), page["more"], page["reset_required"]) == ([2], False, False)
    assert [tuple(each.values()) for each in page["reactions"]] == [(2, "b", "!"), (1, "b", "")]
    page = await user.in_group("changes", cursor=page["next_update_cursor"], extras=1)
    assert page["updates"] == page["reactions"] == []


async def test_a_forgotten_users_changes_stay_hidden_from_the_next_holder(api: Api) -> None:
    [message_id] = await send_many(api, 1, channel_id="b", channel_type=1)
    await api.post("/user/forget", {"uid": "b"})
    chat = {"channel_id": "a", "channel_type": 1}
    cursor = (await User(api).call("history", **chat))["cursor"]
    for name in ("react", "pin"):
        await User(api, "a").call(name, channel_id="b", channel_type=1, message_id=message_id, emoji="secret")
    page = await User(api).call("changes", **chat, cursor=cursor, extras=1)
    assert page["updates"] == page["reactions"] == []


async def test_read_counts_begin_after_the_messages_of_a_former_holder_of_the_uid(api: Api) -> None:
    await send_many(api, 3, channel_id="b", channel_type=1, from_uid="a")
    await User(api, "b").call("read", channel_id="a", channel_type=1, seq=2)
    await api.post("/user/forget", {"uid": "a"})
    page = await User(api, "a").call("changes", channel_id="b", channel_type=1, counts=1)
    assert page["read_counts"] == [[4, 0, 1]]


async def test_a_new_epoch_or_a_long_backlog_asks_for_a_reset(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "BACKLOG_LIMIT_COUNT", 1)
    await create_group(api, "a", "b")
    [message_id], user = await send_many(api, 1), User(api)
    cursor = (await user.in_group("history"))["cursor"]
    for emoji, is_reset in (("1", False), ("2", True)):
        await user.in_group("react", message_id=message_id, emoji=emoji)
        page = await user.in_group("changes", cursor=cursor, extras=1)
        assert page["reset_required"] is is_reset
    tag = (await user.call("sync"))["chats"][0]["tag"]
    await api.stack.execute(0, RaiseContentEpoch(0))
    assert (await user.in_group("changes", cursor=page["next_update_cursor"], extras=1))["reset_required"]
    assert (await user.call("sync", have=tag))["gone"] == [tag]


async def test_read_counts_and_their_hints_exist_up_to_100_members(api: Api) -> None:
    await create_group(api, "a", "b", *(f"u{number}" for number in range(98)))
    await send_many(api, 3)
    await User(api).in_group("read", seq=2)
    assert (await User(api, "a").in_group("changes", counts=1))["read_counts"] == [[1, 1, 98], [3, 0, 99]]
    await create_group(api, "one more")
    await User(api).in_group("read")
    assert (await User(api, "a").in_group("changes", counts=1))["read_counts"] is None
    assert [effect.message.message_seq for effect in api.stack.effects_of(ExtraChanged)] == [2]


async def test_the_calls_count_only_people_as_readers_while_the_routes_count_all_members(api: Api) -> None:
    await api.post("/bot", BOT)
    await api.post("/user/systemuids_add", {"uids": ["notices"]})
    await create_group(api, "a", "b", "c", "helper", "notices")
    await send(api)
    for reader in ("b", "helper"):
        await User(api, reader).in_group("read")
    assert (await User(api, "a").in_group("changes", counts=1))["read_counts"] == [[1, 1, 1], [2, 0, 2]]
    of_call = await User(api, "a").in_group("history")
    of_route = await history(api, extras=1)
    extras = [page["messages"][0]["message_extra"] for page in (of_call, of_route)]
    assert [(each["readed_count"], each["unread_count"]) for each in extras] == [(1, 1), (2, 2)]


async def test_a_bot_counts_as_the_reader_in_a_chat_of_two(api: Api) -> None:
    await api.post("/bot", BOT)
    await send(api, channel_id="helper", channel_type=1)
    await User(api, "helper").call("read", channel_id="a", channel_type=1)
    page = await User(api, "a").call("changes", channel_id="helper", channel_type=1, counts=1)
    assert page["read_counts"][0] == [1, 1, 0]
