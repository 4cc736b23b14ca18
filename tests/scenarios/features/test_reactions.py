"""Reactions, pins, receipts and mentions on a real cluster: hints on another node, and the death of the leader."""

import asyncio
from base64 import b64encode
from pathlib import Path

import pytest

from tests.api.edit_calls import edit
from tests.scenarios.conftest import open_clients
from tests.scenarios.hints import data_of, switch_hints
from tests.support.cluster import running_cluster
from tests.support.http import open_api
from tests.support.wire import GROUP, fence
from wukong.protocol.edit_hints import EXTRAS_UPDATED, UPDATED

MENTION = b'{"mention": {"all": 1}}'
CHAT = {"channel_id": "g", "channel_type": GROUP, "login_uid": "bob", "uid": "bob"}


@pytest.mark.cluster
async def test_members_get_hints_on_any_node_and_confirmed_changes_outlive_the_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings={"wukong": {"slotCount": 3}}, proxied=False) as cluster:
        leader = cluster[cluster.wait_leaders(balanced=True)[cluster.slot("g")]]
        other = next(node for node in cluster if node is not leader)
        async with open_api(leader.http_url, fence_slots=cluster.slot_count) as api, open_clients(other) as clients:
            await api.create("g", ["alice", "bob", "carol"])
            alice, older, stranger = [await clients.connect(uid) for uid in ("alice", "carol", "dave")]
            assert await switch_hints(alice) and await switch_hints(stranger)
            message_id = str((await api.send("alice", "g", MENTION))["message_id"])
            body = CHAT | {"message_id": message_id, "emoji": "👍", "notify": 1}
            for path in ("message/react", "message/pin", "conversations/clearUnread", "conversations/markUnread"):
                await api.post(f"/{path}", body)
            await fence(api, [alice, older, stranger])
            hint = {"channel_id": "g", "channel_type": GROUP, "message_id": message_id, "message_seq": "1"}
            for event_type in EXTRAS_UPDATED.values():
                found = [data_of(client, event_type) for client in (alice, older, stranger)]
                assert found == [[hint | {"version": "0"}], [], []]
            # A pin moves an edit in the feed, beyond the end of a pass that is running.
            await api.post("/message/update", edit(body, payload=b64encode(MENTION).decode()))
            for path in ("/message/unpin", "/message/pin"):
                await api.post(path, body)
            await fence(api, [alice])
            assert data_of(alice, UPDATED) == [hint | {"version": "1"}] * 3
        leader.kill()
        await asyncio.to_thread(leader.start)
        await asyncio.to_thread(cluster.wait_healthy)
        for node in cluster:
            async with open_api(node.http_url) as api:
                [message] = (await api.post("/channel/messagesync", CHAT | {"limit": 9, "extras": 1}))["messages"]
                [chat] = await api.post("/conversation/sync", {"uid": "bob", "msg_count": 1})
            counts = [message["message_extra"][name] for name in ("is_pinned", "readed_count", "unread_count")]
            assert (counts, [each["emoji"] for each in message["reactions"]]) == ([1, 1, 1], ["👍"])
            assert (chat["unread"], chat["marked_unread"], chat["mention_seq"]) == (0, 1, 1)
