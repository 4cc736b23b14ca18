"""The life of a file on a real server, from its upload until its bytes leave the store."""

import asyncio
import os

import pytest

from tests.support.files import download, file_settings, send_file, upload
from tests.support.http import open_api
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("workers", [pytest.param(0, marks=pytest.mark.smoke), 1])
async def test_a_file_is_served_until_its_message_is_recalled_and_then_leaves_the_store(own_server, workers):
    server = own_server(wukong={"slotCount": 4, "workers": workers, "files": file_settings(keepDeleted="1s")})
    await asyncio.to_thread(server.start)
    data = os.urandom(3_000_000)
    async with open_api(server.http_url) as api:
        await api.create("g", ["a", "b"])
        unsent = await upload(api, "a", "g", b"not sent")
        url, sent = await send_file(api, "a", "g", data, "午餐.png")
        assert await download(unsent) == 404
        assert await download(url) == data
        message = {"channel_id": "g", "channel_type": 2, "message_id": str(sent["message_id"])}
        await api.post("/user/call", {"uid": "a", "call": "recall", "body": message})
        assert await download(url) == 404
        await until(lambda: len(list((server.directory / "files").rglob("wkfile*"))) == 1)
        assert await api.post("/file/check", {}) | {"checked": 0} == {
            "checked": 0,
            "missing": [],
            "extra": [],
            "cursor": "",
        }
