import asyncio
from collections.abc import Sequence
from random import Random

import pytest

from tests.client.conftest import QUICK
from tests.support.fake_server import GROUP, FakeServer, FakeSyncProvider, as_message
from wukong.client import ApiUnavailable, Client, Message, State, SyncRefused, connect
from wukong.client.catch_up.recovery import PAGE_COUNT, Recovery, Start
from wukong.client.receive_buffer import ReceiveBuffer
from wukong.constants import ChannelType


class Commands:
    """A command provider with the unconfirmed command messages of one user."""

    def __init__(self, server: FakeServer) -> None:
        self.server = server
        self.read_seq = 0
        self.taken: list[int] = []
        self._given = 0

    async def commands(self, limit: int) -> Sequence[Message]:
        rows = [row for row in self.server.channel("g", GROUP).commands if row.seq > self.read_seq][:limit]
        self._given = rows[-1].seq if rows else 0
        return [as_message(row, "g", GROUP) for row in rows]

    async def commands_taken(self, last_seq: int) -> None:
        self.taken.append(last_seq)
        self.read_seq = self._given
        self.server.changed.set()


async def seqs(client: Client, count: int) -> list[int]:
    return [(await anext(client)).message_seq for _ in range(count)]


async def fill(server: FakeServer, count: int, *, channel_type: int = GROUP, flags: int = 2) -> None:
    server.channel("g", channel_type).members.add("b")
    for _ in range(count):
        await server.store("g", channel_type, "x", b"m", flags=flags)


async def go_offline(server: FakeServer, client: Client) -> None:
    """Cut the client's connection and stop live deliveries."""
    server.silent_for = {client.uid}
    (await server.until_logged_in(client.uid)).cut()


async def test_recovery_fetches_all_pages(server: FakeServer) -> None:
    await fill(server, 2 * PAGE_COUNT + 7)
    async with connect(server.tcp, "b", sync=server.provider("b"), positions={("g", GROUP): 0}) as b:
        assert await seqs(b, 2 * PAGE_COUNT + 7) == list(range(1, 2 * PAGE_COUNT + 8))
    assert [pull[2] for pull in server.pulls] == [0, PAGE_COUNT, 2 * PAGE_COUNT]


async def test_recovery_with_a_full_last_page(server: FakeServer) -> None:
    await fill(server, PAGE_COUNT)
    async with connect(server.tcp, "b", sync=server.provider("b"), positions={("g", GROUP): 0}) as b:
        await seqs(b, PAGE_COUNT)
        await b.wait_for(State.SYNCED)
    assert len(server.pulls) == 1


async def test_messages_missing_in_the_history_are_skipped(server: FakeServer) -> None:
    await fill(server, 2 * PAGE_COUNT)
    rows = server.channel("g", GROUP).messages
    rows[:] = [row for row in rows if row.seq % 7]
    expected = [row.seq for row in rows]
    async with connect(server.tcp, "b", sync=server.provider("b"), positions={("g", GROUP): 0}) as b:
        assert await seqs(b, len(expected)) == expected


async def test_transient_provider_errors_are_retried(server: FakeServer) -> None:
    sync = server.provider("b")
    async with connect(server.tcp, "b", sync=sync, backoff=QUICK, random=Random(1)) as b:
        await fill(server, 1)
        await seqs(b, 1)
        await go_offline(server, b)
        await fill(server, 3)
        sync.fail = [ApiUnavailable("http://x", "/y", "down"), OSError("down"), TimeoutError()]
        assert await seqs(b, 3) == [2, 3, 4]
    assert sync.fail == []


async def test_messages_refused_by_the_provider_are_skipped(server: FakeServer) -> None:
    sync = server.provider("b")
    async with connect(server.tcp, "b", sync=sync, positions={("g", GROUP): 0}, gap_wait_s=0) as b:
        await b.wait_for(State.SYNCED)
        sync.fail = [SyncRefused("no")]
        server.silent_for = {"b"}
        await fill(server, 2)
        server.silent_for = set()
        await fill(server, 1)
        assert await seqs(b, 1) == [3]


async def test_live_messages_without_a_channel_list(server: FakeServer) -> None:
    sync = server.provider("b")
    async with connect(server.tcp, "b", sync=sync, backoff=QUICK, gap_wait_s=0) as b:
        await b.wait_for(State.SYNCED)
        await go_offline(server, b)
        sync.fail = [SyncRefused("no")]
        await server.until_logged_in("b", 2)
        await b.wait_for(State.SYNCED)
        server.silent_for = set()
        await fill(server, 1)
        assert await seqs(b, 1) == [1]


async def test_open_raises_if_loading_positions_is_refused(server: FakeServer) -> None:
    sync = server.provider("b")
    sync.fail = [SyncRefused("a manager token is needed")]
    with pytest.raises(SyncRefused):
        await connect(server.tcp, "b", sync=sync)


@pytest.mark.parametrize("channel_type", [ChannelType.TEMP, ChannelType.LIVE])
async def test_unlisted_channel_types_are_recovered(server: FakeServer, channel_type: int) -> None:
    class Listed(FakeSyncProvider):
        async def channels(self) -> list[object]:  # type: ignore[override]
            return []

    async with connect(server.tcp, "b", sync=Listed(server, "b"), backoff=QUICK) as b:
        await b.wait_for(State.SYNCED)
        await fill(server, 2, channel_type=channel_type)
        assert await seqs(b, 2) == [1, 2]
        await go_offline(server, b)
        await fill(server, 3, channel_type=channel_type)
        assert await seqs(b, 3) == [3, 4, 5]


async def test_an_unlisted_channel_skips_messages_that_its_history_lacks_without_asking_again(server):
    await fill(server, 5, channel_type=ChannelType.TEMP)
    del server.channel("g", ChannelType.TEMP).messages[2]

    class Unlisted(FakeSyncProvider):
        async def channels(self):
            return []

    async with connect(server.tcp, "b", sync=Unlisted(server, "b"), positions={("g", ChannelType.TEMP): 1}) as b:
        assert await seqs(b, 3) == [2, 4, 5]
        await b.wait_for(State.SYNCED)
    assert len(server.pulls) == 1


async def test_channels_recover_concurrently(server: FakeServer) -> None:
    async with connect(server.tcp, "b", sync=server.provider("b"), backoff=QUICK) as b:
        await b.wait_for(State.SYNCED)
        await go_offline(server, b)
        for each in range(60):
            server.channel(f"g{each}", GROUP).members.add("b")
            for _ in range(3):
                await server.store(f"g{each}", GROUP, "x", b"")
        received = [await anext(b) for _ in range(180)]
    for each in range(60):
        assert [message.message_seq for message in received if message.channel_id == f"g{each}"] == [1, 2, 3]


async def test_missed_commands_are_delivered_and_confirmed(server: FakeServer) -> None:
    commands = Commands(server)
    async with connect(server.tcp, "b", commands=commands, backoff=QUICK) as b:
        await fill(server, 2, flags=4)
        assert await seqs(b, 2) == [1, 2]
        await go_offline(server, b)
        await fill(server, 3, flags=4)
        received = [await anext(b) for _ in range(2)]
        assert [message.message_seq for message in received] == [3, 4]
        assert all(message.sync_once for message in received)
        assert commands.taken == []
        assert await seqs(b, 1) == [5]
        await server.until(lambda: commands.taken == [5])


async def test_live_command_waits_for_missed_ones(server: FakeServer) -> None:
    commands = Commands(server)
    async with connect(server.tcp, "b", commands=commands, backoff=QUICK, gap_wait_s=0, ack="received") as b:
        await fill(server, 1, flags=4)
        await seqs(b, 1)
        await server.until(lambda: len(server.recvacks) == 1)
        gate = asyncio.Event()
        give = commands.commands

        async def held_back(limit: int) -> Sequence[Message]:
            await gate.wait()
            return await give(limit)

        commands.commands = held_back  # type: ignore[method-assign]
        await go_offline(server, b)
        await fill(server, 2, flags=4)
        await server.until_logged_in("b", 2)
        await b.wait_for(State.SYNCED)
        server.silent_for = set()
        await fill(server, 1, flags=4)
        # The client has received it, but holds it back.
        await server.until(lambda: len(server.recvacks) == 2)
        gate.set()
        assert await seqs(b, 3) == [2, 3, 4]


@pytest.mark.parametrize(("start", "expected"), [("now", [4]), ("unread", [1, 2, 3, 4])])
async def test_unconfirmed_commands_depend_on_the_start_option(
    server: FakeServer, start: Start, expected: list[int]
) -> None:
    await fill(server, 3, flags=4)
    async with connect(server.tcp, "b", commands=Commands(server), start=start) as b:
        await b.wait_for(State.SYNCED)
        await fill(server, 1, flags=4)
        assert await seqs(b, len(expected)) == expected


async def test_a_recovery_ends_without_an_error_if_a_restore_resets_its_channel(server):
    await fill(server, 2)
    buffer = ReceiveBuffer(limit_count=10, channels_limit_count=10, on_gap=lambda _: None)
    options = {"commands": None, "start": "now", "gap_wait_s": 0, "is_own": lambda _: False, "random": Random(1)}
    recovery = Recovery(buffer, provider=server.provider("b"), **options)
    async with asyncio.TaskGroup() as tasks:
        recovery.attach(tasks)
        buffer.start(("g", GROUP, False), 0)
        recovery.fetch_later(("g", GROUP, False), 2, 0)
        buffer.forget_channels()
    assert server.pulls == []


async def test_gap_is_fetched_once(server: FakeServer) -> None:
    await fill(server, 9)
    sync = server.provider("b")
    box = ReceiveBuffer(limit_count=100, channels_limit_count=100, on_gap=lambda key: recovery.fetch_gap(key))  # noqa: PLW0108 -- defined below
    recovery = Recovery(
        box, provider=sync, commands=None, start="now", gap_wait_s=0, is_own=lambda message: False, random=Random(1)
    )
    key = ("g", GROUP, False)
    box.start(key, 0)
    async with asyncio.TaskGroup() as tasks:
        recovery.attach(tasks)
        box.awaits_positions = False
        for row in server.channel("g", GROUP).messages[3:]:
            box.add(key, as_message(row, "g", GROUP), 1)
            recovery.fetch_gap(key)
    assert [delivery.message.message_seq for _, delivery in box._ready] == list(range(1, 10))
    assert server.pulls == [("g", GROUP, 0)]


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("first_seq", [3, 4, 7])
@pytest.mark.parametrize("is_own", [False, True])
async def test_a_message_before_the_list_hides_no_reused_seq(server, first_seq, is_own, is_interrupted):
    await fill(server, 7)
    key, rows = ("g", GROUP, False), [as_message(row, "g", GROUP) for row in server.channel("g", GROUP).messages]
    box = ReceiveBuffer(limit_count=100, channels_limit_count=10, on_gap=lambda _: None)
    options = {"commands": None, "start": "now", "gap_wait_s": 0, "is_own": lambda _: False, "random": Random(1)}
    recovery = Recovery(box, provider=server.provider("b"), has_exact_ids=True, **options)
    # The client has got to seq 5, but the server has kept only two messages.
    box.sent(key, 5, rows[2].message_id - 1)
    async with asyncio.TaskGroup() as tasks:
        recovery.attach(tasks)
        if is_own:
            box.sent(key, first_seq, rows[first_seq - 1].message_id)
        else:
            box.add(key, rows[first_seq - 1], 1)
        if is_interrupted:
            recovery.attach(tasks)
        await recovery.catch_up()
    expected = [seq for seq in range(3, 8) if not (is_own and seq == first_seq)]
    assert [delivery.message.message_seq for _, delivery in box._ready] == expected
