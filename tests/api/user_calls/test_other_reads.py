"""The calls `conversations`, `commands`, `members`, `presence` and `search`."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.api.calls import GROUP, Api, create_group, send, seqs
from tests.api.user_calls.users import User, ids, send_many
from tests.search.environment import SearchEnvironment
from wukong.api.data import text_search
from wukong.api.use_cases import UseCases
from wukong.channel.schema.ids import ChannelId, stored_channel, stray_channel

COMMAND = {"sync_once": 1}


async def test_conversations_has_the_chats_of_visitors_and_of_the_users_of_agents(api: Api) -> None:
    await create_group(api, "agent", channel_id="b", channel_type=10)
    await send(api, from_uid="agent", channel_id="b", channel_type=10)
    await send(api, from_uid="b", channel_id="assistant", channel_type=11)
    listed = (await User(api).call("sync"))["chats"]
    assert sorted(ids(await User(api).call("conversations"))) == sorted(ids(listed)) == ["assistant", "b"]


async def test_conversations_has_the_listed_chats_in_the_form_of_the_released_route(api: Api) -> None:
    for name in ("g", "left", "empty"):
        await create_group(api, "a", "b", channel_id=name)
    await send(api)
    await send(api, channel_id="left")
    await send(api, channel_id="b", channel_type=1, from_uid="")
    await create_group(api, "a", channel_id="left", reset=1)
    found = await User(api).call("conversations", since=1)
    assert ids(found) == ["g", "____system"]
    request = {"uid": "b", "msg_count": 1, "begun_since": 10**9}
    [released] = [each for each in await api.post("/conversation/sync", request) if each["channel_id"] == "g"]
    recents = [message | {"message_id": message["message_idstr"]} for message in released["recents"]]
    assert found[0] == released | {"version": str(released["version"]), "recents": recents}


async def test_commands_name_their_chats_as_the_user_does(api: Api) -> None:
    await create_group(api, "a", "b")
    await send(api, header=COMMAND)
    for sender, receiver in (("a", "b"), ("b", "c"), ("b", "a"), ("", "b")):
        await send(api, header=COMMAND, from_uid=sender, channel_id=receiver, channel_type=1)
    assert sorted(ids(await User(api).call("commands"))) == ["", "a", "a", "c", "g"]


async def test_commands_come_until_they_are_acknowledged_and_a_short_page_loses_none(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 3, header=COMMAND, payload="A" * 200_000)
    pages = [seqs(await User(api).call("commands", acknowledge=each)) for each in (False, False, True, True)]
    assert pages == [[1, 2], [1, 2], [3], []]


@pytest.mark.slow
@pytest.mark.parametrize(("count", "length"), [(450, 3), (30, 20_000)])
async def test_members_come_in_pages_of_limited_size(api: Api, count: int, length: int) -> None:
    uids = ["b", *(f"u{number:0{length}}" for number in range(count))]
    await create_group(api, *uids)
    pages = [await User(api).in_group("members")]
    while pages[-1]["next"]:
        pages.append(await User(api).in_group("members", cursor=pages[-1]["next"]))
    assert (len(pages), pages[0]["count"]) == (3, count + 1)
    assert [uid for page in pages for uid in page["uids"]] == uids


async def test_neither_the_cursor_nor_the_length_of_a_page_of_members_reveals_former_ones(api: Api) -> None:
    former, present = ([f"{name}{number:03}" for number in range(250)] for name in ("former", "present"))
    await create_group(api, "b", *former, *present)
    await send(api, from_uid="b")
    await api.post("/channel/subscriber_remove", {**GROUP, "subscribers": former})
    first = await User(api).in_group("members")
    assert first == {"uids": ["b", *present[:199]], "next": present[198], "count": 251}
    for guess in ("c", "former100", "g"):
        assert (await User(api).in_group("members", cursor=guess))["uids"] == present[:200]


async def test_presence_leaves_out_users_who_are_no_members(api: Api) -> None:
    await create_group(api, "a", "b", "c")
    for number, uid in enumerate(("a", "stranger"), 1):
        await api.stack.connect(uid, number)
    assert (await User(api).in_group("presence", uids=["a", "stranger", "c", "a"]))["users"] == [
        {"uid": "a", "online": True, "last_seen": api.stack.clock.ms // 1000},
        {"uid": "c", "online": False, "last_seen": 0},
    ]


async def test_search_that_is_off_is_refused_for_good(api: Api) -> None:
    assert (await User(api).refusal("search", text="x"))[:2] == (403, "search_off")


@pytest.mark.slow
async def test_search_pages_past_hidden_messages_and_its_hits_can_be_opened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text_search, "_CANDIDATES_LIMIT_COUNT", 1)
    environment = SearchEnvironment(tmp_path)
    stack = await environment.stack.start()
    stack.use_cases = UseCases(stack.node, stack.use_cases.local_connections, indexer=environment.feed)
    try:
        async with Api(stack) as api:
            await create_group(api, "a", "b")
            user, chat, group = User(api), stored_channel("a", 1, "b"), ChannelId(2, "g")
            for channel in [chat] * 25 + [group] * 25:
                await environment.send(channel, "a", "noon")
            await environment.send(stray_channel("b"), "b", "noon")
            await user.in_group("set_chat", deleted=True)
            await environment.send(group, "a", "later")
            await environment.until_found([("g", 26)], "later")
            pages = [await user.call("search", text="noon")]
            while pages[-1]["next"]:
                pages.append(await user.call("search", text="noon", cursor=pages[-1]["next"]))
            hits = [hit for page in pages for hit in page["messages"]]
            assert (seqs(hits), set(ids(hits))) == ([*range(25, 0, -1)], {"a"})
            opened = await user.call("history", **{key: hits[3][key] for key in GROUP}, around=22, limit=1)
            assert opened["messages"][0]["message_id"] == hits[3]["message_id"]
            await create_group(api, "c")
            for history, found in (("all", [26]), ("joined", [])):
                await api.post("/channel/rules", {**GROUP, "history": history})
                assert seqs((await User(api, "c").call("search", text="later"))["messages"]) == found
    finally:
        environment.life.cancel()
        await asyncio.gather(environment.life, return_exceptions=True)


@pytest.mark.slow
async def test_a_search_reads_no_hidden_message_and_asks_the_index_a_few_times(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment = SearchEnvironment(tmp_path)
    stack = await environment.stack.start()
    stack.use_cases = UseCases(stack.node, stack.use_cases.local_connections, indexer=environment.feed)
    try:
        async with Api(stack) as api:
            await create_group(api, "a", "b")
            user, group = User(api), ChannelId(2, "g")
            no_hits = {"messages": [], "cursors": [], "next": ""}
            for _ in range(180):
                await environment.send(group, "a", "noon")
            await environment.send(group, "a", "last")
            await environment.until_found([("g", 181)], "last")
            await user.in_group("set_chat", deleted=True)
            monkeypatch.delattr(text_search, "stored_message")
            monkeypatch.setattr(environment.feed, "search", search := AsyncMock(wraps=environment.feed.search))
            assert (await user.in_group("search", text="noon"), search.call_count) == (no_hits, 1)
            await environment.send(group, "a", "later")
            assert (await user.call("search", text="noon"), search.call_count) == (no_hits, 4)
    finally:
        environment.life.cancel()
        await asyncio.gather(environment.life, return_exceptions=True)
