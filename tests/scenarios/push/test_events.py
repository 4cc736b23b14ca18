"""examples/push turns Wukong's events into one notification for each device."""

import asyncio
import base64
import json
import sqlite3
from contextlib import closing
from typing import Any

import msgspec
import pytest

from examples.push import notification, store, worker
from tests.scenarios.push.environment import VENDORS, WEBHOOK_SECRET, PushEnvironment, offline_event
from tests.scenarios.push.vendors import Reply
from tests.support.waiting import until
from wukong.webhook.signature import signed_headers


async def test_only_events_with_a_fresh_signature_are_accepted(push: PushEnvironment) -> None:
    device = await push.register("fcm")
    body, now = json.dumps(offline_event()).encode(), int(push.now)
    valid = signed_headers(WEBHOOK_SECRET, now, "1", body)
    for headers in (
        {},
        signed_headers("", now, "1", body),
        signed_headers("another secret", now, "1", body),
        signed_headers(WEBHOOK_SECRET, now - 301, "1", body),
        signed_headers(WEBHOOK_SECRET, now, "1", body + b" "),
        valid | {"X-Wukong-Id": "2"},
        valid | {"X-Wukong-Signature": "签名"},
        valid | {"X-Wukong-Timestamp": "9" * 5000},
    ):
        async with push.http.post(f"{push.url}/webhook?event=msg.offline", data=body, headers=headers) as response:
            assert response.status == 401
    await push.advance(0)
    assert push.fcm.texts(device) == []


async def test_other_events_commands_unstored_old_and_own_messages_notify_nobody(push: PushEnvironment) -> None:
    device = await push.register("fcm")
    await push.deliver([offline_event()], "msg.notify")
    await push.deliver(offline_event(header={"sync_once": 1}))
    await push.deliver(offline_event(header={"no_persist": 1}))
    await push.deliver(offline_event(timestamp=int(push.now) - 24 * 3600))
    await push.deliver(offline_event(from_uid="bob"))
    await push.deliver(offline_event(to_uids=["carol", "Bob", "bob\0"]))
    assert (push.fcm.texts(device), push.count("notifications")) == ([], 0)


async def test_any_payload_gives_a_text(push: PushEnvironment) -> None:
    device = await push.register("apns")
    payloads = [b"", b"\xff", b"no JSON", b"5", b'{"content":{}}', b"[" * 100_000, {"type": 2, "url": "a.png"}]
    for payload in payloads:
        await push.deliver(offline_event(payload))
    await push.deliver(offline_event(b'{"content": "half \\ud83c"}'))
    await push.deliver(offline_event("", stream_data=base64.b64encode("So far 中".encode()[:-1]).decode()))
    assert push.apns.texts(device) == ["New message"] * len(payloads) + ["half ?", "So far \ufffd"]


@pytest.mark.parametrize(
    ("mention", "notified"),
    [
        (None, ["dave"]),
        ({"uids": ["bob", "erin"]}, ["bob", "dave"]),
        ({"all": 1}, ["bob", "carol", "dave"]),
        ({"all": 0, "uids": [["bob"], {}, "carol"]}, ["carol", "dave"]),
        ({"uids": "bob"}, ["dave"]),
    ],
)
async def test_a_user_who_muted_the_chat_is_notified_only_if_mentioned(
    push: PushEnvironment, mention: Any, notified: list[str]
) -> None:
    devices = {uid: await push.register("apns", uid) for uid in ("bob", "carol", "dave", "erin")}
    payload = {"type": 1, "content": "look", "mention": mention}
    await push.deliver(offline_event(payload, to_uids=["bob", "carol", "dave"], muted_uids=["bob", "carol"]))
    assert [uid for uid, device in devices.items() if push.apns.texts(device)] == notified


async def test_a_mention_of_all_that_does_not_count_leaves_a_muted_chat_silent(push: PushEnvironment) -> None:
    devices = {uid: await push.register("apns", uid) for uid in ("bob", "dave")}
    payload = {"type": 1, "content": "look", "mention": {"all": 1}}
    await push.deliver(offline_event(payload, to_uids=["bob", "dave"], muted_uids=["bob"], mentions_all=False))
    assert [uid for uid, device in devices.items() if push.apns.texts(device)] == ["dave"]


async def test_a_group_whose_list_exceeds_a_mebibyte_is_notified(push: PushEnvironment) -> None:
    uids = [f"成员-{number}" for number in range(60_000)]
    device = await push.register("apns", uids[-1])
    await push.deliver(offline_event(to_uids=uids))
    assert push.apns.texts(device) == ["noon?"]


async def test_each_device_gets_a_message_once_despite_repeats_a_restart_and_a_failing_vendor(
    push: PushEnvironment,
) -> None:
    devices = {name: await push.register(name) for name in VENDORS}
    push.fcm.replies[devices["fcm"]["address"]] = [Reply(503)]
    event = offline_event()
    await asyncio.gather(*(push.deliver(event) for _ in range(3)))
    await push.start()
    await push.deliver(event)
    assert [push.vendors[name].texts(devices[name]) for name in VENDORS] == [["noon?"], [], ["noon?"]]
    await push.advance(15)
    await push.deliver(event)
    assert [push.vendors[name].texts(devices[name]) for name in VENDORS] == [["noon?"]] * 3


async def test_a_further_event_of_a_message_notifies_only_the_users_that_are_new(push: PushEnvironment) -> None:
    devices = {uid: await push.register("fcm", uid) for uid in ("bob", "carol", "dave", "erin")}
    # Bob's notification still waits when the further events arrive.
    push.fcm.replies[devices["bob"]["address"]] = [Reply(503)]
    event = offline_event(to_uids=["bob"])
    for uids in (["bob"], ["bob", "carol"], ["nobody"], ["carol"]):
        await push.deliver(event | {"to_uids": uids})
    await push.advance(15)
    await push.start()
    await push.deliver(event | {"to_uids": ["bob", "dave"]})
    await push.deliver([{"change": "recall", "message_idstr": event["message_idstr"]}], "msg.change")
    await push.deliver(event | {"to_uids": ["erin"]})
    assert [push.fcm.texts(device) for device in devices.values()] == [["noon?"]] * 3 + [[]]


async def test_a_stop_waits_for_requests_in_progress_so_that_they_are_not_repeated(push: PushEnvironment) -> None:
    device = await push.register("apns")
    push.apns.is_responding.clear()
    assert await push.post_event(offline_event()) == 200
    await until(lambda: push.apns.request_count)
    asyncio.get_running_loop().call_later(0.05, push.apns.is_responding.set)
    await push.start()
    await push.advance(15)
    assert (push.apns.texts(device), push.apns.request_count) == (["noon?"], 1)


async def test_a_full_queue_leaves_events_with_wukong(push: PushEnvironment, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "MAX_JOBS", 2)
    device = await push.register("fcm")
    push.fcm.replies[device["address"]] = [Reply(503)] * 2
    events = [offline_event(text) for text in "123"]
    await push.deliver(events[0])
    await push.deliver(events[1])
    assert [await push.post_event(event) for event in events] == [200, 200, 503]
    await push.advance(15)
    await push.deliver(events[2])
    assert sorted(push.fcm.texts(device)) == ["1", "2", "3"]


async def test_an_event_that_cannot_be_stored_is_not_acknowledged(push: PushEnvironment) -> None:
    device, event = await push.register("fcm"), offline_event()
    with closing(sqlite3.connect(push.database)) as db:
        db.execute("CREATE TRIGGER full BEFORE INSERT ON jobs BEGIN SELECT raise(ABORT, 'disk full'); END")
        assert await push.post_event(event) == 500
        db.execute("DROP TRIGGER full")
    await push.deliver(event)
    assert push.fcm.texts(device) == ["noon?"]


@pytest.mark.parametrize(
    ("change", "texts"), [("recall", []), ("erase", []), ("edit", ["New message"]), ("reaction", ["noon?"])]
)
async def test_a_waiting_notification_follows_the_changes_of_its_message(
    push: PushEnvironment, change: str, texts: list[str]
) -> None:
    device, event = await push.register("fcm"), offline_event()
    push.fcm.replies[device["address"]] = [Reply(503)]
    await push.deliver(event)
    await push.deliver([{"change": change, "message_idstr": event["message_idstr"]}], "msg.change")
    await push.advance(15)
    assert (push.fcm.texts(device), push.count("totals WHERE jobs = 0")) == (texts, 1)


async def test_a_recall_that_overtakes_its_message_prevents_the_notification(push: PushEnvironment) -> None:
    device, event = await push.register("fcm"), offline_event()
    await push.deliver([{"change": "recall", "message_idstr": event["message_idstr"]}], "msg.change")
    await push.deliver(event)
    assert push.fcm.texts(device) == []


async def test_a_text_is_deleted_once_it_is_sent_and_everything_else_after_a_day(
    push: PushEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    device, sent = await push.register("fcm"), offline_event()
    await push.deliver(sent)
    assert (push.count("notifications"), push.count("notified_users")) == (0, 1)
    push.fcm.replies[device["address"]] = [Reply(503)]
    await push.deliver(offline_event())
    monkeypatch.setattr(worker, "PRUNE_INTERVAL_S", 0.01)
    await push.start(push.write_config() | {"fcm": None})
    await push.advance(24 * 3600)
    assert [push.count(table) for table in ("jobs", "notifications", "notified_users")] == [0, 0, 0]
    await push.start()
    await push.deliver(sent)
    assert push.fcm.texts(device) == ["noon?"]


@pytest.mark.parametrize(
    ("chat", "name"), [({"parent_channel_type": 1}, "alice"), ({"parent_channel_type": 2}, "lunch")]
)
def test_a_reply_notifies_only_followers_and_opens_its_chat(chat: dict[str, int], name: str) -> None:
    thread = {
        "channel_id": "t1/2/7/Zw",
        "channel_type": 13,
        "parent_channel_id": "lunch",
        "thread_root_message_id": "7",
    }
    fields = offline_event(from_uid="alice", to_uids=["bob", "cy"], follower_uids=["cy"], **thread, **chat)
    event = msgspec.convert(fields, notification.OfflineEvent)
    assert notification.select_recipients(event) == {"cy"}
    opened = {"channel_id": name, "channel_type": str(chat["parent_channel_type"]), "thread_root_message_id": "7"}
    assert notification.build_notification(event).data.items() >= opened.items()
