"""The responses of a node that does not serve yet."""

from unittest.mock import Mock

import msgspec
import pytest
from aiohttp.test_utils import TestClient, TestServer

from tests.api.fake_cluster import STATUS
from wukong.api.options import ApiOptions
from wukong.api.startup_app import build_startup_app


@pytest.mark.parametrize(
    ("is_outside", "heading", "message"),
    [
        (False, "Node 7 does not serve yet", "this node does not serve yet: the reason"),
        (True, "Node 7 is not a member of the cluster", "the reason"),
    ],
)
async def test_only_a_node_that_will_serve_asks_to_wait(is_outside: bool, heading: str, message: str) -> None:
    async def status() -> bytes:
        return msgspec.json.encode(STATUS)

    app = build_startup_app(
        ApiOptions(),
        Mock(refusal=lambda request: None),
        node=7,
        wait_reason=lambda: "the reason",
        status=status,
        metrics=[],
        is_outside=lambda: is_outside,
    )
    async with TestClient(TestServer(app)) as client:
        assert f"<h1>{heading}</h1>" in await (await client.get("/web/")).text()
        refused = await client.get("/route")
        assert (refused.status, (await refused.json())["msg"]) == (503, message)
