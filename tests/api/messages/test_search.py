"""GET /message/search by channel, user, sender, time and client_msg_no."""

import random
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.api.calls import Api, create_group, read_pages, send
from tests.support.stack import START_MS, Stack
from wukong.api.messages import search
from wukong.channel.commands import (
    CONVERSATION_OP_CLEAR,
    ChannelInfo,
    ImportConversations,
    ImportedConversation,
    ImportMessages,
    PutChannel,
    SendMessage,
    UpdateConversation,
)
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.client import AdminClient
from wukong.constants import AGENT, GROUP, PERSON, ChannelType
from wukong.limits import HOUR_MS

START_S = START_MS // 1000
MEMBERS = {"g0": ["alice", "bob"], "g1": ["bob"], "g2": ["alice", "bob", "carol"], "g3": ["carol"]}

Match = tuple[str, int]


async def search_all(api: Api, **query: Any) -> tuple[list[Match], int]:
    """Read all pages of a search. Returns channel and seq of each match, and the number of pages."""
    pages = await read_pages(api, f"/message/search?{urlencode(query)}")
    return [(each["channel_id"], each["message_seq"]) for page in pages for each in page["messages"]], len(pages)


async def send_random_messages(stack: Stack, rng: random.Random) -> list[tuple[int, str, int, str, str]]:
    """Send 300 messages, often several per second. Returns second, channel, seq, sender and client_msg_no of each."""
    for group, members in MEMBERS.items():
        await stack.execute(group, PutChannel(ChannelId(GROUP, group), ChannelInfo(), members))
    sent: list[tuple[int, str, int, str, str]] = []
    for _ in range(300):
        stack.clock.ms += rng.choice((1, 1, 1, 400, 9_000))
        channel = rng.choice([*(ChannelId(GROUP, group) for group in MEMBERS), ChannelId(PERSON, "alice@bob")])
        sender = rng.choice(MEMBERS.get(channel.id, ["alice", "bob"]))
        number = f"no-{sum(each[1] == channel.id for each in sent)}"
        reply = await stack.client_sends(channel, sender, number=number)
        sent.append((stack.clock.ms // 1000, channel.id, reply.message_seq, sender, number))
    return sent


def matches(query: dict[str, Any], second: int, channel_id: str, seq: int, sender: str, number: str) -> bool:
    """Whether a message passes every filter of a query."""
    kind = GROUP if channel_id in MEMBERS else PERSON
    facts = {"channel_id": channel_id, "channel_type": kind, "from_uid": sender, "client_msg_no": number}
    is_visible = "uid" not in query or query["uid"] in MEMBERS.get(channel_id, ["alice", "bob"])
    is_in_time = query.get("since", second) <= second <= query.get("until", second)
    return is_visible and is_in_time and all(query.get(name, fact) == fact for name, fact in facts.items())


@pytest.mark.slow
@pytest.mark.parametrize("read_limit", [search.READ_LIMIT_COUNT, 7])
async def test_every_match_is_found_once_newest_first_over_any_number_of_pages(
    api: Api, stack: Stack, read_limit: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "READ_LIMIT_COUNT", read_limit)
    rng = random.Random(random.random())
    sent = await send_random_messages(stack, rng)
    middle, end = sent[150][0], sent[-1][0]
    queries = [{"channel_id": "g2"}, {"uid": "alice"}, {"from_uid": "bob"}, {"client_msg_no": "no-3"}]
    queries += [{"uid": "alice", "from_uid": "bob"}, {"uid": "alice", "channel_type": PERSON}]
    queries += [{"from_uid": "bob", "channel_type": GROUP}, {"from_uid": "bob", "until": middle}]
    for query in (*queries, {"uid": "alice", "since": middle, "until": end - 9}):
        found, _ = await search_all(api, limit=rng.choice((1, 20, 100)), **query)
        assert found == [(each[1], each[2]) for each in reversed(sent) if matches(query, *each)], query


async def test_a_search_stops_at_its_read_limit_and_continues_with_the_cursor(
    api: Api, stack: Stack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "READ_LIMIT_COUNT", 3)
    await stack.execute("g", PutChannel(ChannelId(GROUP, "g"), ChannelInfo(), ["alice", "bob"]))
    for count in range(10):
        await stack.client_sends(ChannelId(GROUP, "g"), "alice" if count in (0, 9) else "bob")
        stack.clock.ms += 60_000
    first = await api.get("/message/search?channel_id=g&from_uid=alice")
    assert [each["message_seq"] for each in first["messages"]] == [10]
    assert START_S < first["reached"] < START_S + 540
    assert await search_all(api, channel_id="g", from_uid="alice") == ([("g", 10), ("g", 1)], 3)


@pytest.mark.parametrize("limit", [1, 20])
async def test_messages_with_times_of_a_wrong_clock_are_found_once(limit: int) -> None:
    stack = await Stack().start()
    users = [f"user{number}" for number in range(6)]
    await stack.execute("g", PutChannel(ChannelId(GROUP, "g"), ChannelInfo(), users))
    for user, ahead_ms in zip(users, (0, 0, 8 * HOUR_MS, 0, -8 * HOUR_MS, 0), strict=True):
        stack.clock.ms += 1_000 + ahead_ms
        await stack.client_sends(ChannelId(GROUP, "g"), user, number="no")
    async with Api(stack) as api:
        for query in ({"channel_id": "g"}, {"uid": "user0"}, {"client_msg_no": "no"}):
            found, _ = await search_all(api, limit=limit, **query)
            assert found == [("g", seq) for seq in range(6, 0, -1)]


async def found_seqs(api: Api, uid: str, channel: dict[str, Any]) -> tuple[list[int], list[int]]:
    """The seqs that an operator's list has of a user, and those that the SDK finds for them without words."""
    listed, _ = await search_all(api, uid=uid, **channel)
    assert (await search_all(api, uid=uid))[0] in (listed, [])
    async with AdminClient(api.url(""), token=api.own_token) as admin:
        found, everywhere = [(await admin.search("", uid=uid, **where)).messages for where in (channel, {})]
    assert everywhere in (found, [])
    return [seq for _, seq in listed], [each.message_seq for each in found]


@pytest.mark.parametrize("kind", list(ChannelType))
async def test_a_stranger_finds_nothing_without_words_even_after_marking_the_chat_as_read(api: Api, kind: int) -> None:
    channel = ChannelId(kind, person_id("a", "b") if kind in (PERSON, AGENT) else "g")
    where = {"channel_id": channel.id, "channel_type": int(kind)}
    await api.stack.execute(channel.id, SendMessage(channel, False, "a", b"{}", "no", trusted=True))
    assert await found_seqs(api, "eve", where) == ([], [])
    api.stack.clock.ms += 1_000
    await api.stack.execute(channel.id, UpdateConversation(channel, "eve", CONVERSATION_OP_CLEAR))
    assert await found_seqs(api, "eve", where) == ([], [])
    assert len((await search_all(api, **where))[0]) == 1


async def test_an_empty_filter_does_not_widen_a_read_or_a_deletion(api: Api) -> None:
    await create_group(api, "a", "b")
    await send(api, from_uid="a")
    for path in (
        "/message/search?text=noon&uid=",
        "/message/search?text=&uid=&from_uid=a&since=0&until=0&limit=20&cursor=",
        "/message/search?text=noon&channel_id=",
        "/message/reports?channel_id=",
        "/message/reported?channel_id=",
        "/user/restricted?uid=",
    ):
        assert "is empty" in await api.refused(path, method="GET"), path
    for path, body in (
        ("/plugins/wk.plugin.search/search", {"uid": ""}),
        ("/erase", {"uid": "a", "channel_id": ""}),
        ("/retention/run", {"channel_id": ""}),
    ):
        assert "is empty" in await api.refused(path, body), path
    assert (await search_all(api, text="", uid="b", from_uid="", channel_id=""))[0] == [("g", 1)]


@pytest.mark.parametrize(
    ("path", "fields", "listed", "found"),
    [
        ("/conversations/clearUnread", {"uid": "b"}, [3, 2, 1], [3, 2, 1]),
        ("/conversations/delete", {"uid": "b"}, [3, 2, 1], [3]),
        ("/message/erase", {"message_seq": 2}, [3, 2, 1], [3, 1]),
        ("/channel/blacklist_add", {"uids": ["b"]}, [3, 2, 1], []),
        ("/channel/subscriber_remove", {"subscribers": ["b"]}, [2, 1], []),
        ("/channel", {"subscribers": ["a"], "reset": 1}, [2, 1], []),
        ("/channel/rules", {"history": "joined"}, [3, 2], [3, 2]),
    ],
)
async def test_an_empty_text_hides_what_words_hide_and_an_operators_list_ends_when_the_user_left(
    api: Api, path: str, fields: dict[str, Any], listed: list[int], found: list[int]
) -> None:
    where = {"channel_id": "g", "channel_type": GROUP}
    for member in "ab":
        await create_group(api, member)
        await send(api)
    await api.post(path, where | fields)
    await send(api)
    assert await found_seqs(api, "b", where) == (listed, found)


async def test_a_former_member_of_a_live_channel_finds_no_later_message(api: Api) -> None:
    where = {"channel_id": "g", "channel_type": int(ChannelType.LIVE)}
    await create_group(api, "a", "b", **where)
    await api.post("/channel/subscriber_remove", {**where, "subscribers": ["b"]})
    await send(api, **where)
    assert [await found_seqs(api, uid, where) for uid in "ab"] == [([1], [1]), ([], [])]


async def test_an_operators_list_has_the_chat_of_an_imported_former_member(api: Api) -> None:
    channel, where = ChannelId(GROUP, "g"), {"channel_id": "g", "channel_type": GROUP}
    await api.stack.execute("g", ImportMessages(channel, False, [Message(1, 1, 0, 0, "a", "", START_S - 9, b"{}")]))
    await api.stack.execute("g", ImportConversations(channel, [ImportedConversation("b", read_seq=1)]))
    await send(api)
    assert await found_seqs(api, "b", where) == ([1], [])


async def test_a_chat_of_two_is_found_with_its_uids_in_any_order(api: Api, stack: Stack) -> None:
    await stack.client_sends(ChannelId(PERSON, person_id("alice", "bob")), "alice")
    for name in ("alice@bob", "bob@alice"):
        found, _ = await search_all(api, channel_id=name, channel_type=PERSON)
        assert found == [(person_id("alice", "bob"), 1)]
    assert "must contain both uids" in await api.refused("/message/search?channel_id=bob&channel_type=1", method="GET")


@pytest.mark.parametrize(
    ("path", "field"),
    [
        ("/message/search?uid=a", "since=2024-01-01"),
        ("/retention/kept?", "days=30d"),
        ("/manager/changes?", "limit=all"),
    ],
)
async def test_an_invalid_number_is_refused_on_routes_for_operators(api: Api, path: str, field: str) -> None:
    assert (
        await api.refused(f"{path}&{field}", method="GET")
        == f"{field}: the value is not a whole number, or is out of range"
    )


async def test_time_alone_and_a_wrong_cursor_are_refused(api: Api) -> None:
    assert await api.refused("/message/search?since=1", method="GET") == search.FILTER_MISSING
    assert "cursor" in await api.refused("/message/search?uid=a&cursor=1.x", method="GET")


async def test_channels_are_found_by_prefix_most_recently_active_first(api: Api, stack: Stack) -> None:
    await send_random_messages(stack, random.Random(1))
    for group in ("g2", "g0", "g3", "g1"):
        stack.clock.ms += 1
        await stack.client_sends(ChannelId(GROUP, group), MEMBERS[group][0])
    found = await api.get("/channel/search?begins=g")
    assert [each["channel_id"] for each in found] == ["g1", "g3", "g0", "g2"], "also within a second"
    times = [each["last_timestamp"] for each in found]
    assert times == sorted(times, reverse=True)
    assert [each["channel_type"] for each in await api.get("/channel/search?begins=al")] == [PERSON]
    assert len(await api.get("/channel/search?limit=2")) == 2
    assert await api.get("/channel/search?begins=G") == []


async def test_a_banned_user_is_not_listed_as_a_channel(api: Api) -> None:
    await api.post("/user/ban", {"uid": "troll"})
    assert await api.get("/channel/search") == []
    assert (await api.get("/cluster/channels"))["data"] == []
