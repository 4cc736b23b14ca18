"""The problems that a node reports when its store of files fails."""

import asyncio

import pytest

from tests.support.files import file_settings, send_file
from tests.support.http import Api, open_api
from tests.support.server import changed

pytestmark = pytest.mark.slow


async def until_problems(api: Api, *names: str) -> list[str]:
    """Wait until the status has exactly these problems, and return their texts."""
    async with asyncio.timeout(60):
        while True:
            problems = (await api.get("/cluster/status"))["troubles"]
            problems = [each for each in problems if each["name"].startswith("file_")]
            if tuple(each["name"] for each in problems) == names:
                return [each["text"] for each in problems]
            await asyncio.sleep(0.1)


async def test_the_status_reports_a_lost_mount_and_overdue_deletions_until_it_is_back(own_server):
    server = own_server(wukong={"slotCount": 2, "files": file_settings(keepDeleted="1s")})
    server.before = changed("wukong.api.monitoring.health_rules.FILE_DELETION_WARNING_S", 1)
    server.before += changed("wukong.api.files.ownership.CHECK_INTERVAL_S", 0.2)
    await asyncio.to_thread(server.start)
    store = server.directory / "files"
    async with open_api(server.http_url) as api:
        await api.create("g", ["a"])
        _, sent = await send_file(api, "a", "g", b"a picture")
        away = store.rename(server.directory / "away")
        message = {"channel_id": "g", "channel_type": 2, "message_id": str(sent["message_id"])}
        await api.post("/user/call", {"uid": "a", "call": "recall", "body": message})
        failing, _ = await until_problems(api, "file_store", "file_deletion")
        assert f"cannot store files: {store} is not this cluster's store" in failing
        away.rename(store)
        await until_problems(api)
        assert list(store.rglob("wkfile*")) == []
