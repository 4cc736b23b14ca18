"""Every route refuses ids that are too long, in each of its fields."""

import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import msgspec
import pytest

from tests.api.calls import Api
from tests.api.fake_cluster import FakeAdmin
from tests.support.stack import Stack
from wukong.api.docs.openapi import operations
from wukong.api.http.route import EXAMPLE_GROUP
from wukong.limits import MAX_STRING_BYTES

IDS = re.compile(r"(\w+_)?(uid|uids|channel_id|client_msg_no|client_msg_nos|subscribers|members|denied|allowed)")
LONGEST_STORED_ID_BYTES = 2 * MAX_STRING_BYTES + 1
# Lists that the route ignores or only repeats, and one whose failures it reports one by one.
UNCHECKED_LISTS = re.compile(
    r"/route/batch|/message/cmd/\w+|/user/systemuids_\w+_cache|/channel/\w+_remove_all|/message/sendbatch"
)


def variants(kind: msgspec.inspect.Type, example: Any, text: str, name: str = "uids") -> Iterator[tuple[str, Any]]:
    """The example with `text` in one of its texts at a time, and the name of that field."""
    match kind:
        case msgspec.inspect.StrType():
            yield name, text
        case msgspec.inspect.Metadata():
            yield from variants(kind.type, example, text, name)
        case msgspec.inspect.UnionType():
            yield from variants(kind.types[0], example, text, name)
        case msgspec.inspect.ListType():
            for field, item in variants(kind.item_type, example[0] if example else None, text, name):
                yield field, [item]
        case msgspec.inspect.StructType():
            for each in kind.fields:
                for field, value in variants(each.type, (example or {}).get(each.name), text, each.name):
                    yield field, {**(example or {}), each.name: value}


@pytest.mark.slow
@pytest.mark.parametrize("size", [LONGEST_STORED_ID_BYTES, LONGEST_STORED_ID_BYTES + 1])
async def test_an_id_that_is_too_long_gets_400_at_every_route(stack: Stack, size: int) -> None:
    wrong, checked = [], 0
    api = Api(stack, cluster=FakeAdmin())
    await api.client.server.start_server(max_line_size=2 * size)
    async with api:
        await api.post("/channel", {**EXAMPLE_GROUP, "subscribers": ["alice", "bob"]})
        await api.post("/message/send", {**EXAMPLE_GROUP, "from_uid": "alice", "payload": "e30="})
        for each in operations(api.app):
            path, kind = re.sub(r"\{\w+\}", "1", each.path), each.body or each.query
            for field, value in variants(msgspec.inspect.type_info(kind), each.example, "a" * size) if kind else ():
                if each.body:
                    answer = await api.call(each.method, path, value)
                else:
                    answer = await api.call(each.method, f"{path}?{urlencode(value)}")
                may_fit = field == "channel_id" and size <= LONGEST_STORED_ID_BYTES
                is_unchecked = field in ("uids", "subscribers") and UNCHECKED_LISTS.fullmatch(path)
                is_id = bool(IDS.fullmatch(field)) and not may_fit and not is_unchecked
                checked += is_id
                if answer.status == 500 or (is_id and answer.status != 400):
                    wrong.append(f"{each.method} {each.path} {field}: {answer.status}")
    assert checked > 100
    assert not wrong, "\n".join(wrong)
