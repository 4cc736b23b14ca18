"""A slip in a membership request is refused, or gets a hint if a working back end may send the request."""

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
    for name in ("blacklist", "whitelist"):
        await api.post(f"/channel/{name}_set", TEAM | {"uids": ["dan"]})
    await api.post("/channel", {"channel_id": "room", "channel_type": 9, "subscribers": ["ann"]})


async def hint_of(api: Api, path: str, **fields: Any) -> str:
    answer = await api.call("POST", path, ({"channel_id": "call"} if path == TEMPORARY else TEAM) | fields)
    assert (answer.status, answer.body) == (200, OK)
    return answer.headers.get("x-wukong-hint", "")


async def refusal_of(api: Api, path: str, **fields: Any) -> str:
    """The text and the hint of a refusal, which must not have changed the group's lists."""
    before = await read_channels(api)
    answer = await api.call("POST", path, ({"channel_id": "call"} if path == TEMPORARY else TEAM) | fields)
    assert answer.status == 400, fields
    assert await read_channels(api) == before
    return f"{answer.body['msg']} {answer.body.get('hint')}"


async def read_channels(api: Api) -> list[Any]:
    lists = ("subscribers", "blacklist", "whitelist")
    return [await api.get(f"/channel/{name}?channel_id=team&channel_type=2") for name in lists]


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
        assert "`channel_type` is missing" in await refusal_of(api, path, channel_type=None, ban=1), path


@pytest.mark.parametrize(("path", "name"), LIST_NAMES.items())
async def test_unusable_uids_get_a_hint_anywhere_in_a_list(api: Api, path: str, name: str) -> None:
    expected = {None: "was skipped", "": "was skipped", " ": "was skipped", "cy ": "ends with a space", "张 三": ""}
    # Removing such a uid corrects the mistake.
    expected |= dict.fromkeys(["cy@example.com", "cy#1", "r&d"], "" if path.endswith("remove") else "can't log in")
    for uid, words in expected.items():
        hint = await hint_of(api, path, **{name: ["ann"] * 1_001 + [uid]})
        assert words in hint if words else hint == "", uid


async def test_a_list_in_which_nobody_can_log_in_is_refused(api: Api) -> None:
    for path, name in LIST_NAMES.items():
        replaces = {"reset": 1} if name == "subscribers" else {}
        assert await refusal_of(api, path, **replaces, **{name: [None, " "]})
        if not path.endswith("remove"):
            assert "can log in" in await refusal_of(api, path, **{name: ["cy@example.com", ""]})
    # Go splits an empty text into one empty string.
    assert "was skipped" in await hint_of(api, "/channel", subscribers=[""])


@pytest.mark.parametrize("path", ["/channel", "/channel/blacklist_set", "/channel/whitelist_set"])
async def test_a_misnamed_list_is_refused_and_an_empty_one_is_not(api: Api, path: str) -> None:
    name = LIST_NAMES[path]
    for fields in (
        {"members": ["a"]},
        {"members": ["a"], name: []},
        {"people": ["a"]},
        {"userIds": [7], name: None},
        {"uid": "a"},
        {"所有\n": ["a" * 50] * 3_000},
    ):
        assert f"put them in `{name}`" in await refusal_of(api, path, reset=1, **fields)
    for fields in ({}, {name: None}, {name: [], "tags": ["a"]}, {name.upper(): ["a"]}, {"name": "a", "members": 3}):
        assert await hint_of(api, path, reset=1, **fields) == ""


async def test_a_misnamed_list_is_found_in_a_body_that_only_the_lenient_decoder_accepts(api: Api) -> None:
    text = json.dumps(TEAM | {"members": ["\ud800"]})
    for raw in (text.encode("utf-16"), text.encode("utf-8-sig"), text.encode() + b"}"):
        assert "unknown field" in (await api.call("POST", "/channel", raw=raw)).body["msg"]


async def test_an_ignored_field_or_a_wrong_channel_is_refused(api: Api) -> None:
    for path, fields, words in [
        (ADD, {"reset": 2}, "`reset` must be"),
        ("/channel/whitelist_add", {"reset": 1}, "no `reset`"),
        ("/channel", {"temp_subscriber": 1}, "no `temp_subscriber`"),
        (TEMPORARY, {"channel_type": 2}, "only changes temporary channels"),
        (REMOVE, {"channel_type": None, "channelType": 9}, "underscore"),
        (REMOVE, {"channel_id": "room", "channel_type": None}, "of type 9"),
        ("/channel/info", {}, "only sets flags"),
        ("/channel/delete", {}, "disbands the whole channel"),
        *((path, {}, "removes everyone") for path in CLEARINGS),
        *((path, {"channel_id": "room", "uids": None}, "of type 9") for path in CLEARINGS),
        *((path, {"channel_id": "room"}, "of type 9") for path in LISTS if path.endswith("remove")),
        ("/channel/blacklist_add", {"channel_id": "ann@ben"}, "one-to-one chat"),
    ]:
        assert words in await refusal_of(api, path, **{LIST_NAMES.get(path, "uids"): ["ann"]} | fields), path


@pytest.mark.parametrize(
    ("path", "fields", "words"),
    [
        ("/channel/blacklist_add", {"reset": 1}, "`reset` was ignored"),
        ("/channel/info", {"ban": 1}, "users were ignored"),
        ("/channel", {"subscribers": None, "tags": ["a"]}, "No member was added"),
        (REMOVE, {"channel_id": "taem"}, "nobody was removed"),
        (ADD, {"channel_id": "room", "channel_type": None}, "of type 9"),
        *((path, {"channel_id": "room"}, "of type 9") for path in LISTS if not path.endswith("remove")),
    ],
)
async def test_a_doubtful_request_that_a_back_end_may_send_gets_a_hint(
    api: Api, path: str, fields: dict[str, Any], words: str
) -> None:
    assert words in await hint_of(api, path, **{LIST_NAMES.get(path, "uids"): ["ann"]} | fields)


async def test_a_cursor_that_is_not_url_encoded_leads_through_all_members(api: Api) -> None:
    uids = sorted(["+8613", "+8614", "a b", "a+b", "100%", "~YQ", "~", "a", "张三"])
    await api.post("/channel", TEAM | {"reset": 1, "subscribers": uids})
    found, cursor = [], ""
    for _ in uids:
        page = await api.get(f"/channel/subscribers?channel_id=team&channel_type=2&limit=1&cursor={cursor}")
        found, cursor = found + page["subscribers"], page["next"]
    assert found == uids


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
