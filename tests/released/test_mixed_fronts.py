"""Fronts and nodes are upgraded one by one, so each must work with the other's released version."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cluster import ClusterProcesses
from tests.support.http import open_api
from tests.support.released import NEWEST, released_program
from tests.support.wire import SUCCESS, Client, Kind, LoginRefused, unique


@pytest.mark.cluster
@pytest.mark.parametrize("released", ["front", "node"])
async def test_a_front_serves_clients_for_a_node_of_another_version(tmp_path: Path, released: str) -> None:
    settings = {"tokenAuthOn": True, "wukong": {"userCalls": ["read"]}}
    cluster = ClusterProcesses(tmp_path, 1, settings, secret=unique("a-secret"), fronts=1, proxied=False)
    node, front = cluster.all
    (front if released == "front" else node).program = released_program(NEWEST)
    try:
        node.start()
        front.launch()
        while not front.is_healthy:
            assert front.is_running and "incompatible" not in front.log_tail(), front.log_tail()
            await asyncio.sleep(0.05)

        async with open_api(node.http_url) as api:
            await api.create("lunch", ["ann", "ben"])
            for uid in ("ann", "ben"):
                await api.post("/user/token", {"uid": uid, "token": "right", "device_flag": 0, "device_level": 1})
            with pytest.raises(LoginRefused):
                await Client("ann", Kind.TCP, token="wrong").open("127.0.0.1", front.tcp_port)
            ann = await Client("ann", Kind.TCP, token="right").open("127.0.0.1", front.tcp_port)
            ben = await Client("ben", Kind.TCP, token="right").open("127.0.0.1", front.tcp_port)

            assert (await ann.send("lunch", b"noon?")).reason_code == SUCCESS
            await ben.until_received(1)
            recall = {"channel_id": "lunch", "channel_type": 2, "message_id": str(ben.received[0].message_id)}
            await api.post("/message/revoke", recall | {"login_uid": "ann"})
            await api.send("ann", "lunch", b"a stream", client_msg_no="n")
            event = {"client_msg_no": "n", "event_id": "e", "event_type": "stream.open", "from_uid": "ann"}
            await api.post("/message/event", {"channel_id": "lunch", "channel_type": 2, **event})
            await api.send("ann", "lunch", b"a command", sync_once=True)
            await ben.until_received(3)
            assert [each.type for each in ben.events] == ["stream.open"]
            assert [message.payload for message in ben.received] == [b"noon?", b"a stream", b"a command"]
            # The node requests these counts from the front.
            connections = (await api.get("/connz", uid="ann"))["connections"]
            assert [each["in_msgs"] for each in connections] == [1]

            page = await Client("ben", Kind.JSON, token="right", device_id=ben.device_id).open(
                "127.0.0.1", front.ws_port
            )
            ready = await page.enable_hints(chats=True, blocks=True)
            hints = ["blocks_changed", "chat_changed"]
            assert "blocks" in ready
            await api.change_list("blacklist_add", "ben", ["troll"], kind=1)
            assert "sync" in ready["calls"]
            assert [each["channel_id"] for each in (await page.call("sync"))["chats"]] == ["lunch"]
            await api.post("/conversations/clearUnread", {"uid": "ben", "channel_id": "lunch", "channel_type": 2})
            assert (await page.send("lunch", b"yes")).reason_code == SUCCESS
            await page.until(lambda: len(page.events) > len(hints))
            assert [each.type for each in page.events] == ["message_updates.ready", *hints]
            await page.close()

            await api.post("/user/device_quit", {"uid": "ann", "device_flag": -1})
            await ann.until(lambda: not ann.is_open)
            await ann.close()
            await ben.close()
            while await api.online(["ann", "ben"]):
                await asyncio.sleep(0.05)
        assert (front.stop(), node.stop()) == (0, 0)
        assert front.complaints() + node.complaints() == []
    finally:
        cluster.close()
