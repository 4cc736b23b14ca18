"""A slip in a membership request gets a hint, and keeps its status and body."""

import json
from typing import Any

import pytest

from tests.api.calls import OK, Api

TEAM = {"channel_id": "team", "channel_type": 2}
TEMPORARY = "/tmpchannel/subscriber_set"
ADD, REMOVE = "/channel/subscriber_add", "/channel/subscriber_remove"
LISTS = [f"/channel/{name}_{verb}" for name in ("blacklist", "whitelist") for verb in ("add", "set", "remove")]
CLEARINGS = [f"/channel/{name}_remove_all" for name in ("subscriber", "blacklist", "whitelist")]
LIST_NAMES = dict.fromkeys(["/channel", ADD, REMOVE], "subscribers") | dict.fromkeys([TEMPORARY, *LISTS], "uids")


@pytest.fixture(autouse=True)
async def create_channels(api: Api) -> None:
    await api.post("/channel", TEAM | {"subscribers": ["ann", "ben"]})
    await api.post("/channel", {"channel_id": "room", "channel_type": 9, "subscribers": ["ann"]})


async def hint_of(api: Api, path: str, **fields: Any) -> str:
    answer = await api.call("POST", path, ({"channel_id": "call"} if path == TEMPORARY else TEAM) | fields)
    assert (answer.status, answer.body) == (200, OK)
    return answer.headers.get("x-wukong-hint", "")


async def list_members(api: Api) -> list[str]:
    return list((await api.get("/channel/subscribers?channel_id=team&channel_type=2"))["subscribers"])


@pytest.mark.parametrize("channel_type", [{}, {"channel_type": 0}, {"channel_type": None}])
async def test_the_same_body_without_a_type_adds_and_removes_a_member(api: Api, channel_type: dict[str, Any]) -> None:
    for path, members in ((ADD, ["ann", "ben", "cy"]), (REMOVE, ["ann", "ben"])):
        answer = await api.call("POST", path, {"channel_id": "team", "subscribers": ["cy"]} | channel_type)
        assert "x-wukong-hint" not in answer.headers
        assert await list_members(api) == members


async def test_no_other_endpoint_defaults_to_a_group(api: Api) -> None:
    for path in ["/channel", "/channel/info", "/channel/delete", *LISTS, *CLEARINGS]:
        answer = await api.call("POST", path, {"channel_id": "team", "uids": ["ann"], "reset": 1, "ban": 1})
        assert "`channel_type` is missing" in (answer.headers.get("x-wukong-hint") or answer.body["hint"]), path
    assert await list_members(api) == ["ann", "ben"]
    for name in ("blacklist", "whitelist"):
        assert await api.get(f"/channel/{name}?channel_id=team&channel_type=2") == []


@pytest.mark.parametrize(("path", "name"), LIST_NAMES.items())
async def test_unusable_uids_get_a_hint_anywhere_in_a_list(api: Api, path: str, name: str) -> None:
    expected = {None: "was skipped", "": "was skipped", " ": "was skipped", "cy ": "ends with a space", "张 三": ""}
    # Removing such a uid corrects the mistake.
    expected |= dict.fromkeys(["cy@example.com", "cy#1", "r&d"], "" if path.endswith("remove") else "can't log in")
    for uid, words in expected.items():
        hint = await hint_of(api, path, **{name: ["ann"] * 1_001 + [uid]})
        assert words in hint if words else hint == "", uid


@pytest.mark.parametrize("path", ["/channel", "/channel/blacklist_set", "/channel/whitelist_set"])
async def test_a_misnamed_list_gets_a_hint_and_an_empty_one_does_not(api: Api, path: str) -> None:
    name = LIST_NAMES[path]
    for fields in ({"members": ["a"]}, {"userIds": [7], name: None}, {"uid": "a"}, {"所有\n": ["a" * 50] * 3_000}):
        assert f"Put the uids in `{name}`" in await hint_of(api, path, **fields)
    for fields in ({}, {name: None}, {name: [], "tags": ["a"]}, {name.upper(): ["a"]}, {"name": "a", "members": 3}):
        assert await hint_of(api, path, reset=1, **fields) == ""


async def test_a_body_that_only_the_lenient_decoder_accepts_keeps_its_status(api: Api) -> None:
    text = json.dumps(TEAM | {"members": ["\ud800"]})
    for raw in (text.encode("utf-16"), text.encode("utf-8-sig"), text.encode() + b"}"):
        answer = await api.call("POST", "/channel", raw=raw)
        assert (answer.body, "Put the uids" in answer.headers["x-wukong-hint"]) == (OK, True)


@pytest.mark.parametrize(
    ("path", "fields", "words"),
    [
        (ADD, {"reset": 2}, "`reset` was ignored"),
        ("/channel/whitelist_add", {"reset": 1}, "`reset` was ignored"),
        ("/channel", {"temp_subscriber": 1}, "`temp_subscriber` was ignored"),
        (TEMPORARY, {"channel_type": 2}, "`channel_type` was ignored"),
        (REMOVE, {"channel_type": None, "channelType": 9}, "`channelType` was ignored"),
        (REMOVE, {"channel_id": "taem"}, "nobody was removed"),
        *((path, {}, "users were ignored") for path in ("/channel/info", "/channel/delete")),
        *((path, {}, "Everyone was removed") for path in CLEARINGS),
        *((path, {"channel_id": "room", "channel_type": None}, "of type 9") for path in (ADD, REMOVE)),
        *((path, {"channel_id": "room"}, "of type 9") for path in LISTS),
    ],
)
async def test_an_ignored_field_or_a_wrong_channel_gets_a_hint(
    api: Api, path: str, fields: dict[str, Any], words: str
) -> None:
    assert words in await hint_of(api, path, **fields, **{LIST_NAMES.get(path, "uids"): ["ann"]})


async def test_unusual_requests_that_work_get_no_hint(api: Api) -> None:
    assert await hint_of(api, "/channel", channel_id="empty") == ""
    assert await hint_of(api, REMOVE, channel_id="empty", subscribers=["ann"], reset=1) == ""
    assert await hint_of(api, ADD, channel_id="new", channel_type=0, subscribers=["ann"]) == ""
    for channel_type in (2, 0):
        assert await hint_of(api, ADD, channel_id="room", channel_type=channel_type, subscribers=["ann"]) == ""
    for path in LISTS:
        assert await hint_of(api, path, channel_id="created-later", uids=["ann"]) == ""
        assert await hint_of(api, path, channel_type=1, uids=["ann"]) == ""
    for path in CLEARINGS:
        assert await hint_of(api, path, uids=[]) == ""
