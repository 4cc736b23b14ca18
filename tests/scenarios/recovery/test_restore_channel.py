"""One chat's messages, deleted by mistake, come back from a backup into the running cluster."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.scenarios.backups import wukong
from tests.scenarios.conftest import open_clients
from tests.support.cluster import SLOT_COUNT, running_cluster
from tests.support.forkserver import run_wukong
from tests.support.http import Api, open_api, payload_of
from tests.support.webhooks import WebhookReceiver
from tests.support.wire import GROUP

pytestmark = pytest.mark.timeout(180)
MEMBERS = ("alice", "bob", "carol")


async def history(api: Api, channel: str = "lunch") -> list[tuple[int, int, bytes]]:
    return [(each["message_seq"], each["message_id"], payload_of(each)) for each in await api.history("alice", channel)]


async def chats(api: Api) -> list[dict[str, Any]]:
    """Each member's list, with unread numbers, positions and messages."""
    return [await api.conversations(uid) for uid in MEMBERS]


def notified_since(back_end: WebhookReceiver, count: int) -> list[bytes]:
    """Return the messages in the webhook requests after the given number of requests."""
    later = [request for request in back_end.requests[count:] if request.event == "msg.notify"]
    return [payload_of(item) for request in later for item in request.items]


@pytest.mark.cluster
async def test_deleted_messages_are_restored_without_new_notifications(tmp_path: Path) -> None:
    back_end = WebhookReceiver()
    settings = {"webhook": {"httpAddr": back_end.address}}
    with running_cluster(tmp_path / "cluster", settings=settings, proxied=False) as cluster:
        async with open_api(*(node.http_url for node in cluster), fence_slots=SLOT_COUNT) as api:
            await api.create("lunch", list(MEMBERS))
            for number in range(100):
                await api.send("alice", "lunch", b"%d" % number, client_msg_no=f"no-{number}")
            await api.send("alice", "bob", b"hello bob", kind=1)
            await api.post(
                "/conversations/setUnread", {"uid": "bob", "channel_id": "lunch", "channel_type": GROUP, "unread": 7}
            )
            url = cluster[2].http_url
            await wukong("backup", tmp_path / "backups", "--api", url)
            await api.send("carol", "lunch", b"in the increment")
            await wukong("backup", tmp_path / "backups", "--api", url, "--incremental")
            await api.send("carol", "lunch", b"after the backup")
            before, lists = await history(api), await chats(api)
            await api.post("/retention/set", {"channel_id": "lunch", "channel_type": GROUP, "count": 1})
            await api.post("/retention/run", {"channel_id": "lunch", "channel_type": GROUP})
            await api.post("/erase", {"uid": "alice", "channel_id": "alice@bob", "channel_type": 1})
            await api.post("/retention/clear", {"channel_id": "lunch", "channel_type": GROUP})
            assert await history(api) == before[-1:]
            async with open_clients(*cluster) as clients:
                bob = await clients.connect("bob", to=cluster[1])
                assert back_end.wait(lambda: b"after the backup" in notified_since(back_end, 0))
                request_count = len(back_end.requests)
                made = await wukong(
                    "restore", tmp_path / "backups", "--channel", "lunch", "--type", "group", "--api", url
                )
                assert (made["restored"], made["present"]) == (101, 0)
                again = await wukong("restore", tmp_path / "backups", "--channel", "lunch", "--api", url)
                assert (again["restored"], again["present"]) == (0, 101)
                both = await wukong(
                    "restore", tmp_path / "backups", "--channel", "bob@alice", "--type", "person", "--api", url
                )
                assert (both["restored"], both["present"]) == (1, 0)
                assert await history(api) == before
                found = await chats(api)
                for private in (found[0]["bob"], found[1]["alice"]):
                    # Erased and restored, so that apps replace the erased form.
                    assert private["recents"][0].pop("version") == "2" and private["recents"][0].pop("updated_at_ms")
                assert found == lists
                await api.send("alice", "lunch", b"the next one")
                assert (await history(api))[-1][0] == 103
                await bob.until_received(1, 30)
                assert [each.payload for each in bob.received] == [b"the next one"]
            assert back_end.wait(lambda: notified_since(back_end, request_count) == [b"the next one"])
        code, _, errors = await asyncio.to_thread(
            run_wukong, "restore", tmp_path / "backups", "--channel", "lunch", "--type", "topic", "--api", url
        )
        assert (code, "never had a message" in errors) == (1, True)
    back_end.close()
