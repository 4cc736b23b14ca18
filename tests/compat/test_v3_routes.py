"""No route or request field of WuKongIM v3.4.6 is ignored silently."""

from collections.abc import AsyncIterator, Iterator
from typing import Any, get_args

import msgspec
import pytest

from tests.api.calls import Api
from tests.compat.routes import V3_REPLACED, V3_REQUESTS, V3_UNDECLARED
from tests.support.stack import Stack
from wukong.api.docs.openapi import operations
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings

pytestmark = pytest.mark.slow


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=3))) as api:
        yield api


def field_paths(kind: Any, prefix: str = "") -> Iterator[str]:
    """Yield the fields of all structs in a type, with dots between the levels."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        for field in msgspec.structs.fields(kind):
            yield prefix + field.encode_name
            yield from field_paths(field.type, f"{prefix}{field.encode_name}.")
    for argument in get_args(kind):
        yield from field_paths(argument, prefix)


async def test_every_field_is_declared_refused_or_listed(api: Api) -> None:
    served = {f"{each.method} {each.path}": each for each in operations(api.app)}
    ignored = []
    for route, names in V3_REQUESTS.items():
        method, path = route.split()
        if (operation := served.get(route)) is None:
            answer = await api.call(method, path, {} if method == "POST" else None)
            assert answer.status == 400 and "Instead" in answer.body["hint"], route
            continue
        declared = {*field_paths(operation.body), *field_paths(operation.query)}
        listed = V3_UNDECLARED.get(route, [])
        assert not declared.intersection(listed), f"{route} declares fields that are listed"
        # A field inside another one is refused together with it.
        for name in {each.partition(".")[0] for each in set(names) - declared - set(listed)}:
            answer = await api.call(method, path, {**operation.example, name: "1"})
            if answer.status != 400 or name in declared or f"`{name}`" not in answer.text:
                ignored.append(f"{route} {name}")
    assert ignored == []


async def test_every_route_for_operators_names_its_replacement(api: Api) -> None:
    for method, path in map(str.split, V3_REPLACED):
        answer = await api.call(method, path)
        assert answer.status == 404 and "use `wukong " in answer.body["msg"], path
