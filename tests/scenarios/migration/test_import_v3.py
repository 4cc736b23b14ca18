"""`wukong import --export` into three nodes, while the importer and a node are killed.

WUKONG_IMPORT_MESSAGES=1000000 imports so many messages in 200 groups, instead of a small set.
"""

import asyncio
import base64
import contextlib
import json
import os
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from subprocess import PIPE
from typing import Any

import aiohttp
import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.compat.v3_export import SECRET, Group, b64, rows_of, serving_history, write_export
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import Api, open_api
from wukong.cli.common.local_server import find_local_token
from wukong.limits import MIB

MESSAGES = int(os.environ.get("WUKONG_IMPORT_MESSAGES", "0"))
GROUPS = [Group(number, MESSAGES // 200 or 600) for number in range(200 if MESSAGES else 12)]

pytestmark = pytest.mark.timeout(1_800 if MESSAGES else 160)


@pytest.fixture
def cluster(starts_cluster: None, tmp_path: Path) -> Iterator[ClusterProcesses]:
    with running_cluster(tmp_path / "cluster", settings={"wukong": {"apiVersion": 3}}, proxied=False) as running:
        running.wait_format()
        yield running


@contextlib.asynccontextmanager
async def relaying(url: str, on_messages: Callable[[int], None]) -> AsyncIterator[str]:
    """Pass requests on to a node, and yield the relay's URL.

    on_messages gets the number of messages that the node has stored, while the importer still waits for that answer.
    """

    async def relay(request: web.Request) -> web.Response:
        body = await request.read()
        names = "token", "Content-Type", "X-Wukong-Api-Version"
        headers = {name: request.headers[name] for name in names if name in request.headers}
        async with session.request(request.method, url + request.path_qs, data=body, headers=headers) as answer:
            if request.path == "/import/messages" and answer.status == 200:
                on_messages(len(json.loads(body)["messages"]))
            return web.Response(body=await answer.read(), status=answer.status, content_type=answer.content_type)

    app = web.Application(client_max_size=16 * MIB)
    app.add_routes([web.route("*", "/{path:.*}", relay)])
    async with aiohttp.ClientSession() as session, TestServer(app) as server:
        yield str(server.make_url(""))


async def finish(process: asyncio.subprocess.Process) -> Any:
    """Wait for the command, print its peak memory, and return its report."""
    output, peak_bytes = asyncio.ensure_future(process.communicate()), 0
    while not (await asyncio.wait([output], timeout=0.05))[0]:
        with contextlib.suppress(psutil.NoSuchProcess):
            peak_bytes = max(peak_bytes, psutil.Process(process.pid).memory_info().rss)
    print(f"exit status {process.returncode}, peak memory {peak_bytes >> 20} MiB")
    assert SECRET.encode() not in b"".join(output.result())
    return json.loads(output.result()[0] or "{}")


def faults_of(report: Any) -> list[Any]:
    return [*report.get("differences", ["an error"]), *(each for each in report.get("channels", ()) if each["fault"])]


async def call(api: Api, uid: str, name: str, **body: Any) -> Any:
    return (await api.call("POST", "/user/call", {"uid": uid, "call": name, "body": body})).body


async def check_group(api: Api, group: Group) -> None:
    assert sorted(await api.members(group.name)) == sorted(group.members)
    assert (await call(api, "removed", "history", **group.fields))["status"] == 403
    for uid in ("removed", "reader") if group.is_disbanded else ("removed",):
        assert (await api.call("POST", "/channel/messagesync", {**group.fields, "login_uid": uid})).status == 400
    if group.is_disbanded:
        assert not (await call(api, "reader", "history", **group.fields)).get("messages")
        return
    for message, seq in zip(await api.history("reader", group.name), group.seqs_for("reader"), strict=True):
        assert (message["message_seq"], message["message_id"]) == (seq, group.message_id(seq))
        assert (message["payload"], int(message.get("version", 0))) == (b64(group.text(seq)), group.version(seq))
        assert base64.b64decode(message.get("stream_data", "")).decode() == group.streamed_text(seq)
        assert message["header"]["red_dot"] == 1
    for uid in group.members:
        oldest = list(group.seqs_for(uid))[:50]
        body = {**group.fields, "login_uid": uid, "start_message_seq": 1, "pull_mode": 1, "limit": 50}
        pages = (
            await api.post("/channel/messagesync", body),
            await call(api, uid, "history", **group.fields, above=0, limit=50),
        )
        assert [[each["message_seq"] for each in page["messages"]] for page in pages] == [oldest, oldest]
        listed = (await api.post("/conversation/retry", {"uid": uid, "channels": [group.fields]}))["conversations"]
        assert [each["unread"] for each in listed] == ([group.unread(uid)] if oldest else [])
    sent = await api.post("/message/send", {**group.fields, "from_uid": "writer", "payload": b64("new")})
    assert sent["message_seq"] == group.last_seq + 1


async def finds(api: Api, uid: str, text: str) -> bool:
    """Search with the user's call, as soon as the index is complete."""
    while (answer := await call(api, uid, "search", text=text)).get("status") == 503:
        await asyncio.sleep(0.2)
    return bool(answer["messages"])


async def test_an_export_arrives_whole_and_reveals_nothing_despite_kills(
    tmp_path: Path, cluster: ClusterProcesses
) -> None:
    options = write_export(tmp_path / "export", rows_of(GROUPS), file_rows=100_000 if MESSAGES else 1_000)
    by_name = {group.name: group for group in GROUPS}
    total_count, stored_count = sum(len(list(group.seqs_for("reader"))) for group in GROUPS), 0
    statuses = []

    def kill_during_the_copy(count: int) -> None:
        nonlocal stored_count
        before, stored_count = stored_count, stored_count + count
        if before <= 0.2 * total_count < stored_count:
            process.kill()
        if before <= 0.6 * total_count < stored_count:
            cluster[1].kill()

    async with (
        serving_history(lambda body: by_name[body["channel_id"]].history(body)) as old_url,
        relaying(cluster[2].http_url, kill_during_the_copy) as new_url,
    ):
        options += ["--from", old_url, "--to", new_url, "--resume", str(tmp_path / "state"), "--json"]
        environ = {**os.environ, "WUKONG_TOKEN": find_local_token(cluster[2].http_url).token}
        started = time.monotonic()
        # The third run is for channels that have failed while their slots had no leader.
        for _ in range(3):
            command = sys.executable, "-m", "wukong", "import", *options
            process = await asyncio.create_subprocess_exec(*command, env=environ, stdout=PIPE, stderr=PIPE)
            report = await finish(process)
            statuses.append(process.returncode)
            if not faults_of(report):
                break
    assert statuses[0] == -signal.SIGKILL and not cluster[1].is_running
    assert faults_of(report) == [], report
    doubted = {each["channel_id"] for doubt in report["doubts"] for each in doubt["chats"]}
    with_messages = [each for each in GROUPS if each.floor_seq < each.last_seq]
    assert doubted == {each.name for each in with_messages if each.omits_newest or each.is_disbanded}
    copied = sum(each["new"]["messages"] for each in report["channels"])
    print(f"imported {copied:,} messages in {time.monotonic() - started:.1f} s, without {report['skipped']}")
    assert copied == total_count
    cluster[1].launch()
    cluster.wait_healthy(300)
    async with open_api(cluster[1].http_url) as api:
        for group in GROUPS:
            await check_group(api, group)
        assert await api.conversations("removed") == {}
        assert await finds(api, "reader", "early") and await finds(api, "late", "recent")
        for uid, text in (("reader", SECRET), ("late", "early"), ("tidy", "early"), ("removed", "recent")):
            assert not await finds(api, uid, text), uid
