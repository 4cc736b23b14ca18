"""Routes to read messages."""

import asyncio
import random
from base64 import b64encode
from itertools import product
from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, history, send, seqs
from wukong.api.chats.pages import V3_DEFAULT_LIMIT
from wukong.api.data.channel_names import ChannelLog, log_for_user, log_from_stored_id
from wukong.api.http.responses import PIECE_BYTES
from wukong.api.messages.history import BATCH_MAX_ITEMS
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings

G = ChannelId(2, "g")
STORED = range(1, 7)


def documented_page(start: int, end: int, limit: int, pull_mode: int) -> list[int]:
    """The seqs that SDKs expect of /channel/messagesync. `start` is included, and `end` is not."""
    if start == end == 0:
        return [seq for seq in STORED if seq > STORED[-1] - limit]
    if pull_mode == 1:
        return [seq for seq in STORED if start <= seq and (not end or seq < end)][: limit or None]
    return [seq for seq in STORED if max(end, start - limit) < seq <= start]


@pytest.mark.slow
@pytest.mark.parametrize("channel_id", ["g", "g____cmd"])
async def test_every_range_returns_the_documented_page(api: Api, channel_id: str) -> None:
    for _ in STORED:
        await send(api, channel_id=channel_id)
    bounds = (0, 1, 2, 5, 6, 7, 2**64 - 1)
    for start, end, limit, is_newer in product(bounds, bounds, (0, 1, 3, 6, 7), (False, True)):
        asked, mode = {"start_message_seq": start, "end_message_seq": end}, is_newer or random.choice((0, 2, -1))
        page = await history(api, channel_id=channel_id, **asked, limit=limit, pull_mode=int(mode))
        wanted = documented_page(start, end, limit, mode)
        assert seqs(page.pop("messages")) == wanted, (asked, limit, mode)
        assert page == {**asked, "more": int(len(wanted) >= limit)}, (limit, mode)


async def test_an_unknown_channel_has_an_empty_history(api: Api) -> None:
    empty = {"start_message_seq": 0, "end_message_seq": 0, "messages": []}
    assert [await history(api, limit=limit) for limit in (10, 0)] == [{**empty, "more": 0}, {**empty, "more": 1}]


@pytest.mark.slow
@pytest.mark.parametrize("newer", [0, 1])
async def test_a_history_of_many_slices_is_whole_and_ascending(api: Api, newer: int) -> None:
    await asyncio.gather(*(api.stack.client_sends(ChannelId(6, "news"), "a", b"x" * 50) for _ in range(1_000)))
    asked = {"channel_id": "news", "channel_type": 6, "start_message_seq": newer, "pull_mode": newer, "limit": 900}
    page = await history(api, **asked)
    first = 1 if newer else 101
    assert (seqs(page["messages"]), page["more"]) == (list(range(first, first + 900)), 1)


async def test_in_a_chat_of_two_channel_id_is_the_recipient_for_both_readers(api: Api) -> None:
    await send(api, channel_id="b", channel_type=1)
    for login_uid, peer in (("a", "b"), ("b", "a")):
        [message] = (await history(api, channel_id=peer, channel_type=1, login_uid=login_uid))["messages"]
        assert (message["from_uid"], message["channel_id"]) == ("a", "b")


# -- single messages --


async def test_messages_are_found_by_seq_then_id_then_number_in_the_order_of_the_request(api: Api) -> None:
    other = (await send(api, channel_id="h"))["message_id"]
    ids = [(await send(api, client_msg_no=f"n{n}"))["message_id"] for n in range(4)]
    keys = {"message_seqs": [3, 1, 99, 3, 0], "message_ids": [ids[1], 7, 0, -1, other]}
    found = await api.post("/messages", {**GROUP, **keys, "client_msg_nos": ["n3", "none", "n0", ""]})
    # One that is named again is not sent again.
    assert seqs(found["messages"]) == [3, 1, 2, 4, 1]
    assert found | {"messages": []} == {"start_message_seq": 0, "end_message_seq": 0, "more": 0, "messages": []}
    many = {"message_seqs": [1] * 10_000, "client_msg_nos": ["x"]}
    assert "10000" in await api.refused("/messages", {**GROUP, **many})


async def test_a_single_message_is_an_object_and_a_missing_one_a_soft_404(api: Api) -> None:
    first, second = [(await send(api, client_msg_no=f"n{n}"))["message_id"] for n in (1, 2)]
    for keys, seq in [
        ({"client_msg_no": "n2"}, 2),
        ({"message_id": first}, 1),
        ({"message_id": second, "client_msg_no": "n2"}, 2),
        # Both have to fit.
        ({"message_id": second, "client_msg_no": "n1"}, None),
        *(({"message_id": message_id}, None) for message_id in (77, 0, -1)),
        ({"client_msg_no": "none"}, None),
        ({}, None),
    ]:
        found = await api.post("/message", {**GROUP, **keys})
        assert found == {"status": 404} if seq is None else found["message_seq"] == seq, keys


async def test_by_client_msg_no_a_chat_of_two_needs_its_stored_id(api: Api) -> None:
    await send(api, channel_id="bob", channel_type=1, from_uid="alice", client_msg_no="n1")
    path = "/message/byclientmsgno?channel_type=1&client_msg_no=n1&channel_id="
    assert (await api.get(path + "bob@alice"))["channel_id"] == "bob"
    assert await api.get(path + "bob") == {"status": 404}


async def test_the_newest_seq_and_message_of_a_channel(api: Api) -> None:
    await send(api, channel_id="bob", channel_type=1, from_uid="alice")
    query = "channel_type=1&channel_id="
    assert await api.get(f"/channel/max_message_seq?{query}bob&login_uid=alice") == {"message_seq": 1}
    assert await api.get(f"/channel/max_message_seq?{query}bob@alice") == {"message_seq": 1}
    assert await api.get("/channel/max_message_seq?channel_id=none&channel_type=2") == {"message_seq": 0}
    assert (await api.get(f"/channel/last_message?{query}alice&login_uid=bob"))["message_seq"] == 1
    assert await api.get("/channel/last_message?channel_id=none&channel_type=2") == {"status": 404}


@pytest.mark.parametrize(
    ("channel_id", "kind", "uid", "twin"),
    [
        ("g", 2, "a", ChannelLog(G, False)),
        ("g____cmd", 2, "a", ChannelLog(G, True)),
        ("bob", 1, "alice", ChannelLog(ChannelId(1, "bob@alice"), False)),
        ("alice", 1, "bob", ChannelLog(ChannelId(1, "bob@alice"), False)),
        ("bob____cmd", 1, "alice", ChannelLog(ChannelId(1, "bob____cmd@alice"), False)),
        ("bot", 11, "u", ChannelLog(ChannelId(11, "u@bot"), False)),
        ("bot____cmd", 11, "u", ChannelLog(ChannelId(11, "u@bot____cmd"), False)),
        ("u@bot", 11, "u", ChannelLog(ChannelId(11, "u@bot"), False)),
        ("u@bot", 11, "somebody", ChannelLog(ChannelId(11, "u@bot"), False)),
    ],
)
def test_a_channel_id_is_resolved_from_the_users_point_of_view(
    channel_id: str, kind: int, uid: str, twin: ChannelLog
) -> None:
    assert log_for_user(channel_id, kind, uid, Settings()) == twin


def test_a_stored_id_is_resolved_without_a_user() -> None:
    for text, kind, twin in [
        ("bob@alice", 1, ChannelLog(ChannelId(1, "bob@alice"), False)),
        ("bob@alice____cmd", 1, ChannelLog(ChannelId(1, "bob@alice____cmd"), False)),
        ("g____cmd", 2, ChannelLog(G, True)),
    ]:
        assert log_from_stored_id(text, kind, Settings()) == twin


# -- many channels in one request --

BATCH_PATH = "/channel/messagesyncbatch"


async def batch(api: Api, *items: dict[str, Any]) -> list[dict[str, Any]]:
    return (await api.post(BATCH_PATH, {"login_uid": "a", "items": items}))["items"]


async def test_each_page_is_that_of_a_single_request_in_the_order_of_the_batch(api: Api) -> None:
    await create_group(api, "a")
    for _ in range(5):
        await send(api)
    items = [
        {**GROUP, "limit": 2},
        {**GROUP, "channel_id": "unused", "limit": 2},
        {**GROUP, "limit": 1, "start_message_seq": 3},
        {**GROUP, "limit": 9, "start_message_seq": 2, "end_message_seq": 5, "pull_mode": 1},
    ]
    pages = await batch(api, *items)
    assert [seqs(page["messages"]) for page in pages] == [[4, 5], [], [3], [2, 3, 4]]
    assert pages == [await history(api, **item) | GROUP | {"channel_id": item["channel_id"]} for item in items]


async def test_a_chat_of_two_is_named_by_the_other_user_and_items_cannot_name_another_reader(api: Api) -> None:
    await send(api, from_uid="b", channel_id="a", channel_type=1)
    await send(api, from_uid="b", channel_id="c", channel_type=1)
    await send(api, from_uid="a", channel_id="b", channel_type=1)
    [page] = await batch(api, {"channel_id": "b", "channel_type": 1, "login_uid": "c"})
    assert [(each["from_uid"], each["channel_id"]) for each in page["messages"]] == [("b", "b"), ("a", "b")]


@pytest.mark.slow
async def test_a_page_has_a_default_limit_and_begins_at_the_newest_message(api: Api) -> None:
    await create_group(api, "a")
    for _ in range(V3_DEFAULT_LIMIT + 1):
        await send(api)
    absent, negative, with_end = await batch(api, GROUP, {**GROUP, "limit": -1}, {**GROUP, "end_message_seq": 99})
    assert absent == negative
    assert (seqs(absent["messages"]), absent["more"]) == (list(range(2, 102)), 1)
    assert (seqs(with_end["messages"]), with_end["more"], with_end["start_message_seq"]) == ([100, 101], 0, 0)


async def test_large_pages_are_sent_in_chunks_with_the_content_epoch(api: Api) -> None:
    await create_group(api, "a")
    payload = b64encode(bytes(PIECE_BYTES)).decode()
    for _ in range(3):
        await send(api, payload=payload)
    answer = await api.call("POST", BATCH_PATH, {"login_uid": "a", "items": [GROUP, GROUP]})
    assert (answer.headers["transfer-encoding"], answer.headers["x-wk-content-epoch"]) == ("chunked", "0")
    assert [[each["payload"] for each in page["messages"]] for page in answer.body["items"]] == [[payload] * 3] * 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        {"login_uid": " "},
        {"items": []},
        {"items": [GROUP] * (BATCH_MAX_ITEMS + 1)},
        {"items": [GROUP, {"channel_type": 2}]},
        {"items": [GROUP, {"channel_id": "g"}]},
        {"items": [GROUP, {**GROUP, "channel_id": "x" * 70_000}]},
    ],
)
async def test_an_invalid_batch_is_refused_as_a_whole(api: Api, change: dict[str, Any]) -> None:
    body = {"login_uid": "a", "items": [GROUP] * BATCH_MAX_ITEMS}
    assert len((await api.post(BATCH_PATH, body))["items"]) == BATCH_MAX_ITEMS
    await api.refused(BATCH_PATH, body | change)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("item", "expected", "more"),
    [
        ({"pull_mode": 1}, [1, 2, 3], 1),
        ({"pull_mode": 1, "start_message_seq": 4}, [4, 5, 6], 0),
        ({"pull_mode": 1, "end_message_seq": 4}, [1, 2, 3], 0),
        ({"pull_mode": 1, "start_message_seq": 2**64 - 1}, [], 0),
        ({}, [4, 5, 6], 1),
        ({"start_message_seq": 99}, [4, 5, 6], 1),
        ({"start_message_seq": 3}, [1, 2, 3], 0),
        ({"end_message_seq": 3}, [4, 5, 6], 0),
        ({"start_message_seq": 2, "end_message_seq": 2**64 - 1}, [], 0),
    ],
)
async def test_a_batch_pages_as_v3_does(api: Api, item: dict[str, int], expected: list[int], more: int) -> None:
    for _ in range(6):
        await send(api)
    batch = await api.post("/channel/messagesyncbatch", {"login_uid": "a", "items": [{**GROUP, "limit": 3, **item}]})
    assert (seqs(batch["items"][0]["messages"]), batch["items"][0]["more"]) == (expected, more)
