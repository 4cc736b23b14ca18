"""Message retention on real servers: which messages are deleted, which stay, and that disk space is freed."""

import asyncio
import json
import os
from base64 import b64decode, b64encode
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import running_cluster
from tests.support.disk import size_of_files
from tests.support.http import Api, ApiError, open_api
from tests.support.server import ServerProcess
from tests.support.waiting import until

GROUP = {"channel_id": "diary", "channel_type": 2}
PAYLOAD_BYTES = 4_000
COUNT = 1_500
DEADLINE_S = 60.0


async def write(api: Api, first: int, last: int, *, uid: str = "alice") -> None:
    """Send incompressible messages, so that disk usage reflects their number."""

    async def one(seq: int) -> None:
        payload = b64encode(os.urandom(PAYLOAD_BYTES)).decode()
        await api.post("/message/send", {**GROUP, "from_uid": uid, "client_msg_no": f"n{seq}", "payload": payload})

    for start in range(first, last + 1, 64):
        await asyncio.gather(*(one(seq) for seq in range(start, min(start + 64, last + 1))))


async def page(api: Api, start: int, end: int, *, limit: int, newer: bool) -> tuple[list[int], int]:
    body = {**GROUP, "login_uid": "bob", "start_message_seq": start, "end_message_seq": end, "limit": limit}
    found = await api.post("/channel/messagesync", {**body, "pull_mode": int(newer)})
    return [message["message_seq"] for message in found["messages"]], found["more"]


async def retire(api: Api) -> int:
    total, cursor = 0, ""
    while True:
        done = await api.post("/retention/run", {"cursor": cursor})
        total, cursor = total + done["retired"], done["cursor"]
        if not cursor:
            return total


async def chat_of(api: Api, uid: str) -> dict[str, Any]:
    [chat] = await api.post("/conversation/sync", {"uid": uid, "msg_count": 1})
    return dict(chat)


def store_bytes(server: ServerProcess) -> int:
    """Return the disk usage of the store, including its own log. The replicated log has a separate limit."""
    return size_of_files(server.data_dir / "store")


async def check_missing(answer: Awaitable[Any]) -> None:
    with pytest.raises(ApiError, match=r'HTTP 200 \{"status":404\}'):
        await answer


@pytest.mark.slow
@pytest.mark.timeout(180)
async def test_deleting_old_messages_frees_disk_space_and_leaves_other_state_correct(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path / "node")
    await asyncio.to_thread(server.start)
    try:
        async with open_api(server.http_url) as api:
            await api.post("/channel", {**GROUP, "subscribers": ["alice", "bob"]})
            await write(api, 1, COUNT)
            await api.post("/conversations/setUnread", {**GROUP, "uid": "bob", "unread": 50})
            [number] = (await api.post("/messages", {**GROUP, "message_seqs": [7]}))["messages"]
            assert store_bytes(server) > COUNT * PAYLOAD_BYTES
            await api.post("/retention/set", {**GROUP, "count": 100})
            assert await retire(api) == COUNT - 100
            first = COUNT - 99
            await check(api, first, number)
            await until(lambda: store_bytes(server) < COUNT * PAYLOAD_BYTES // 10)
        # A restart changes nothing.
        assert await asyncio.to_thread(server.stop) == 0
        server.settings = {"wukong": {"retentionInterval": "1s"}}
        await asyncio.to_thread(server.start)
        async with open_api(server.http_url) as api:
            await check(api, first, number)
            await write(api, COUNT + 1, COUNT + 1)
            assert (await chat_of(api, "bob"))["unread"] == 51
            # Now retention runs without a request.
            async with asyncio.timeout(DEADLINE_S):
                while (await api.get("/retention", **GROUP))["first_seq"] != first + 1:
                    await asyncio.sleep(0.1)
        assert await asyncio.to_thread(server.stop) == 0
        assert server.complaints() == []
    finally:
        server.kill()


async def check(api: Api, first: int, retired: dict[str, Any]) -> None:
    assert (await page(api, 0, 0, limit=10, newer=False)) == (list(range(COUNT - 9, COUNT + 1)), 1)
    # Paging backwards ends at the channel's first message, without an empty page that indicates more.
    assert (await page(api, first + 3, 0, limit=10, newer=False)) == (list(range(first, first + 4)), 0)
    assert (await page(api, first - 1, 0, limit=10, newer=False)) == ([], 0)
    assert (await page(api, 20, 5, limit=10, newer=False)) == ([], 0)
    # Paging forwards from an earlier seq starts at that message.
    assert (await page(api, 1, 0, limit=10, newer=True)) == (list(range(first, first + 10)), 1)
    assert (await page(api, 1, 50, limit=10, newer=True)) == ([], 0)
    assert (await api.get("/channel/max_message_seq", **GROUP))["message_seq"] == COUNT
    assert (await api.post("/messages", {**GROUP, "message_seqs": [first - 1, first]}))["messages"][0][
        "message_seq"
    ] == first
    for key in ("message_id", "client_msg_no"):
        await check_missing(api.post("/message", {**GROUP, "login_uid": "bob", key: retired[key]}))
    chat = await chat_of(api, "bob")
    assert (chat["unread"], chat["last_msg_seq"], chat["readed_to_msg_seq"]) == (50, COUNT, COUNT - 50)


@pytest.mark.cluster
@pytest.mark.timeout(180)
async def test_every_node_deletes_and_the_messages_of_a_user_are_unreadable_on_each(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "cluster", proxied=False) as cluster:
        async with open_api(cluster[1].http_url) as api:
            await api.post("/channel", {**GROUP, "subscribers": ["alice", "bob"]})
            await write(api, 1, 600)
            await write(api, 601, 602, uid="bob")
            await api.post("/retention/set", {**GROUP, "count": 8})
            assert await retire(api) == 594
            assert await api.post("/erase", {"uid": "alice"}) == {"erased": 6, "cursor": ""}
            assert await api.post("/erase", {"uid": "alice"}) == {"erased": 0, "cursor": ""}
        for node in cluster:
            # This includes nodes that got no request and do not lead the slot.
            await until(lambda node=node: store_bytes(node) < 200 * PAYLOAD_BYTES)  # type: ignore[misc]
            async with open_api(node.http_url) as api:
                body = {**GROUP, "login_uid": "bob", "limit": 100}
                found = (await api.post("/channel/messagesync", body))["messages"]
                assert [message["message_seq"] for message in found] == list(range(595, 603))
                for message in found:
                    payload = b64decode(message["payload"])
                    if message["from_uid"] == "alice":
                        assert (json.loads(payload), message["client_msg_no"]) == ({"type": 0}, "")
                    else:
                        assert len(payload) == PAYLOAD_BYTES
                retention = await api.get("/retention", **GROUP)
                assert (retention["first_seq"], retention["policy"]["count"]) == (595, 8)
        assert cluster.complaints() == []
