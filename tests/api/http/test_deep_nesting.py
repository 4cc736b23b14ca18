"""No route fails on deeply nested JSON or MessagePack, whichever field contains it."""

import json
import re
from base64 import b64encode
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from tests.api.calls import Api
from tests.api.fake_cluster import FakeAdmin
from tests.support.stack import NODE_ID, Stack
from wukong.api.access.audit_log import AuditLog
from wukong.api.docs.openapi import operations
from wukong.api.http.route import EXAMPLE_GROUP
from wukong.api.options import ApiOptions

MARK = "NESTED"
ENCODED_FIELDS = ("payload", "cursor", "messages", "events")


def variants(kind: msgspec.inspect.Type, example: Any, name: str = "") -> Iterator[tuple[str, Any]]:
    """The example with MARK in one of its fields at a time, and the name of that field."""
    match kind:
        case msgspec.inspect.Metadata():
            yield from variants(kind.type, example, name)
        case msgspec.inspect.ListType():
            for field, item in variants(kind.item_type, example[0] if example else None, name):
                yield field, [item]
        case msgspec.inspect.StructType():
            for each in kind.fields:
                for field, value in variants(each.type, (example or {}).get(each.name), each.name):
                    yield field, {**(example or {}), each.name: value}
        case _:
            yield name, MARK


def nested_values(field: str, depth: int) -> list[str]:
    """JSON texts: an object, and for some fields in base64 that object, MessagePack, and a cursor with a surplus."""
    text, packed = '{"a":' * depth + "1" + "}" * depth, b"\x91" * depth + b"\x00"
    encoded = (text.encode(), packed, b"\x94\x90\x00\xc4\x00" + packed) if field in ENCODED_FIELDS else ()
    return [text, *(f'"{b64encode(each).decode()}"' for each in encoded)]


# The first depth passes the decoder of bodies, but not recursive Python code.
@pytest.mark.slow
@pytest.mark.parametrize("depth", [700, 5_000])
async def test_no_field_of_any_route_causes_an_internal_error(stack: Stack, depth: int) -> None:
    failed, fields = [], set()
    options = ApiOptions(audit_log=AuditLog(NODE_ID, None, stack.clock))
    async with Api(stack, options, cluster=FakeAdmin()) as api:
        await api.post("/channel", {**EXAMPLE_GROUP, "subscribers": ["alice", "bob"]})
        await api.post("/message/send", {**EXAMPLE_GROUP, "from_uid": "alice", "payload": "e30="})
        for each in (each for each in operations(api.app) if each.body):
            path = re.sub(r"\{\w+\}", "1", each.path)
            for field, body in variants(msgspec.inspect.type_info(each.body), each.example):
                fields.add((path, field))
                for value in nested_values(field, depth):
                    answer = await api.call(
                        each.method, path, raw=json.dumps(body).replace(f'"{MARK}"', value).encode()
                    )
                    if answer.status == 500:
                        failed.append(f"{path} {field}")
    assert {("/restore/undelete", "events"), ("/conversation/list", "cursor")} <= fields
    assert failed == []
