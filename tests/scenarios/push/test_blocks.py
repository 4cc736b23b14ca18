"""examples/push sends nothing for the message of a blocked user."""

import itertools
import time
from typing import Any

from examples.push.store import BLOCK_LIST_AGE_S, LIFTED_BLOCK_LIFETIME_S
from tests.scenarios.push.environment import PushEnvironment, offline_event
from tests.scenarios.push.vendors import Reply
from tests.support.waiting import until


def block_event(change: str, number: int = 1, blocked_uid: str = "alice") -> dict[str, Any]:
    """Build a change of bob's blocks."""
    now = int(time.time())
    event_id = f"{now}000-3-{number}"
    return {"event_id": event_id, "change": change, "uid": "bob", "blocked_uid": blocked_uid, "timestamp": now}


async def test_a_block_outlasts_a_restart_and_stops_mentions_for_its_owner_only(push: PushEnvironment) -> None:
    await push.deliver([block_event("block")], "user.block")
    await push.start()
    devices = {uid: await push.register("fcm", uid) for uid in ("alice", "bob", "carol")}
    for sender in devices:
        payload = {"content": sender, "mention": {"all": 1, "uids": ["bob"]}}
        await push.deliver(offline_event(payload, from_uid=sender, channel_type=2, to_uids=list(devices)))
    assert [push.fcm.texts(each) for each in devices.values()] == [["bob", "carol"], ["carol"], ["alice", "bob"]]


async def test_a_block_stops_a_notification_that_waits_for_a_retry(push: PushEnvironment) -> None:
    device = await push.register("fcm")
    push.fcm.replies[device["address"]] = [Reply(503)]
    await push.deliver(offline_event())
    assert push.count("jobs") == 1
    await push.deliver([block_event("block")], "user.block")
    await push.advance(3600)
    assert (push.fcm.texts(device), push.count("notifications")) == ([], 0)


async def test_the_newest_change_counts_in_any_order_of_events(push: PushEnvironment) -> None:
    device = await push.register("fcm")
    for older, newer in itertools.permutations(("block", "unblock")):
        for order in ((0, 1), (1, 0), (0, 1, 0)):
            # The numbers start again, as after a restore.
            await push.advance(1)
            events = block_event(older, 9), block_event(newer, 10)
            await push.deliver([events[index] for index in order], "user.block")
            await push.deliver(offline_event(newer))
    assert push.fcm.texts(device) == ["unblock"] * 3


async def test_the_back_end_replaces_a_list_without_undoing_recent_events(push: PushEnvironment) -> None:
    device = await push.register("fcm")
    await push.deliver([block_event("block", 1, "outdated")], "user.block")
    await push.advance(BLOCK_LIST_AGE_S + 1)
    await push.deliver([block_event("block", 2, "new"), block_event("unblock", 3, "lifted")], "user.block")
    body = {"uid": "bob", "blocked_uids": ["old\0", "lifted"]}
    assert (await push.call("/blocks/set", body, token="wrong"))[0] == 401
    assert await push.call("/blocks/set", body) == (200, "")
    for sender in ("outdated", "new", "lifted", "old\0", "old"):
        await push.deliver(offline_event(sender, from_uid=sender))
    assert push.fcm.texts(device) == ["outdated", "lifted", "old"]


async def test_only_lifted_blocks_are_pruned(push: PushEnvironment) -> None:
    await push.deliver([block_event("block"), block_event("unblock", 2, "carol")], "user.block")
    await push.advance(LIFTED_BLOCK_LIFETIME_S)
    await push.start()
    await until(lambda: push.count("blocks") == push.count("blocks WHERE is_active") == 1)
