"""Error responses contain all that a developer needs to correct the request."""

import json
import logging
import re
from typing import Annotated, Any
from urllib.parse import urlencode

import msgspec
import pytest

from tests.api.calls import Api, all_operations
from tests.api.fake_cluster import FakeAdmin
from wukong.api.access.auth import OperatorTokens
from wukong.api.docs.openapi import build_document
from wukong.api.http.fields import Required
from wukong.api.http.hints import missing_fields, required_fields
from wukong.api.http.route import Operation
from wukong.api.options import ApiOptions
from wukong.api.request_handler import LOGGED_HINTS_LIMIT_COUNT

pytestmark = pytest.mark.slow


HELLO = "eyJ0eXBlIjoxLCJjb250ZW50IjoiaGVsbG8ifQ=="
GROUP = {"channel_id": "lunch", "channel_type": 2}
SEND = {**GROUP, "from_uid": "alice", "payload": HELLO}
ALL_OPERATIONS = all_operations()


def without(body: dict[str, Any], name: str) -> dict[str, Any]:
    return {key: value for key, value in body.items() if key != name}


# -- the document --


def test_every_field_has_a_description_that_adds_to_its_name() -> None:
    found = build_document(ALL_OPERATIONS)
    fields = {
        f"{kind}.{name}": field.get("description", "")
        for kind, schema in found["components"]["schemas"].items()
        for name, field in schema.get("properties", {}).items()
    }
    for path, methods in found["paths"].items():
        for operation in methods.values():
            for each in operation.get("parameters", ()):
                fields[f"{path} {each['name']}"] = each.get("description", "")
    assert len(fields) > 700

    def words(text: str) -> set[str]:
        return set(re.findall(r"[a-z]+|\d+", text.lower())) - {"the", "a", "an", "of", "is", "its"}

    empty = [field for field, text in fields.items() if not words(text) - words(field.replace("_", " "))]
    assert empty == []


# -- required fields --

REQUIRED_FIELDS = [
    (operation, name)
    for operation in ALL_OPERATIONS
    if isinstance(operation.example, dict)
    for name in required_fields(operation.body or operation.query or object)
    if name in operation.example
    # This field has a default, and is only marked as required so that generated clients keep their types.
    if (operation.path, name) != ("/channel/subscriber_remove", "channel_type")
]
# WuKongIM's back ends send such requests.
ACCEPTED_WITHOUT = {("/channel/messagesync", "limit"), ("/conversation/sync", "msg_count")} | {
    (f"/user/systemuids_{verb}", "uids") for verb in ("add", "remove", "add_to_cache", "remove_from_cache")
}


@pytest.mark.parametrize(("operation", "name"), REQUIRED_FIELDS, ids=lambda each: getattr(each, "path", each))
async def test_a_missing_required_field_is_reported(operation: Operation, name: str) -> None:
    """Where back ends rely on status 200, the hint is in a header."""
    fields = without(operation.example, name)
    async with Api(cluster=FakeAdmin()) as api:
        if operation.method == "GET":
            answer = await api.call("GET", f"{operation.path}?{urlencode(fields)}")
        else:
            answer = await api.call(operation.method, operation.path, fields)
    if (operation.path, name) in ACCEPTED_WITHOUT:
        assert answer.status == 200, answer
        assert name in answer.headers["x-wukong-hint"], answer
    else:
        assert answer.status == 400, answer
        assert name in f"{answer.body.get('hint')} {answer.body['msg']}", answer


def test_most_routes_have_required_fields() -> None:
    assert len(REQUIRED_FIELDS) > 80


# -- typical mistakes --


MISTAKES: dict[str, tuple[str, Any, list[str]]] = {
    "no type of channel": ("/message/send", without(SEND, "channel_type"), ["`channel_type`", "2 group"]),
    "no channel": ("/message/send", without(SEND, "channel_id"), ["`channel_id`", '"lunch"']),
    "no payload": ("/message/send", without(SEND, "payload"), ["`payload`", "base64"]),
    "a text for a number": ("/message/send", {**SEND, "channel_type": "2"}, ["`channel_type`", "quotation marks"]),
    "a number for a text": ("/message/send", {**SEND, "from_uid": 17}, ["`from_uid`", "quotation marks"]),
    "an object as payload": ("/message/send", {**SEND, "payload": {"type": 1}}, ["`payload`", "base64", HELLO]),
    "a payload that is plain text": ("/message/send", {**SEND, "payload": "hello!"}, ["`payload`", "base64", HELLO]),
    "one name where a list belongs": (
        "/channel/subscriber_add",
        {**GROUP, "subscribers": "carol"},
        ["`subscribers`", '["carol"]'],
    ),
    "a form instead of JSON": ("/message/send", b"channel_id=lunch&channel_type=2", ["not JSON", '{"channel_id"']),
    "no body": ("/channel", b"", ["no body", '{"channel_id"']),
    "a group that does not exist": (
        "/message/send",
        {**SEND, "channel_id": "none"},
        ["none", "/channel/subscriber_add"],
    ),
    "persons without a channel": (
        "/message/send",
        {"subscribers": ["bob"], "from_uid": "alice", "payload": HELLO},
        ["sync_once", "/message/sendbatch"],
    ),
    "an @ in a name": ("/user/token", {"uid": "bob@home", "token": "t"}, ["@, #, & or control"]),
}


@pytest.mark.parametrize(("path", "body", "expected"), MISTAKES.values(), ids=MISTAKES)
async def test_error_responses_explain_how_to_correct_the_request(
    api: Api, path: str, body: Any, expected: list[str]
) -> None:
    await api.post("/channel", {**GROUP, "subscribers": ["alice", "bob"]})
    answer = await api.call("POST", path, raw=body if isinstance(body, bytes) else json.dumps(body).encode())
    assert [word for word in expected if word not in answer.body["hint"]] == [], answer.body


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({}, "header `token`"),
        ({"Authorization": "Bearer new"}, "does not read the token from the header Authorization"),
        ({"token": "old"}, "replaced"),
    ],
    ids=["no token", "the wrong header", "an old token"],
)
async def test_a_missing_token_is_explained(headers: dict[str, str], expected: str) -> None:
    async with Api(options=ApiOptions(operators=OperatorTokens("new"))) as api:
        answer = await api.call("POST", "/message/send", SEND, headers=headers)
    assert answer.status == 401
    assert expected in answer.body["hint"]
    assert "managerToken" in answer.body["hint"]
    assert "new" not in json.dumps(answer.body).replace("Bearer new", "")


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [("GET", "/message/send", "use POST, not GET"), ("POST", "/message/sned", "no such endpoint on this port")],
)
async def test_an_unknown_route_is_explained_in_a_header(api: Api, method: str, path: str, expected: str) -> None:
    answer = await api.call(method, path)
    assert (answer.status, answer.body) == (404, "404 page not found")
    assert expected in answer.headers["x-wukong-hint"]


async def test_hints_in_headers_are_logged_once(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "wukong.api.request_handler")
    for _ in range(2):
        assert await api.post("/conversation/sync", {"uid": "bob"}) == []
        await api.call("GET", "/message/send")
    first, second = caplog.messages
    assert "POST /conversation/sync: `msg_count` is missing" in first
    assert "GET /message/send: use POST" in second

    for number in range(2 * LOGGED_HINTS_LIMIT_COUNT):
        await api.call("GET", f"/{number}\n{'x' * 1000}".replace("\n", "%0A"))
    assert len(caplog.messages) == LOGGED_HINTS_LIMIT_COUNT
    assert max(map(len, caplog.messages)) < 500
    assert "\n" not in "".join(caplog.messages)


# -- messages --


@pytest.mark.parametrize("payload", ["test", "aGVsbG8="])
async def test_payloads_that_apps_do_not_show_get_a_hint(api: Api, payload: str) -> None:
    """Plain text may look like base64."""
    await api.post("/channel", {**GROUP, "subscribers": ["alice", "bob"]})
    sent = await api.post("/message/send", {**SEND, "payload": payload})
    assert '{"type": 1, "content": "hello"}' in sent["hint"]


async def test_a_sent_message_returns_seq_id_and_number_of_recipients(api: Api) -> None:
    await api.post("/channel", {**GROUP, "subscribers": ["alice", "bob", "carol"]})
    for _ in range(2):  # the second time it is repeated
        sent = await api.post("/message/send", {**SEND, "client_msg_no": "n"})
        data = sent["data"]
        assert (data["message_idstr"], data["message_seq"], data["recipients"]) == (str(data["message_id"]), 1, 2)
        assert "hint" not in sent
    person = await api.post("/message/send", {**SEND, "channel_id": "bob", "channel_type": 1})
    assert person["data"]["recipients"] == 1
    notice = await api.post("/message/send", {**without(SEND, "from_uid"), "channel_id": "bob", "channel_type": 1})
    assert notice["data"]["recipients"] == 1


async def test_sending_to_a_group_without_members_is_logged_once(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING, "wukong.api.messages.messages"):
        for _ in range(3):
            sent = await api.post("/message/send", {**SEND, "channel_id": "no\u2028body"})
            assert (sent["status"], sent["data"]["recipients"]) == (200, 0)
    assert len(caplog.messages) == 1
    assert "\u2028" not in caplog.messages[0]


WITH_CONTROL_CHARACTERS = {
    "/channel": {**GROUP, "subscribers": ["alice", "bob\n"]},
    "/channel/info": {**GROUP, "channel_id": "lunch\r"},
    "/channel/subscriber_add": {**GROUP, "subscribers": ["bob\t"]},
    "/tmpchannel/subscriber_set": {"channel_id": "call", "uids": ["bob\x00"]},
    "/channel/whitelist_set": {**GROUP, "uids": ["bob\n"]},
    "/user/token": {"uid": "bob\n", "token": "t"},
    "/user/systemuids_add": {"uids": ["bob\x7f"]},
    "/bot": {"uid": "bob\n", "url": "http://127.0.0.1:9/"},
    "/message/send": {**SEND, "channel_id": "bob\ufffd", "channel_type": 1},
    "/message/send?": {**SEND, "from_uid": "alice\n"},
}


@pytest.mark.parametrize("path", WITH_CONTROL_CHARACTERS)
async def test_ids_with_control_characters_get_no_access(api: Api, path: str) -> None:
    answer = await api.call("POST", path, WITH_CONTROL_CHARACTERS[path])
    assert answer.status == 400
    assert "control character" in str(answer.body)


async def test_such_ids_stored_by_an_earlier_version_can_be_removed(api: Api) -> None:
    await api.post("/channel/subscriber_remove", {**GROUP, "subscribers": ["bob\n"]})
    await api.post("/channel/blacklist_remove", {**GROUP, "uids": ["bob\n"]})
    await api.post("/channel/delete", {**GROUP, "channel_id": "lunch\n"})
    await api.post("/user/device_quit", {"uid": "bob\n", "device_flag": 1})


async def test_a_blank_around_an_id_is_pointed_out(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "wukong.api.request_handler")
    answer = await api.call("POST", "/channel/subscriber_add", {**GROUP, "subscribers": ["alice", "bob "]})
    assert (answer.status, answer.body) == (200, {"status": 200})
    assert "`subscribers` starts or ends with a space" in answer.headers["x-wukong-hint"]
    assert "bob" not in caplog.text
    sent = await api.post("/message/send", {**SEND, "channel_id": "\u3000bob", "channel_type": 1})
    assert "`channel_id` starts or ends with a space" in sent["hint"]
    assert "hint" not in await api.post("/message/send", {**SEND, "channel_id": "Bob Ross", "channel_type": 1})


# -- the page --


async def test_the_api_document_needs_a_token_from_other_machines() -> None:
    async with Api(options=ApiOptions(operators=OperatorTokens("s3cret"))) as api:
        assert (await api.call("GET", "/docs")).status == 200
        assert (await api.call("GET", "/docs/openapi.json")).status == 200
        for elsewhere in ({"X-Forwarded-For": "10.0.0.1"}, {"Host": "im.example.com"}):
            assert (await api.call("GET", "/docs")).status == 200
            assert (await api.call("GET", "/docs/openapi.json", headers=elsewhere)).status == 401
            headers = {**elsewhere, "token": "s3cret"}
            assert (await api.call("GET", "/docs/openapi.json", headers=headers)).status == 200
        assert (await api.call("GET", "/health")).status == 401


async def test_a_hint_tells_a_wrong_item_from_a_wrong_list(api: Api) -> None:
    for path, body, start in (
        ("/channel", {"subscribers": [42]}, "`subscribers` contains number 42; each value in it has to be a string"),
        ("/channel", {"subscribers": 42}, "`subscribers` is number 42; it has to be a list of strings"),
        ("/messages", {"message_seqs": ["1"]}, "`message_seqs` contains a string; each value in it has to be a whole"),
        ("/route/batch", [42], "The body contains number 42; each value in it has to be a string"),
        ("/conversation/syncMessages", {"channels": [{"channel_id": 1}]}, "`channels.channel_id` is number 1; it"),
    ):
        assert (await api.call("POST", path, body)).body["hint"].startswith(start)


async def test_a_request_that_equals_its_example_gets_no_hint_about_an_empty_list(api: Api) -> None:
    answer = await api.call("POST", "/import/tokens", {"tokens": []})
    assert answer.status == 200
    assert "x-wukong-hint" not in answer.headers


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/channel/slow_mode", {**GROUP, "seconds": 0}),
        ("/channel/send_ban", {**GROUP, "send_ban": 0}),
        ("/user/send_ban", {"uid": "alice", "send_ban": 0}),
    ],
)
async def test_a_zero_that_turns_something_off_is_not_reported_as_missing(
    api: Api, path: str, body: dict[str, Any]
) -> None:
    assert (await api.call("POST", "/channel", GROUP)).status == 200
    answer = await api.call("POST", path, body)
    assert (answer.status, answer.headers.get("x-wukong-hint")) == (200, None)


def test_fields_with_the_same_description_keep_their_own_alternatives() -> None:
    class ById(msgspec.Struct):
        id: Annotated[str, Required("The same text")] = ""
        seq: int = 0

    class ByIdOrSeq(msgspec.Struct):
        id: Annotated[str, Required("The same text", alternative="seq")] = ""
        seq: int = 0

    assert list(missing_fields(ById(seq=1))) == ["id"]
    assert missing_fields(ByIdOrSeq(seq=1)) == {}
