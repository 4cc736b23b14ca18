"""Live rooms, reads on two devices and forgotten users on a real cluster, with nodes that die."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.scenarios.conftest import open_clients
from tests.support.cluster import running_cluster
from tests.support.disk import read_files
from tests.support.http import open_api
from tests.support.waiting import until
from tests.support.wire import GROUP, fence

LIVE = 9
SETTINGS = {"wukong": {"slotCount": 3, "appCommands": True, "tempSubscriberTimeout": "4s", "nodeGoneAfter": "3s"}}


@pytest.mark.cluster
async def test_devices_share_reads_viewers_leave_by_themselves_and_a_dead_node_forgets_later(tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings=SETTINGS, proxied=False) as cluster:
        first, second, dying = cluster
        async with (
            open_api(first.http_url, fence_slots=cluster.slot_count) as api,
            open_clients(first) as here,
            open_clients(second) as there,
            open_clients(dying) as doomed,
        ):
            phone, browser = await here.connect("alice"), await there.connect("alice", device_flag=2)
            await api.create("g", ["alice", "bob"])
            for channel, kind, sent_to in (("g", GROUP, "g"), ("bob", 1, "alice")):
                await api.send("bob", sent_to, b"{}", kind=kind)
                await api.post(
                    "/conversations/clearUnread", {"uid": "alice", "channel_id": channel, "channel_type": kind}
                )
            await fence(api, [phone, browser])
            assert [json.loads(each.payload) for each in browser.of("", commands=True)] == [
                {"type": 99, "cmd": "unreadClear", "param": {"channel_id": name, "channel_type": kind, "unread": 0}}
                for name, kind in (("g", GROUP), ("bob", 1))
            ]
            assert [chat["unread"] for chat in (await api.conversations("alice")).values()] == [0, 0]

            viewers = await doomed.connect_all(["guest", "other"])
            room = {"channel_id": "show", "channel_type": LIVE}
            await api.post("/channel/subscriber_add", room | {"subscribers": ["alice", "other"], "temp_subscriber": 1})
            assert await api.get("/channel/online", **room) == {"members": 2, "online": 2}

            def files() -> str:
                return read_files(dying.data_dir / "logins").decode()

            await until(lambda: "guest" in files() and "other" in files())
            dying.kill()
            for viewer in viewers:
                viewer.abort()
            async with asyncio.timeout(60):
                await asyncio.to_thread(cluster.wait_leaders)
                assert dying.node_id in (await api.post("/user/forget", {"uid": "guest"}))["pending_nodes"]
                while await api.members("show", kind=LIVE) != ["alice"]:
                    await asyncio.sleep(0.2)
                await asyncio.to_thread(dying.start)
            await until(lambda: "guest" not in files())
            assert "other" in files()
