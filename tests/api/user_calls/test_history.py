"""The calls `history` and `pins`."""

import json

import pytest

from tests.api.calls import GROUP, Api, create_group, send, seqs
from tests.api.user_calls.users import User, send_many

LARGE = "A" * 200_000


async def test_a_page_is_below_above_or_around_a_seq(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 9)
    cases = [
        ({}, [7, 8, 9], True, None),
        ({"below": 4}, [1, 2, 3], False, None),
        ({"below": 1}, [], False, None),
        ({"below": 99, "above": None}, [7, 8, 9], True, None),
        ({"above": 0}, [1, 2, 3], True, None),
        ({"above": 6}, [7, 8, 9], False, None),
        ({"above": 9}, [], False, None),
        ({"around": 5}, [4, 5, 6], True, True),
        ({"around": 1}, [1, 2, 3], False, True),
        ({"around": 9}, [7, 8, 9], True, False),
        ({"around": 5, "limit": 0}, [5], True, True),
    ]
    for fields, *expected in cases:
        page = await User(api).in_group("history", **{"limit": 3} | fields)
        assert [seqs(page["messages"]), page["more"], page.get("more_above")] == expected, fields


async def test_as_member_leaves_out_the_messages_from_before_joining_and_from_absences(api: Api) -> None:
    await create_group(api, "a")
    for route in ("add", "remove", "add", "remove", "add"):
        await send_many(api, 2)
        await api.post(f"/channel/subscriber_{route}", GROUP | {"subscribers": ["b"]})
    await send_many(api, 1)

    async def page(above: int) -> tuple[list[int], bool]:
        answer = await User(api).in_group("history", above=above, as_member=True)
        return seqs(answer["messages"]), answer["more"]

    pages = [await page(above) for above in (0, 3, 4, 5, 8, 11)]
    assert pages == [([3, 4], True), ([4], True), ([7, 8], True), ([7, 8], True), ([11], False), ([], False)]
    await User(api).in_group("read")
    assert await page(8) == ([11], False)
    assert seqs((await User(api).in_group("history", above=8))["messages"]) == [9, 10, 11]
    status, answer = await User(api).over_connection("history", **GROUP, as_member=True)
    assert (status, answer["msg"]) == (400, "`as_member` can only be used together with `above`")


async def test_as_member_leaves_out_an_absence_after_a_membership_that_is_kept_for_its_commands(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 1)
    await send(api, header={"sync_once": 1})
    await User(api).in_group("read")
    for route in ("remove", "add"):
        await api.post(f"/channel/subscriber_{route}", GROUP | {"subscribers": ["b"]})
        await send_many(api, 1)
    assert seqs((await User(api).in_group("history", above=1, as_member=True))["messages"]) == [3]


async def test_a_page_has_at_most_100_messages_and_large_ones_shorten_it(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 101)
    assert len((await User(api).in_group("history"))["messages"]) == 50
    assert len((await User(api).in_group("history", limit=1_000))["messages"]) == 100
    await send_many(api, 3, payload=LARGE)
    for fields, expected in (({}, [103, 104]), ({"above": 101}, [102, 103]), ({"around": 103}, [102, 103])):
        page = await User(api).in_group("history", **fields)
        assert (seqs(page["messages"]), page["more"]) == (expected, True)


async def test_page_bytes_shortens_every_page_of_messages_down_to_one(api: Api) -> None:
    await create_group(api, "a", "b")
    message_ids, user = await send_many(api, 2), User(api)
    cursor = (await user.in_group("history"))["cursor"]
    for message_id in message_ids:
        await user.in_group("pin", message_id=message_id)
    calls = {
        "history": {"above": 0},
        "messages": {"seqs": [1, 2]},
        "pins": {"above": 0},
        "changes": {"cursor": cursor, "extras": 1},
    }
    for name, fields in calls.items():
        page = await user.in_group(name, page_bytes=1, **fields)
        assert (seqs(page.get("messages") or page["updates"]), page["more"]) == ([1], True), name


async def test_no_call_returns_the_messages_of_a_deleted_conversation(api: Api) -> None:
    await create_group(api, "a", "b")
    [deleted], user = await send_many(api, 1), User(api)
    await user.in_group("pin", message_id=deleted)
    await user.in_group("set_chat", deleted=True)
    await send(api)
    for name, expected in (("history", [2]), ("pins", [])):
        assert seqs((await user.in_group(name))["messages"]) == expected
        assert seqs((await user.over_connection(name, **GROUP))[1]["messages"]) == expected


async def test_the_next_holder_of_a_forgotten_uid_reads_only_later_messages(api: Api) -> None:
    await send(api, channel_id="b", channel_type=1)
    await api.post("/user/forget", {"uid": "b"})
    await send(api, channel_id="b", channel_type=1)
    page = await User(api).call("history", channel_id="a", channel_type=1, around=1)
    assert (seqs(page["messages"]), page["first_seq"], page["more"]) == ([2], 2, False)


@pytest.mark.parametrize(("channel_type", "stays"), [(9, True), (9, False), (8, True), (2, False)])
async def test_the_next_holder_of_a_uid_is_not_the_author_where_the_former_had_no_conversation(
    api: Api, channel_type: int, stays: bool
) -> None:
    chat, user = {"channel_id": "room", "channel_type": channel_type}, User(api, "a", is_member=True)
    await api.post("/channel/subscriber_add", {**chat, "subscribers": ["b", "a"] if stays else ["b"]})
    for _ in range(2):
        [earlier] = await send_many(api, 1, **chat)
        await api.post("/user/forget", {"uid": "a"})
        [own] = await send_many(api, 1, **chat)
        assert (await user.refusal("recall", **chat, message_id=earlier))[:2] == (403, "not_author")
        await user.call("recall", **chat, message_id=own)


async def test_ids_are_text_and_counts_can_be_left_out(api: Api) -> None:
    await create_group(api, "a", "b", "c")
    [message_id], user = await send_many(api, 1), User(api)
    await user.in_group("read")
    [message] = (await user.in_group("history"))["messages"]
    extra = message["message_extra"]
    assert (message["message_id"], extra["message_id"]) == (message_id, message_id)
    assert (extra["readed_count"], extra["unread_count"]) == (1, 1)
    assert "message_extra" not in (await user.in_group("history", counts=False))["messages"][0]


@pytest.mark.parametrize("event_type", ["stream.snapshot", "stream.delta"])
async def test_a_private_lane_of_a_stream_is_left_out(api: Api, event_type: str) -> None:
    await create_group(api, "a", "b")
    await send(api, client_msg_no="n", is_stream=1)
    for lane, visibility in (("notes", "private"), ("sources", "public")):
        event = {"event_id": lane, "event_key": lane, "event_type": event_type, "visibility": visibility}
        await api.post("/message/event", {**GROUP, "client_msg_no": "n", **event, "payload": {"text": lane}})
    for name in ("history", "sync", "conversations"):
        answer = json.dumps(await User(api).in_group(name))
        assert ("notes" in answer, "sources" in answer) == (False, True)


async def test_pins_come_whole_in_their_order_or_in_pages_by_seq(api: Api) -> None:
    await create_group(api, "a", "b")
    user = User(api)
    for message_id in reversed(await send_many(api, 3, payload=LARGE)):
        await user.in_group("pin", message_id=message_id)
    for fields, *expected in (({}, [3, 2, 1], False), ({"above": 0}, [1, 2], True), ({"above": 1}, [2, 3], False)):
        page = await user.in_group("pins", **fields)
        assert [seqs(page["messages"]), page["more"]] == expected
    assert seqs((await user.over_connection("pins", **GROUP))[1]["messages"]) == [1, 2]


async def test_messages_come_by_seq_without_those_that_the_user_does_not_see(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 1)
    user = User(api)
    await user.in_group("set_chat", deleted=True)
    second, *_ = await send_many(api, 3)
    await user.in_group("react", message_id=second, emoji="+")
    _, page = await user.over_connection("messages", **GROUP, seqs=[4, 2, 0, 1, 2, 99])
    assert (seqs(page["messages"]), page["more"]) == ([2, 4], False)
    assert page["messages"] == (await user.in_group("history", counts=0))["messages"][::2]
    assert (await User(api, "c").refusal("messages", **GROUP, seqs=[2]))[:2] == (403, "channel_not_accessible")


async def test_large_messages_shorten_the_answer_of_messages(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 3, payload="A" * 200_000)
    page = await User(api).in_group("messages", seqs=[1, 2, 3])
    assert (seqs(page["messages"]), page["more"]) == ([1, 2], True)
