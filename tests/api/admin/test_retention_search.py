"""The search for channels that exceed their policy: it misses none, reads little, and sets the job's pauses."""

import asyncio
from collections.abc import AsyncIterator
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from tests.api.calls import Api
from tests.api.retention_calls import G, keep, keep_type, run, write
from tests.support.clock import START_MS, FakeClock
from tests.support.seeds import seeds
from tests.support.stack import Stack, add_running_nodes
from tests.support.waiting import run_pending, until
from wukong.api.admin import retention_runs, retention_search
from wukong.api.admin.log_sizes import LogSizes
from wukong.api.data import channel_runs
from wukong.api.data.app_commands import AppCommands
from wukong.api.data.resumable_work import RunPosition, TimeBudget
from wukong.channel.commands import DIGEST_BYTES, EditMessage, ImportHistory, RestoreMessages, SendMessage, TrimMessages
from wukong.channel.permissions import SUCCESS
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Head
from wukong.constants import MESSAGE_ID_BASE_MS
from wukong.limits import DAY_MS

CHANNELS = [ChannelId(kind, f"g{number}") for kind in (2, 6) for number in range(12)]


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """One slot, so that pages have many channels."""
    async with Api(await Stack(slot_count=1).start()) as api:
        yield api


def old_message(seq: int, age_days: int) -> Message:
    message_id = (START_MS - MESSAGE_ID_BASE_MS - 1_000_000 + seq) << 22
    return Message(message_id, seq, 0, 0, "alice", "", START_MS // 1000 - age_days * 86_400, b"old")


async def change_randomly(api: Api, random: Random, seen: dict[ChannelId, list[Message]]) -> None:
    stack, channel = api.stack, random.choice(CHANNELS)
    messages, first_seq = stack.messages(channel), (stack.use_cases.slots.local_head(channel) or Head()).first_seq
    limits = {"days": random.randint(1, 4), "count": random.randint(1, 4), "bytes": random.randint(20, 150)}
    limits = dict(random.sample(sorted(limits.items()), random.choice((0, 1, 1, 1, 2))))
    match random.choice(("send",) * 6 + ("edit", "edit", "restore", "trim", "wait", "own", "clear", "default")):
        case "send":
            await stack.execute(0, SendMessage(channel, random.random() < 0.3, "alice", b"x" * 9, trusted=True))
            seen[channel] = stack.messages(channel)
        case "edit" if messages:
            last, payload = messages[-1], b"x" * random.randint(1, 120)
            ids = last.message_seq, last.message_id, last.version, f"edit {last.version}"
            assert (await stack.execute(0, EditMessage(channel, *ids, bytes(DIGEST_BYTES), payload))).reason == SUCCESS
        case "restore" if deleted := [each for each in seen.get(channel, ()) if each.message_seq < first_seq]:
            await stack.execute(0, RestoreMessages(channel, [random.choice(deleted)]))
        case "trim" if messages:
            await stack.execute(0, TrimMessages(channel, False, messages[0].message_seq))
        case "wait":
            stack.clock.ms += DAY_MS // 3
        case "own":
            # The policy of a missing group is refused if a channel of another type has its id.
            await api.post("/channel/info", {"channel_id": channel.id, "channel_type": channel.type})
            await keep(api, channel, **limits)
        case "clear":
            await api.post("/retention/clear", {"channel_id": channel.id, "channel_type": channel.type})
        case "default" if limits:
            await keep_type(api, channel.type, **limits)
        case "default":
            await api.post("/retention/default/clear", {"channel_type": channel.type})


async def visit_every_channel(stack: Stack) -> int:
    """Apply the policies without the search, and without remembered sizes. Returns the number of deleted messages."""
    slots = stack.use_cases.slots
    runs = retention_runs.RetentionRuns(slots, AppCommands(slots, is_enabled=False), LogSizes())
    unlimited = runs._new_run(TimeBudget(3_600), 0)
    return sum([(await runs._retire_channel(unlimited, each, RunPosition()))[0] for each in CHANNELS])


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(6)))
async def test_a_run_leaves_nothing_for_a_visit_of_every_channel(
    api: Api, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    print("seed", seed)
    random, seen, deleted_count = Random(seed), {}, 0
    monkeypatch.setattr(retention_search, "PAGE_CHANNELS", random.randint(1, 9))
    monkeypatch.setattr(retention_search, "_BATCH_MESSAGES", random.randint(1, 4))
    monkeypatch.setattr(retention_runs, "RUN_LIMIT_S", 3 * (seed % 2))
    for channel in random.sample(CHANNELS, 12):
        history = [old_message(seq, random.randint(0, 3)) for seq in sorted(random.sample(range(1, 12), 4))]
        await api.stack.execute(0, ImportHistory(channel, random.random() < 0.3, history, 0))
    for _ in range(40):
        for _ in range(12):
            await change_randomly(api, random, seen)
        deleted_count += (await run(api))[0]
        assert await visit_every_channel(api.stack) == 0
    assert deleted_count > 50


async def test_a_log_that_begins_within_a_gap_is_counted_and_deleted(api: Api) -> None:
    await api.stack.execute(0, ImportHistory(G, False, [old_message(1, 9), old_message(5, 8), old_message(6, 0)], 0))
    await api.stack.execute(0, TrimMessages(G, False, 1))
    [kept] = (await api.get("/retention/kept?days=5"))["kept"]
    assert (kept["oldest"], kept["beyond_channels"]) == (old_message(5, 8).timestamp, 1)
    await keep_type(api, 2, days=5)
    await run(api)
    assert [each.message_seq for each in api.stack.messages(G)] == [6]


def record_calls(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> list[Any]:
    """Return a list that gets the first argument of each call of a method."""
    calls, method = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args, **options: calls.append(args[0]) or method(*args, **options))
    return calls


@pytest.mark.slow
@pytest.mark.parametrize("has_own_policies", [False, True])
async def test_a_run_with_nothing_due_reads_one_message_per_log_in_one_batch(
    api: Api, has_own_policies: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = {"days": 1, "count": 3, "bytes": 1_000}
    for channel in CHANNELS:
        await write(api, 3, channel=channel)
        await (keep(api, channel, **limits) if has_own_policies else keep_type(api, channel.type, **limits))
    await run(api)
    scans, batches = (record_calls(monkeypatch, api.stack.store, name) for name in ("scan", "get_many"))
    assert await run(api) == (0, 1)
    messages = api.stack.node.generations.prefix(0) + row_keys.MESSAGE
    assert (len(scans), [len(keys) for keys in batches if keys[0].startswith(messages)]) == (1, [len(CHANNELS)])


async def test_a_cold_store_reads_the_oldest_messages_in_a_thread(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for channel in CHANNELS[:5]:
        await write(api, 1, channel=channel)
    await keep_type(api, 2, days=1)
    monkeypatch.setattr(api.stack.store, "is_cold", lambda: True)
    batches = record_calls(monkeypatch, api.stack.store, "get_many_in_thread")
    assert await run(api) == (0, 1)
    assert [len(keys) for keys in batches] == [5]


# -- pauses of the background job --


@pytest.mark.slow
@pytest.mark.parametrize(("search_s", "pause_s"), [(1, 600), (100, 2_000), (10_000, 86_400)])
async def test_the_job_pauses_in_proportion_to_its_search_until_a_default_changes(
    api: Api, monkeypatch: pytest.MonkeyPatch, search_s: int, pause_s: int
) -> None:
    """Each pass finds nothing in one channel, and deletes for a long time in another."""
    clock, runs = FakeClock(), api.stack.use_cases.retention
    began_s, ended_s, is_done = [], [], asyncio.Event()

    async def sleep(duration_s: float) -> None:
        clock.ms += int(duration_s * 1_000)
        await asyncio.sleep(0)

    async def find(*_: object, **__: object) -> AsyncIterator[tuple[list[ChannelId], bytes]]:
        began_s.append(clock.ms // 1_000)
        yield CHANNELS[:2], b""
        ended_s.append(clock.ms // 1_000)
        if len(ended_s) == 3:
            await keep_type(api, 2, days=1)
        if len(ended_s) == 4:
            is_done.set()

    async def retire(_: object, channel: ChannelId, __: object) -> tuple[int, None]:
        count = CHANNELS.index(channel)
        await sleep(5_000 if count else search_s)
        return count, None

    loop = SimpleNamespace(time=lambda: clock.ms // 1_000)
    monkeypatch.setattr(channel_runs, "asyncio", SimpleNamespace(get_running_loop=lambda: loop))
    monkeypatch.setattr(retention_runs, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(retention_runs, "find_due_channels", find)
    monkeypatch.setattr(runs, "_retire_channel", retire)
    job = asyncio.create_task(runs.run_periodically(600))
    try:
        await asyncio.wait_for(is_done.wait(), 30)
    finally:
        job.cancel()
    assert [began - ended for ended, began in zip(ended_s[:3], began_s[1:4], strict=True)] == [pause_s, pause_s, 600]


async def test_the_only_leader_of_three_nodes_deletes_in_three_channels_at_a_time(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs, begun, go_on = api.stack.use_cases.retention, [], asyncio.Event()

    async def find(*_: object, **__: object) -> AsyncIterator[tuple[list[ChannelId], bytes]]:
        yield [ChannelId(2, f"g{number}") for number in range(5)], b""

    async def retire(_: object, channel: ChannelId, __: object) -> tuple[int, None]:
        begun.append(channel)
        await go_on.wait()
        return 1, None

    monkeypatch.setattr(retention_runs, "find_due_channels", find)
    monkeypatch.setattr(runs, "_retire_channel", retire)
    add_running_nodes(api.stack, 2)
    job = asyncio.create_task(runs._run_pass())
    await until(lambda: begun)
    await run_pending()
    assert len(begun) == 3
    go_on.set()
    await job
