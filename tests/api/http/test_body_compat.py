"""Every route decodes its body as leniently as Go does, and its errors have the documented format."""

import json
import re
import typing
from typing import Any

import pytest

from tests.api.calls import Api, all_operations
from tests.support.http import ApiResponse
from wukong.api.http.route import EXAMPLE_GROUP, Operation

pytestmark = pytest.mark.slow


# Logins have their own rules, /cluster is not served by every node, and the others need a tag or a plugin.
ELSEWHERE = ("/cluster", "/manager", "/tag", "/plugins", "/pluginconfig", "/plugin/uninstall")
WITH_BODY = [each for each in all_operations() if each.body and not each.strict and not each.path.startswith(ELSEWHERE)]


def without_numbers(answer: ApiResponse) -> Any:
    """The answer without ids and counters, which differ between equal requests."""
    body = answer.body
    if isinstance(body, dict) and "data" in body:
        return answer.status, body["data"].keys()
    return answer.status, body


@pytest.mark.parametrize("operation", WITH_BODY, ids=lambda operation: operation.path)
async def test_every_route_decodes_bodies_like_go(api: Api, operation: Operation) -> None:
    """One body with all deviations from a strict one; test_body.py tests each of them."""
    if operation.path == "/conversations/set":
        await api.post("/channel", {**EXAMPLE_GROUP, "subscribers": [operation.example["uid"]]})
    body = await api.with_stored_message(operation.example)
    plain = without_numbers(await api.call(operation.method, operation.path, body))
    assert plain[0] == 200
    if isinstance(body, dict):
        absent = dict.fromkeys(set(typing.get_type_hints(operation.body)) - set(body))
        body = {**{name.upper(): value for name, value in body.items()}, **absent, "nothing": {"a": None}}
    raw = b" \r\n" + json.dumps(body).encode() + b" trailing"
    answer = await api.call(operation.method, operation.path, raw=raw, headers={"Content-Type": "nonsense"})
    assert without_numbers(answer) == plain


BAD_FORMAT = "数据格式有误！"
EXPLAINED = [
    *(f"/channel{name}" for name in ("", "/delete", "/subscriber_add", "/subscriber_remove", "/subscriber_remove_all")),
    "/tmpchannel/subscriber_set",
]
UNEXPLAINED = [
    "/channel/info",
    "/channel/messagesyncbatch",
    "/messages",
    "/message",
    "/conversation/syncMessages",
    "/route/batch",
]


@pytest.mark.parametrize("operation", WITH_BODY, ids=lambda operation: operation.path)
async def test_an_invalid_body_gets_the_error_text_of_its_route(api: Api, operation: Operation) -> None:
    why = f"{BAD_FORMAT}: unexpected EOF" if operation.path in EXPLAINED else "unexpected EOF"
    text = await api.refused(operation.path, raw=b"{")
    assert text == (BAD_FORMAT if operation.path in UNEXPLAINED else why), (
        "add a route with `malformed` to one of the lists above"
    )
    for raw in (b"", b"nonsense", b"1", b"\xff", b"[1]"):
        await api.refused(operation.path, raw=raw)


WITH_TEXT = [each for each in all_operations() if each.body and each.example and not each.path.startswith("/cluster")]


@pytest.mark.parametrize("operation", WITH_TEXT, ids=lambda operation: operation.path)
async def test_names_in_gbk_are_refused_because_two_of_them_could_become_equal(api: Api, operation: Operation) -> None:
    text = re.sub('(: |\\[)"[^"]*"', r'\1"张三"', json.dumps(operation.example))
    answer = await api.call(operation.method, operation.path, raw=text.encode("gbk"))
    if "张三" in text:
        assert answer.status == 400
        assert f"yte 0xD5 at position {text.index('张三')} is not UTF-8: the text is probably in GBK" in str(
            answer.body
        )


@pytest.mark.parametrize("path", ["/user/search?text=", "/message/search?uid=", "/plugins/"])
async def test_addresses_in_gbk_are_refused(api: Api, path: str) -> None:
    assert "probably in GBK" in await api.refused(f"{path}%D5%C5%C8%FD", method="GET")


async def test_invalid_numbers_in_queries_count_as_zero(api: Api) -> None:
    await api.post("/channel", {"channel_id": "g", "channel_type": 2})
    assert (
        await api.refused("/channel/max_message_seq?channel_id=g&channel_type=x", method="GET") == "频道类型不能为0！"
    )
    assert (
        await api.refused("/message/byclientmsgno?channel_id=g&channel_type=1.0", method="GET") == "channel_type不能为0"
    )
