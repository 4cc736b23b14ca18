"""Retention policies and erasures over the HTTP API."""

import asyncio
from base64 import b64encode
from collections.abc import Collection
from typing import Any

import pytest

from tests.api.calls import GROUP, OK, Api
from tests.api.retention_calls import OTHER, G, keep, keep_type, run, write
from tests.support.clock import START_MS
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.api.admin import erasing, retention, retention_runs
from wukong.api.data.channel_runs import ChannelRun
from wukong.api.data.full_scan import MessageQuery
from wukong.api.data.resumable_work import RunPosition, parse_cursor
from wukong.api.use_cases import UseCases
from wukong.channel.commands import EraseMessages, ImportMessages, PutRetention, RetentionPolicy, TrimMessages
from wukong.channel.messages.deletion.retention import MESSAGES_PER_COMMAND, message_size_bytes
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.constants import MESSAGE_ID_BASE_MS
from wukong.limits import DAY_MS, HOUR_MS
from wukong.util.aging import Aging, AgingRecord

ERASED = b'{"type":0}'


def seqs(api: Api, channel: ChannelId = G, *, is_cmd: bool = False) -> list[int]:
    return [message.message_seq for message in api.stack.messages(channel, is_cmd=is_cmd)]


def payloads(api: Api, channel: ChannelId = G, *, is_cmd: bool = False) -> list[bytes]:
    return [message.payload for message in api.stack.messages(channel, is_cmd=is_cmd)]


# -- limits of a policy --


async def test_each_log_keeps_its_newest_messages_up_to_a_count(api: Api) -> None:
    await write(api, 10)
    await write(api, 5, flags=4)
    await keep(api, count=3)
    assert [await run(api, G), await run(api, G)] == [(9, 1), (0, 1)]
    assert (seqs(api), seqs(api, is_cmd=True)) == ([8, 9, 10], [3, 4, 5])


@pytest.mark.parametrize(("spare", "kept"), [(0, [4, 5, 6]), (-1, [5, 6]), (1, [4, 5, 6])])
async def test_the_newest_messages_are_kept_up_to_a_size(api: Api, spare: int, kept: list[int]) -> None:
    await write(api, 6)
    await keep(api, bytes=3 * message_size_bytes(api.stack.messages(G)[0]) + spare)
    await run(api, G)
    assert seqs(api) == kept
    # The log is measured again after a new message.
    await write(api, 1)
    assert await run(api, G) == (1, 1)
    await keep(api, bytes=message_size_bytes(api.stack.messages(G)[0]))
    assert seqs(api)[:-1] == kept[1:] and await run(api, G) == (len(kept) - 1, 1)


async def test_the_maximum_age_applies_to_all_channels_without_a_policy(stack: Stack) -> None:
    stack.use_cases = UseCases(stack.node, stack.use_cases.local_connections, retention_max_age_ms=HOUR_MS)
    channels = [G, ChannelId(6, "news"), OTHER, ChannelId(4, "of-a-type-with-a-policy")]
    async with Api(stack) as api:
        await keep(api, OTHER)
        await keep_type(api, 4, days=1)
        for later_ms in (HOUR_MS, 1_000):
            for channel in channels:
                await write(api, 1, channel=channel)
            stack.clock.ms += later_ms
        await stack.use_cases.retention._run_pass()
        assert [seqs(api, channel) for channel in channels] == [[2], [2], [1, 2], [1, 2]]
        assert (await api.get("/retention"))["max_age_s"] == 3_600


async def test_the_maximum_age_deletes_nothing_during_an_import(stack: Stack) -> None:
    stack.use_cases = UseCases(stack.node, stack.use_cases.local_connections, retention_max_age_ms=HOUR_MS)
    async with Api(stack) as api:
        old = {
            "message_seq": 1,
            "message_id": 7,
            "timestamp": START_MS // 1_000 - 7_200,
            "from_uid": "ann",
            "payload": "aGk=",
        }
        await api.post("/import/messages", {**GROUP, "messages": [old]})
        await stack.use_cases.retention._run_pass()
        assert seqs(api) == [1]
        await write(api, 1, channel=OTHER)
        await stack.use_cases.retention._run_pass()
        assert (seqs(api), seqs(api, OTHER)) == ([], [1])


async def test_old_messages_are_deleted_even_in_an_idle_slot(api: Api) -> None:
    clock = api.stack.clock
    await write(api, 3)
    clock.ms += DAY_MS
    await write(api, 2)
    await keep(api, days=2)
    gone = []
    for later_ms in (DAY_MS, 1_000, DAY_MS):
        clock.ms += later_ms
        gone.append((await run(api, G))[0])
    assert (gone, seqs(api)) == ([0, 3, 2], [])


async def test_a_clock_that_has_jumped_deletes_by_age_only_after_an_operator_confirms_it(api: Api) -> None:
    await write(api, 5)
    await keep(api, days=1, count=3)
    clock = api.stack.clock
    api.stack.use_cases.slots.aging = Aging(clock, AgingRecord(clock.now_ms()))
    clock.jump(365 * DAY_MS)
    await api.stack.use_cases.retention._run_pass()
    await run(api, G)
    assert seqs(api) == [3, 4, 5]
    assert (await api.post("/retention/confirm_clock", {"now_ms": START_MS}))["differing"]
    await run(api, G)
    assert seqs(api) == [3, 4, 5]
    assert await api.post("/retention/confirm_clock", {"now_ms": clock.now_ms()}) == {"differing": [], "away": []}
    await run(api, G)
    assert seqs(api) == []


async def test_a_recent_message_keeps_older_ones_behind_it(api: Api) -> None:
    """Times of imported messages need not increase. A recent message protects all later ones."""
    base = (START_MS - MESSAGE_ID_BASE_MS - 1_000_000) << 22
    messages = [
        Message(base + (seq << 22), seq, 0, 0, "alice", "", START_MS // 1000 - age * 86_400, b"old")
        for seq, age in enumerate([9, 8, 1, 9, 0], 1)
    ]
    await api.stack.execute("g", ImportMessages(G, False, messages))
    await keep(api, days=5)
    await run(api, G)
    assert seqs(api) == [3, 4, 5]


async def test_a_message_from_the_future_is_deleted_with_the_next_one_that_is_due(api: Api) -> None:
    base = (START_MS - MESSAGE_ID_BASE_MS - 1_000_000) << 22
    messages = [
        Message(base + (seq << 22), seq, 0, 0, "alice", "", START_MS // 1000 - age * 86_400, b"old")
        for seq, age in enumerate([-400, 9, -400, 1], 1)
    ]
    await api.stack.execute("g", ImportMessages(G, False, messages))
    await keep(api, days=5)
    await api.stack.use_cases.retention._run_pass()
    assert seqs(api) == [3, 4]


@pytest.mark.slow
async def test_long_logs_take_several_commands(api: Api) -> None:
    count = 3 * MESSAGES_PER_COMMAND
    await write(api, count + 1)
    await keep(api, count=1)
    assert await run(api, G) == (count, 1)
    assert api.stack.commands(TrimMessages) == 3
    api.stack.clock.ms += 2 * DAY_MS
    await write(api, count)
    await keep(api, days=1)
    api.stack.clock.ms += 2 * DAY_MS
    assert await run(api, G) == (count + 1, 1)
    assert api.stack.commands(TrimMessages) == 3 + 4


# -- precedence of policies --


async def test_a_channels_own_policy_replaces_the_default_of_its_type(api: Api) -> None:
    for channel in (G, OTHER):
        await write(api, 5, channel=channel)
    await keep_type(api, 4, count=1)
    await api.post("/channel", {"channel_id": "g", "channel_type": 4})
    await keep(api, ChannelId(4, "g"), count=1)
    assert await run(api) == (0, 1), "of another type"
    await keep_type(api, 2, count=2)
    await keep(api)
    await run(api)
    assert (seqs(api), seqs(api, OTHER)) == ([1, 2, 3, 4, 5], [4, 5])
    assert await api.post("/retention/clear", GROUP) == OK
    assert await run(api, OTHER) == (0, 1)
    assert await run(api) == (3, 1)
    assert await api.post("/retention/default/clear", {"channel_type": 2}) == OK
    await write(api, 5)
    assert await run(api) == (0, 1)


async def test_the_uids_of_a_chat_of_two_may_be_in_any_order(api: Api) -> None:
    stored = person_id("alice", "bob")
    await keep(api, ChannelId(1, "@".join(reversed(stored.split("@")))), days=1)
    assert (await api.get(f"/retention?channel_id={stored}&channel_type=1"))["own"]


async def test_a_channel_is_shown_with_its_policy_and_the_seq_ranges_of_its_logs(api: Api) -> None:
    path = "/retention?channel_id=g&channel_type=2"
    expected = {**GROUP, "policy": None, "own": False, "first_seq": 1, "last_seq": 0}
    expected |= {"first_command_seq": 1, "last_command_seq": 0}
    assert await api.get(path) == expected
    await write(api, 3)
    await write(api, 1, flags=4)
    await keep_type(api, 2, count=1)
    await run(api, G)
    policy = {"days": 0, "count": 1, "bytes": 0}
    expected |= {"policy": policy, "first_seq": 3, "last_seq": 3, "last_command_seq": 1}
    assert await api.get(path) == expected
    await keep(api, days=9)
    assert await api.get(path) == expected | {"policy": {"days": 9, "count": 0, "bytes": 0}, "own": True}


@pytest.mark.slow
async def test_all_policies_are_listed(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    assert await api.get("/retention") == {"policies": [], "more": False}
    for n in range(150):
        await keep(api, ChannelId(2, f"g{n}"), days=1)
    await keep_type(api, 9, days=2)
    found = await api.get("/retention")
    assert found["policies"][0] == {"channel_id": "", "channel_type": 9, "days": 2, "count": 0, "bytes": 0}
    assert {each["channel_id"] for each in found["policies"][1:]} == {f"g{n}" for n in range(150)}
    assert found["more"] is False
    monkeypatch.setattr(retention, "LISTED_LIMIT_COUNT", 3)
    found = await api.get("/retention")
    assert (len(found["policies"]), found["more"]) == (3, True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/retention/set", {"channel_type": 2, "count": 1}),
        ("/retention/set", {"channel_id": " ", "channel_type": 2, "count": 1}),
        ("/retention/set", {"channel_id": "g", "channel_type": 0, "count": 1}),
        ("/retention/set", {"channel_id": "g", "channel_type": 256, "count": 1}),
        *(("/retention/set", {**GROUP, **limits}) for limits in ({"count": -1}, {"days": -1}, {"days": 36_501})),
        ("/retention/set", {**GROUP, "count": "1"}),
        ("/retention/set", {**GROUP, "count": 1 << 70}),
        # Misspelt, it would mean that everything is kept.
        ("/retention/set", {**GROUP, "day": 1}),
        ("/retention/set", {"channel_id": "alice", "channel_type": 1, "count": 1}),
        ("/retention/default/set", {**GROUP, "count": 1}),
        ("/retention/default/set", {"channel_type": 2, "days": -1}),
        ("/retention/default/set", {"channel_type": -1, "count": 1}),
        ("/retention/run", {"channel_type": 2}),
        *(("/retention/run", {"cursor": each}) for each in ("x", "1.2", "1.zz.0.0", "-1..0.0", "0..0.-3", "0..0.x")),
        ("/retention/run", [1]),
        ("/erase", {}),
        ("/erase", {"uid": ""}),
        ("/erase", {"uid": " "}),
        # Misspelt, it would erase everything the user wrote anywhere.
        ("/erase", {"uid": "alice", "channel": "g"}),
        ("/erase", {"uid": "alice", "channel_type": 2}),
    ],
)
async def test_invalid_requests_are_refused(api: Api, path: str, body: Any) -> None:
    await write(api, 1)
    await api.refused(path, body)
    assert payloads(api) == [b"000"]
    assert await api.get("/retention") == {"policies": [], "more": False}


async def test_a_request_without_a_body_names_the_missing_field(api: Api) -> None:
    assert "missing required field `uid`" in await api.refused("/erase", raw=b"")
    assert await api.post("/retention/run", raw=b"") == {"retired": 0, "cursor": ""}


# -- runs --


@pytest.mark.slow
@pytest.mark.parametrize("by_type", [False, True])
@pytest.mark.usefixtures("idle_time")
async def test_a_run_stops_after_its_time_limit_and_continues_with_the_cursor(
    api: Api, by_type: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The time is a count of turns of the event loop, and enough for a few channels.
    monkeypatch.setattr(retention_runs, "RUN_LIMIT_S", 0.000_1)
    channels = [ChannelId(2, f"g{n}") for n in range(20)]
    for channel in channels:
        await write(api, 3, channel=channel)
        if not by_type:
            await keep(api, channel, count=1)
    if by_type:
        await keep_type(api, 2, count=1)
    total, requests = await run(api)
    assert total == 40 and requests > 1
    assert [seqs(api, channel) for channel in channels] == [[3]] * 20


async def test_a_run_without_time_still_makes_progress(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention_runs, "RUN_LIMIT_S", 0.0)
    monkeypatch.setattr(erasing, "RUN_LIMIT_S", 0.0)
    await write(api, 2 * MESSAGES_PER_COMMAND)
    await keep(api, count=1)
    first = await api.post("/retention/run", GROUP)
    assert (first["retired"], bool(first["cursor"])) == (MESSAGES_PER_COMMAND, True)
    assert await run(api, G) == (MESSAGES_PER_COMMAND - 1, 1)
    assert await api.post("/erase", {"uid": "alice"}) == {"erased": 0, "cursor": "1..0.0"}


@pytest.mark.parametrize("limit", ["days", "count", "bytes"])
@pytest.mark.parametrize(
    ("changed_id", "policy"),
    [("", None), ("", RetentionPolicy(days=99)), ("g", RetentionPolicy())],
    ids=["removed", "lengthened", "overridden"],
)
async def test_a_run_stops_after_its_batch_if_the_policy_changes_through_any_node(
    api: Api, monkeypatch: pytest.MonkeyPatch, limit: str, changed_id: str, policy: RetentionPolicy | None
) -> None:
    stack = api.stack
    monkeypatch.setattr(retention_runs, "first_removals", lambda state, channel, messages: messages[:2])
    await write(api, 6)
    await write(api, 6, flags=4)
    stack.clock.ms += 2 * DAY_MS
    await keep_type(api, 2, **{limit: 1})
    barrier, changed_slot = stack.node.barrier, stack.node.slot(changed_id) if changed_id else 0

    async def learn_of_change(slots: Collection[int], timeout_s: float) -> None:
        """Another node has confirmed the change after the first batch, and only a barrier brings it here."""
        if stack.commands(TrimMessages) and changed_slot in slots:
            await stack.execute(changed_slot, PutRetention(ChannelId(2, changed_id), policy))
        await barrier(slots, timeout_s)

    monkeypatch.setattr(stack.node, "barrier", learn_of_change)
    assert await run(api, G) == (2, 1)


def test_a_run_position_survives_its_cursor() -> None:
    for position in (RunPosition(), RunPosition(3, b"\x02\x00\x01g", True, 77)):
        assert parse_cursor(str(position)) == position


@pytest.mark.slow
async def test_only_the_leader_of_a_slot_applies_policies(api: Api) -> None:
    stack = api.stack
    await write(api, 5)
    await write(api, 5, channel=OTHER)
    await keep_type(api, 2, count=1)
    slots = {channel: stack.node.slot(channel.id) for channel in (G, OTHER)}
    assert slots[G] != slots[OTHER]
    leads = stack.node.leads
    stack.node.leads = lambda slot: slot != slots[OTHER] and leads(slot)  # type: ignore[method-assign]
    work = asyncio.create_task(stack.use_cases.retention.run_periodically(0.01))
    try:
        await until(lambda: stack.commands(TrimMessages) > 0)
        assert (seqs(api), len(seqs(api, OTHER))) == ([5], 5)
        stack.node.leads = leads  # type: ignore[method-assign]
        await until(lambda: stack.commands(TrimMessages) > 1)
    finally:
        work.cancel()
    assert seqs(api, OTHER) == [5]


async def test_an_error_in_one_slot_does_not_stop_the_background_job(
    api: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    stack, work = api.stack, api.stack.use_cases.retention
    await write(api, 5)
    await keep(api, count=1)
    whole = ChannelRun.in_whole_slot
    broken = (stack.node.slot("g") - 1) % stack.node.slot_count

    async def fail_in_one_slot(run: ChannelRun, slot: int, parallel_count: int) -> None:
        if slot == broken:
            raise RuntimeError("boom")
        await whole(run, slot, parallel_count)

    monkeypatch.setattr(ChannelRun, "in_whole_slot", fail_in_one_slot)
    running = asyncio.create_task(work.run_periodically(0.01))
    try:
        await until(lambda: stack.commands(TrimMessages) > 0 and "boom" in caplog.text)
    finally:
        running.cancel()


# -- erasing --


@pytest.mark.slow
async def test_a_users_messages_in_a_channel_can_be_erased(api: Api) -> None:
    await write(api, 3)
    await write(api, 3, uid="bob")
    await write(api, 2, flags=4)
    await write(api, 3, channel=OTHER)
    assert await api.post("/erase", {"uid": "alice", **GROUP}) == {"erased": 5, "cursor": ""}
    assert await api.post("/erase", {"uid": "alice", **GROUP}) == {"erased": 0, "cursor": ""}
    commands = (getattr(each, "command", each) for each in api.stack.committed())
    assert sum(type(each) is EraseMessages and bool(each.seqs) for each in commands) == 2, (
        "erased messages need no further command"
    )
    assert payloads(api) == [ERASED] * 3 + [b"000", b"001", b"002"]
    assert payloads(api, is_cmd=True) == [ERASED] * 2
    assert payloads(api, OTHER) == [b"000", b"001", b"002"]
    [erased] = (await api.post("/messages", {**GROUP, "message_seqs": [1]}))["messages"]
    assert erased["header"] == {"no_persist": 0, "red_dot": 0, "sync_once": 0}
    assert (erased["client_msg_no"], erased["setting"], erased["from_uid"]) == ("", 0, "alice")


@pytest.mark.slow
@pytest.mark.parametrize("limit_s", [3.0, 0.002])
async def test_a_users_messages_in_all_channels_can_be_erased(
    api: Api, limit_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasing, "RUN_LIMIT_S", limit_s)
    channels = [ChannelId(2, f"g{n}") for n in range(80)]
    for channel in channels:
        await write(api, 1, channel=channel)
        await write(api, 1, uid="bob", channel=channel)
    await write(api, 3 * MESSAGES_PER_COMMAND, channel=channels[0])
    pair = ChannelId(1, person_id("alice", "bob"))
    await api.stack.client_sends(pair, "alice")
    assert (await run(api, path="/erase", uid="alice"))[0] == 81 + 3 * MESSAGES_PER_COMMAND
    assert [payloads(api, channel) for channel in channels[1:]] == [[ERASED, b"000"]] * 79
    assert payloads(api, pair) == [ERASED]


@pytest.mark.slow
async def test_messages_with_many_mentions_are_erased_in_more_commands(api: Api) -> None:
    payload = b'{"mention": {"uids": [%b]}}' % b",".join(b'"u%d"' % number for number in range(100))
    for _ in range(MESSAGES_PER_COMMAND):
        await api.post("/message/send", {**GROUP, "from_uid": "alice", "payload": b64encode(payload).decode()})
    assert (await run(api, path="/erase", uid="alice"))[0] == MESSAGES_PER_COMMAND
    assert api.stack.commands(EraseMessages) > 5


@pytest.mark.slow
async def test_an_erasure_reads_only_channels_in_which_the_user_wrote(api: Api) -> None:
    await write(api, 1)
    await write(api, 5 * MESSAGES_PER_COMMAND, uid="bob")
    await api.post("/erase", {"uid": "alice"})
    assert api.stack.commands(EraseMessages) == 1


# -- what a run costs --


async def test_a_run_does_not_evict_heads_from_the_cache_of_apply(api: Api) -> None:
    await write(api, 5)
    await keep_type(api, 2, days=1, count=1_000, bytes=1 << 30)
    state = api.stack.node.state_of("g")
    state._heads.clear()
    assert await run(api) == (0, 1)
    assert not state._heads


# -- what readers see --


async def test_deleted_messages_are_in_no_list(api: Api) -> None:
    await api.stack.use_cases.members.put_members(G, ["alice", "bob"])
    await write(api, 5)
    scan, sync = api.stack.use_cases.full_scan, {"uid": "bob", "msg_count": 9}
    await keep(api, count=2)
    await run(api, G)
    [chat] = await api.post("/conversation/sync", sync)
    assert (chat["unread"], [message["message_seq"] for message in chat["recents"]]) == (2, [5, 4])
    for query in (MessageQuery(channel=G), MessageQuery()):
        found, total = await scan.find_messages(query)
        assert ([each.message_seq for each in found], total) == ([5, 4], 2)
    await keep(api, bytes=1)
    await run(api, G)
    assert await api.post("/conversation/sync", sync) == []
    assert await api.post("/conversation/channels", {"uid": "bob"}) == [GROUP]
    assert await scan.find_messages(MessageQuery()) == ([], 0)
    await write(api, 1)
    [chat] = await api.post("/conversation/sync", sync)
    assert (chat["unread"], chat["last_msg_seq"]) == (1, 6)
