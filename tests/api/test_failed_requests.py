"""The memory of a failed request is freed without a garbage collection, also if a future holds its error."""

import asyncio

import pytest

from tests.api.calls import GROUP, Api, create_group
from tests.support.cycles import freeing_frames
from wukong.errors import Unavailable

BODIES = {
    "/channel/messagesync": {"login_uid": "a", **GROUP},
    "/user/call": {"uid": "a", "call": "history", "grants": ["read"], "body": GROUP},
}


@pytest.mark.parametrize("path", BODIES)
async def test_a_request_whose_read_from_disk_fails_is_freed(api: Api, path: str, monkeypatch) -> None:
    async def fail(_: object) -> None:
        read = asyncio.get_running_loop().create_future()
        read.set_exception(Unavailable("the disk is too slow"))
        await read

    await create_group(api, "a")
    monkeypatch.setattr(api.stack.node.prefetch, "read", fail)
    monkeypatch.setattr(api.stack.node.prefetch, "uses_disk", lambda: True)
    async with freeing_frames("wukong.api"):
        assert (await api.call("POST", path, BODIES[path])).status == 503
