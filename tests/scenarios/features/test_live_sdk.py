"""The Python SDK's methods for live rooms and users, against a real node."""

import asyncio
import json
import time
from collections.abc import Callable

import pytest

from tests.support.binary_client import connect
from tests.support.server import ServerProcess
from wukong.client import AdminClient, ApiRefused, ChannelType, Online, OnlineCount, SendRefused

LIVE = ChannelType.LIVE
TOKEN = "t" * 32


async def test_a_viewer_is_counted_rate_limited_notified_of_reads_last_seen_and_forgotten(
    own_server: Callable[..., ServerProcess], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LC_ALL", "C")
    server = own_server(managerToken=TOKEN, wukong={"appCommands": True, "slotCount": 2})
    await asyncio.to_thread(server.start)
    async with AdminClient(server.http_url, TOKEN) as admin, connect(f"127.0.0.1:{server.tcp_port}", "ann") as ann:
        await admin.add_subscribers("show", LIVE, ["ann", "ben"], temporary=True)
        with pytest.raises(ApiRefused, match="only live channels"):
            await admin.add_subscribers("lunch", ChannelType.GROUP, ["ann"], temporary=True)
        assert await admin.online_count("show") == OnlineCount(members=2, online=1)

        await admin.set_slow_mode("show", seconds=600)
        assert await admin.slow_mode("show") == 600
        await ann.send("show", LIVE, "first")
        with pytest.raises(SendRefused, match=r"\(90\): the channel is in slow mode"):
            await ann.send("show", LIVE, "second")

        # Identical commands are not mistaken for retries of one message.
        await admin.send_message("ann", ChannelType.PERSON, "hello", from_uid="ben")
        assert (await anext(ann)).text == "hello"
        for _ in range(2):
            await admin.clear_unread("ann", "ben", ChannelType.PERSON)
            command = await anext(ann)
            param = {"channel_id": "ben", "channel_type": 1, "unread": 0}
            assert command.sync_once
            assert json.loads(command.payload) == {"type": 99, "cmd": "unreadClear", "param": param}

        seen, never = await admin.online_status(["ann", "ben"], last_seen=True)
        assert (seen.online, seen.last_seen) == (1, pytest.approx(time.time(), abs=60))
        assert never == Online("ben", 0, online=0, last_seen=0)

        assert (await admin.forget_user("ben")).pending_nodes == []
        assert await admin.subscribers("show", LIVE) == ["ann"]
