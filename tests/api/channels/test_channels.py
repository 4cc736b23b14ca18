"""Channels through the HTTP API: refusals in the order of their checks, and what the calls do.

A command holds ten users here, so some dozens are a long list.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.calls import GROUP, OK, Api, read_pages
from tests.support.clock import START_MS
from tests.support.stack import Stack
from wukong.api.data.channel_names import fnv1a_64
from wukong.api.http.times import format_time
from wukong.channel.commands import StageMembers
from wukong.channel.schema.effects import MembersChanged
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Settings

EMPTY_ID = "频道ID不能为空！"
MISSING_ID = "channel_id不能为空！"
SPECIAL_ID = "频道ID不能包含特殊字符！"
TYPE_ZERO = "频道类型不能为0！"
NO_UIDS = "uids不能为空！"
NO_SUBSCRIBERS = "订阅者不能为空！"
NOT_FOR_PERSONS = "个人频道不支持添加订阅者！"
MANY = ["a", "b"]

CREATE, ADD, REMOVE = "/channel", "/channel/subscriber_add", "/channel/subscriber_remove"
TEMPORARY = "/tmpchannel/subscriber_set"


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with Api(await Stack().start(Settings(members_per_command=10, format=NEWEST_FORMAT))) as api:
        yield api


REFUSED = [
    # /channel: id, type, characters, persons.
    ("/channel", {"channel_id": "", "channel_type": 0}, EMPTY_ID),
    ("/channel", {"channel_id": " \t"}, EMPTY_ID),
    ("/channel", {"channel_id": "a@b"}, "频道类型错误！"),
    ("/channel", {"channel_id": "a@b", "channel_type": 1, "subscribers": MANY}, SPECIAL_ID),
    ("/channel", {"channel_id": "a#b", "channel_type": 2}, SPECIAL_ID),
    ("/channel", {"channel_id": "a&b", "channel_type": 2}, SPECIAL_ID),
    ("/channel", {"channel_id": "a", "channel_type": 1, "subscribers": [""]}, "不支持个人频道添加订阅者！"),
    ("/channel/delete", {"channel_id": "", "channel_type": 1}, NOT_FOR_PERSONS),
    # subscriber_add and _remove: id, characters, list, persons, temporary.
    (ADD, {"channel_id": "", "subscribers": []}, EMPTY_ID),
    (ADD, {"channel_id": "a@b", "subscribers": []}, SPECIAL_ID),
    (ADD, {"channel_id": "g"}, NO_SUBSCRIBERS),
    (ADD, {"channel_id": "g", "subscribers": None}, NO_SUBSCRIBERS),
    (ADD, {"channel_id": "g", "channel_type": 1, "subscribers": [" ", ""]}, NO_SUBSCRIBERS),
    (ADD, {"channel_id": "g", "channel_type": 1, "subscribers": MANY}, NOT_FOR_PERSONS),
    (ADD, {"channel_id": "g", "channel_type": 1, "subscribers": MANY, "temp_subscriber": 1}, NOT_FOR_PERSONS),
    (ADD, {"channel_id": "g", "subscribers": MANY, "temp_subscriber": 1}, "新版本临时订阅者已不支持！"),
    (REMOVE, {"subscribers": MANY}, EMPTY_ID),
    (REMOVE, {"channel_id": "a&b", "subscribers": []}, SPECIAL_ID),
    (REMOVE, {"channel_id": "g", "subscribers": [""]}, NO_SUBSCRIBERS),
    (REMOVE, {"channel_id": "g", "channel_type": 1, "subscribers": MANY}, NOT_FOR_PERSONS),
    ("/channel/subscriber_remove_all", {}, MISSING_ID),
    ("/channel/subscriber_remove_all", {"channel_id": "g"}, TYPE_ZERO),
    ("/channel/subscriber_remove_all", {"channel_id": "g", "channel_type": 1}, "个人频道不支持此操作！"),
    (TEMPORARY, {"uids": MANY}, MISSING_ID),
    (TEMPORARY, {"channel_id": "a@b"}, SPECIAL_ID),
    (TEMPORARY, {"channel_id": "t", "uids": []}, NO_UIDS),
    # Denylist: id, type, list.
    *[
        (path, body, text)
        for path in ("/channel/blacklist_add", "/channel/blacklist_remove")
        for body, text in (
            ({"channel_type": 0}, MISSING_ID),
            ({"channel_id": "g"}, TYPE_ZERO),
            ({"channel_id": "g", "channel_type": 2}, NO_UIDS),
            ({"channel_id": "g", "channel_type": 2, "uids": []}, NO_UIDS),
        )
    ],
    # Allowlist: id, characters, type, list without blanks.
    *[
        (path, body, text)
        for path in ("/channel/whitelist_add", "/channel/whitelist_remove")
        for body, text in (
            ({"channel_type": 0}, MISSING_ID),
            ({"channel_id": "a@b"}, SPECIAL_ID),
            ({"channel_id": "g"}, TYPE_ZERO),
            ({"channel_id": "g", "channel_type": 2, "uids": ["", " "]}, NO_UIDS),
        )
    ],
    ("/channel/blacklist_set", {"channel_type": 2}, EMPTY_ID),
    ("/channel/whitelist_set", {"channel_type": 2}, EMPTY_ID),
    ("/channel/blacklist_remove_all", {}, MISSING_ID),
    ("/channel/blacklist_remove_all", {"channel_id": "g"}, TYPE_ZERO),
    ("/channel/whitelist_remove_all", {}, MISSING_ID),
    ("/channel/whitelist_remove_all", {"channel_id": "g"}, TYPE_ZERO),
]


@pytest.mark.slow
@pytest.mark.parametrize(("path", "body", "text"), REFUSED)
async def test_checks_come_in_the_documented_order(api: Api, path: str, body: dict[str, object], text: str) -> None:
    assert await api.refused(path, body) == text


async def test_an_id_that_is_too_long_is_refused(api: Api) -> None:
    for path in ("/channel", "/channel/info", "/channel/delete", "/channel/subscriber_remove_all"):
        assert "32767" in await api.refused(path, {"channel_id": "x" * 40_000, "channel_type": 2})
    assert "32767" in await api.refused(ADD, {"channel_id": "g", "subscribers": ["x" * 40_000]})


# -- members --


def uids(first: int, end: int) -> list[str]:
    return [f"u{number:03}" for number in range(first, end)]


async def change(api: Api, path: str, subscribers: list[str] | None, **fields: int) -> None:
    assert (await api.post(path, {**GROUP, "subscribers": subscribers, **fields}))["status"] == 200


async def members(api: Api, channel: str = "channel_id=g&channel_type=2") -> list[str]:
    pages = [page["subscribers"] for page in await read_pages(api, f"/channel/subscribers?{channel}&limit=7", "next")]
    assert max(map(len, pages)) <= 7
    return [uid for page in pages for uid in page]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("calls", "left"),
    [
        pytest.param([(ADD, ["b", "", "a", " ", "b"], {})], ["a", "b"], id="blanks and repeats are dropped"),
        pytest.param([(ADD, MANY, {"channel_type": 0})], MANY, id="adding defaults to a group"),
        pytest.param([(ADD, MANY, {}), (REMOVE, ["a"], {"channel_type": 0})], MANY[1:], id="removing does too"),
        *[
            pytest.param([(path, MANY, {}), (path, ["c"], {"reset": reset})], left, id=f"{path}, reset: {reset}")
            for path in (CREATE, ADD)
            for reset, left in ((1, ["c"]), (0, ["a", "b", "c"]))
        ],
        pytest.param([(ADD, [*uids(0, 35), *uids(0, 5), " "], {})], uids(0, 35), id="many are added"),
        pytest.param([(ADD, uids(0, 40), {}), (REMOVE, uids(0, 35), {})], uids(35, 40), id="many are removed"),
        pytest.param(
            [(ADD, uids(0, 30), {}), (CREATE, None, {"reset": 1})], [], id="many are replaced by an empty list"
        ),
    ],
)
async def test_calls_that_add_and_remove_members(api: Api, calls: list[Any], left: list[str]) -> None:
    for path, subscribers, fields in calls:
        await change(api, path, subscribers, **fields)
    assert await members(api) == left
    assert (await api.get("/channel/subscribers?channel_id=g&channel_type=2&limit=-1"))["subscribers"] == left
    assert max(len(getattr(each, "add", getattr(each, "uids", []))) for each in api.stack.committed()) <= 10


async def test_a_long_member_list_is_replaced_atomically(api: Api) -> None:
    await change(api, ADD, uids(0, 30))
    api.stack.effects.clear()
    await change(api, ADD, uids(20, 55), reset=1)
    [changed] = [effect for effect in api.stack.effects if isinstance(effect, MembersChanged)]
    assert (sorted(changed.removed), sorted(changed.added)) == (uids(0, 20), uids(30, 55))
    assert await members(api) == uids(20, 55)


async def test_concurrent_replacements_are_not_mixed(api: Api) -> None:
    await asyncio.gather(change(api, ADD, uids(0, 95), reset=1), change(api, ADD, uids(100, 115), reset=1))
    assert await members(api) in (uids(0, 95), uids(100, 115))
    assert api.stack.commands(StageMembers) == 9 + 1


@pytest.mark.slow
async def test_replacement_numbers_rise_with_each_incarnation(api: Api) -> None:
    def numbers(api: Api) -> list[int]:
        return [command.staged for command in api.stack.committed() if isinstance(command, StageMembers)]

    for _ in range(5):
        await change(api, ADD, uids(0, 25), reset=1)
    async with Api(await Stack(store=api.stack.store.reopen()).start()) as again:
        await change(again, ADD, uids(50, 75), reset=1)
        assert max(numbers(api)) < min(numbers(again))
        assert await members(again) == uids(50, 75)


async def test_temporary_members_are_replaced_and_get_no_conversation(api: Api) -> None:
    for recipients in (["b", "a"], ["c", "b"]):
        assert await api.post(TEMPORARY, {"channel_id": "t", "uids": recipients}) == OK
    assert await members(api, "channel_id=t&channel_type=8") == ["b", "c"]
    await api.stack.client_sends(ChannelId(8, "t"), "b")
    assert await api.post("/conversation/channels", {"uid": "c"}) == []


@pytest.mark.parametrize(
    ("query", "text"), [("", MISSING_ID), ("channel_id=g", TYPE_ZERO), ("channel_id=g&channel_type=x", TYPE_ZERO)]
)
async def test_a_page_of_members_needs_a_channel(api: Api, query: str, text: str) -> None:
    assert await api.refused(f"/channel/subscribers?{query}", method="GET") == text


# -- flags --


def flags(api: Api) -> dict[str, bool]:
    head = api.stack.node.state_of("g").head(channel_part(ChannelId(2, "g")))
    assert head is not None
    return {name: getattr(head, name) for name in ("large", "ban", "disband", "send_ban", "allow_stranger")}


@pytest.mark.parametrize("path", ["/channel", "/channel/info"])
async def test_only_1_switches_a_flag_on_and_missing_flags_are_off(api: Api, path: str) -> None:
    on = dict.fromkeys(("large", "ban", "disband", "send_ban", "allow_stranger"), 1)
    await change(api, path, uids(0, 35), **on)
    assert flags(api) == dict.fromkeys(on, True)
    await change(api, path, None, ban=2, large=-1)
    assert flags(api) == dict.fromkeys(on, False)


async def test_delete_only_disbands_and_adding_members_does_not_revive(api: Api) -> None:
    await change(api, CREATE, MANY)
    await change(api, "/channel/delete", None)
    await change(api, ADD, ["c"])
    assert flags(api)["disband"]
    assert await members(api) == ["a", "b", "c"]
    await change(api, CREATE, None)
    assert not flags(api)["disband"]


async def test_a_send_ban_applies_to_every_slot_when_the_call_returns(api: Api) -> None:
    assert await api.post("/channel/info", {"channel_id": "eve", "channel_type": 1, "send_ban": 1}) == OK
    assert {(await api.stack.client_sends(ChannelId(6, f"news{n}"), "eve")).reason for n in range(40)} == {25}


# -- denylist and allowlist --


@pytest.mark.slow
@pytest.mark.parametrize(("name", "shown"), [("blacklist", "denylist"), ("whitelist", "allowlist")])
async def test_lists_can_be_extended_replaced_reduced_and_cleared(api: Api, name: str, shown: str) -> None:
    for call, given, left in [
        ("add", ["b", "a", "", "b"], ["a", "b"]),
        ("remove", ["a", "x"], ["b"]),
        ("set", uids(0, 35), uids(0, 35)),
        ("remove_all", None, []),
        ("add", uids(0, 2_345), uids(0, 2_345)),
        ("set", [], []),
        ("add", ["a"], ["a"]),
        ("set", None, []),
    ]:
        body = {"channel_id": "g", "channel_type": 2, "uids": given}
        assert await api.post(f"/channel/{name}_{call}", body) == OK
        assert await api.get(f"/cluster/channels/g/2/{shown}") == sorted(left), call


async def test_a_users_denylist_applies_when_the_call_returns(api: Api) -> None:
    await api.post("/channel/blacklist_add", {"channel_id": "bob", "channel_type": 1, "uids": ["eve"]})
    chat = ChannelId(1, person_id("bob", "eve"))
    assert (await api.stack.client_sends(chat, "eve")).reason == 4


async def test_the_allowlist_contains_the_time_of_each_entry(api: Api) -> None:
    for uid in MANY:
        await api.post("/channel/whitelist_add", {"channel_id": "g", "channel_type": 2, "uids": [uid]})
        api.stack.clock.ms += 60_000
    times = [format_time(START_MS), format_time(START_MS + 60_000)]
    assert await api.get("/channel/whitelist?channel_id=g&channel_type=2") == [
        {"id": fnv1a_64(uid.encode()), "uid": uid, "created_at": time, "updated_at": time}
        for uid, time in zip(MANY, times, strict=True)
    ]


@pytest.mark.parametrize("query", ["", "channel_id=g", "channel_id=g&channel_type=x", "channel_id=g&channel_type=999"])
async def test_reading_the_allowlist_needs_a_valid_channel(api: Api, query: str) -> None:
    assert await api.refused(f"/channel/whitelist?{query}", method="GET") == (TYPE_ZERO if query else MISSING_ID)
