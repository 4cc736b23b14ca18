"""Reading messages, and the errors of requests, with `wukong.apiVersion: 3`."""

from collections.abc import AsyncIterator
from typing import Any, NoReturn

import pytest
from aiohttp import web

from tests.api.calls import GROUP, Api, create_group, history, send, seqs
from tests.support.stack import Stack
from wukong.api.data.slots import Slots
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.errors import RequestRefused, Unavailable

pytestmark = pytest.mark.slow

VERSION_2 = {"X-Wukong-Api-Version": "2"}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """A server with the group of a and b."""
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=3))) as api:
        await create_group(api, "a", "b")
        yield api


async def test_a_number_finds_the_visible_message_of_each_sender(api: Api) -> None:
    await send(api, client_msg_no="n")
    await api.post("/channel/subscriber_add", {**GROUP, "subscribers": ["c"]})
    await send(api, client_msg_no="n", from_uid="b")
    for reader, expected in (("a", [1, 2]), ("c", [2])):
        found = await api.post("/messages", {**GROUP, "login_uid": reader, "client_msg_nos": ["n", "n", "other"]})
        assert seqs(found["messages"]) == expected


async def test_every_pull_mode_but_0_reads_towards_newer_messages(api: Api) -> None:
    for _ in range(3):
        await send(api)
    pages = [await history(api, start_message_seq=2, pull_mode=mode) for mode in range(3)]
    assert [seqs(page["messages"]) for page in pages] == [[1, 2], [2, 3], [2, 3]]


async def test_the_commands_of_a_disbanded_group_are_dropped_and_fill_no_page(api: Api) -> None:
    for name in "ghi":
        await create_group(api, "a", "b", channel_id=name)
        await send(api, channel_id=name, sync_once=1)
    for name in "gi":
        await api.post("/channel/delete", GROUP | {"channel_id": name})
    for limit in (1, 9):
        assert [each["channel_id"] for each in await api.post("/message/sync", {"uid": "b", "limit": limit})] == ["h"]
    assert len((await api.call("POST", "/message/sync", {"uid": "b"}, headers=VERSION_2)).body) == 3


async def test_an_event_without_a_visibility_is_public(api: Api) -> None:
    stream = {**GROUP, "from_uid": "a", "client_msg_no": "s"}
    await send(api, **stream, setting=2)
    await api.post("/message/event", stream | {"event_id": "1", "event_type": "stream.close"})
    events = (await api.post("/message/eventsync", stream))["data"]["events"]
    assert [event["visibility"] for event in events] == ["public"]


async def test_the_entries_of_an_allowlist_have_the_id_0(api: Api) -> None:
    await api.post("/channel/whitelist_add", {**GROUP, "uids": ["a"]})
    assert [(each["id"], each["uid"]) for each in await api.get("/channel/whitelist", **GROUP)] == [(0, "a")]


@pytest.mark.parametrize(
    ("path", "body", "field"),
    [
        ("/message/send", {**GROUP, "payload": {"type": 1}}, "payload"),
        ("/message/event", GROUP, "client_msg_no"),
        ("/user/token", {"token": "t"}, "uid"),
    ],
)
async def test_a_refusal_has_its_hint_in_a_header(api: Api, path: str, body: dict[str, Any], field: str) -> None:
    answer = await api.call("POST", path, body)
    assert answer.status == 400 and f"`{field}`" in answer.headers["x-wk-error-hint"]
    assert "x-wk-error-hint" not in (await api.call("POST", path, body, headers=VERSION_2)).headers


@pytest.mark.parametrize(
    "name", ["x\r\nSet-Cookie: a=b", "名字\x00\x7f", "é" * 20_000], ids=["lines", "others", "long"]
)
async def test_text_from_the_request_stays_in_one_short_line_of_the_header(name: str) -> None:
    async def quote_body(request: web.Request) -> NoReturn:
        raise RequestRefused(await request.json())

    stack = await Stack().start(Settings(format=NEWEST_FORMAT, api_version=3))
    async with Api(stack, more_routes=[web.post("/quote", quote_body)]) as api:
        answer = await api.call("POST", "/quote", name)
    hint = answer.headers["x-wk-error-hint"]
    assert answer.status == 400 and "set-cookie" not in answer.headers
    assert hint.isascii() and hint.isprintable() and len(hint) <= 1_000
    assert name[:3].encode("unicode_escape").decode() in hint


async def test_only_the_send_bans_are_temporarily_unavailable(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def lose_majority(*_: object) -> None:
        raise Unavailable("no majority")

    monkeypatch.setattr(Slots, "_catch_up", lose_majority)
    answers = [
        await api.call("GET", "/user/send_ban?uid=a"),
        await api.call("GET", "/user/send_ban?uid=a", headers=VERSION_2),
        await api.call("POST", "/conversation/list", {"uid": "a"}),
    ]
    assert {answer.status for answer in answers} == {503}
    assert [answer.body["code"] for answer in answers] == ["temporarily_unavailable", "unavailable", "unavailable"]
