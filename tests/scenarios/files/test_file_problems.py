"""The problems that a node reports when its store of files fails."""

import asyncio
import json

import pytest

from tests.support.files import file_settings, request, reserve, send_file, upload
from tests.support.forkserver import run_wukong
from tests.support.http import Api, open_api
from tests.support.odd_bucket import running_odd_bucket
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
        assert f"cannot store files: {store} is not marked as this cluster's file store" in failing
        away.rename(store)
        await until_problems(api)
        assert list(store.rglob("wkfile*")) == []


async def run(server, *arguments: str) -> tuple[int, str]:
    code, out, _ = await asyncio.to_thread(run_wukong, *arguments, "--api", server.http_url)
    return code, out


async def test_uploads_that_fail_in_workers_are_a_problem_until_one_succeeds(own_server):
    async with running_odd_bucket() as bucket:
        server = own_server(wukong={"slotCount": 2, "workers": 2, "files": file_settings(s3=bucket.s3_settings())})
        await asyncio.to_thread(server.start)
        async with open_api(server.http_url) as api:
            await api.create("g", ["a"])
            await upload(api, "a", "g", b"x")
            bucket.denied = "PUT .*wkfile"
            for _ in range(3):
                assert (await request("PUT", (await reserve(api, "a", "g", 1))["uploadUrl"], data=b"x"))[0] == 409
            (text,) = await until_problems(api, "file_store")
            assert "cannot store files: the last 3 uploads have failed" in text
            code, out = await run(server, "files", "status")
            assert (code, "failing: the last 3 uploads have failed" in out) == (1, True)
            bucket.denied = ""
            await upload(api, "a", "g", b"x")
            await until_problems(api)
        await asyncio.to_thread(server.stop)


async def test_a_purge_ends_and_fails_if_the_keys_cannot_delete(own_server):
    async with running_odd_bucket() as bucket:
        server = own_server(wukong={"slotCount": 2, "files": file_settings(s3=bucket.s3_settings())})
        await asyncio.to_thread(server.start)
        async with open_api(server.http_url) as api:
            await api.create("g", ["a"])
            await send_file(api, "a", "g", b"x")
        bucket.denied = "DELETE"
        assert (await run(server, "erase", "a", "--yes"))[0] == 0
        code, out = await run(server, "purge", "--yes")
        assert (code, "not purged: the node cannot delete a test file" in out) == (1, True)
        assert (await run(server, "files", "check"))[0] == 0
        bucket.denied = ""
        assert await run(server, "purge", "--yes") == (0, "node 1001: purged\n")
        assert list(bucket.contents) == ["owner", "probes/holder-1001"]
        await asyncio.to_thread(server.stop)


async def test_each_command_that_promises_a_deletion_names_a_bucket_that_keeps_versions(own_server, minio):
    server = own_server(wukong={"slotCount": 2, "files": file_settings(s3=minio.versioned.s3_settings("promises"))})
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.create("g", ["a"])
        url, _ = await send_file(api, "a", "g", b"x")
    for status, *command in ((0, "files", "status"), (1, "files", "delete", url, "--yes"), (1, "purge", "--yes")):
        code, out = await run(server, *command)
        assert (code, "keeps versions" in out, "lifecycle rule" in out) == (status, True, True), out
    _, out = await run(server, "doctor", "--config", str(server.directory / "wk.yaml"), "--json")
    assert [each["level"] for each in json.loads(out)["findings"] if "keeps versions" in each["text"]] == ["warning"]
