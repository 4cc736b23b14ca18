"""Stored messages for a plugin that fails on some of them, or on all for a while."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.channel.commands import EraseMessages, SetFollowers
from wukong.channel.schema.ids import ChannelId, slot_of
from wukong.plugins import feeder
from wukong.plugins.feeder import MessageFeeder, PoisonTracker
from wukong.plugins.framing import PluginCallFailed
from wukong.plugins.schema import MessageBatch
from wukong.util.tasks import cancel_and_wait

CHAT = ChannelId(1, "alice@bob")


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feeder, "_RETRY_S", 0)


@asynccontextmanager
async def fed_plugin(deliver: Callable[[MessageBatch], Awaitable[object]], texts: list[str]) -> AsyncIterator[Stack]:
    """Deliver these messages to a plugin."""
    stack = Stack(slot_count=1)
    await stack.start()
    await stack.execute(CHAT.id, SetFollowers(1, ["probe"]))
    for text in texts:
        await stack.client_sends(CHAT, "alice", text.encode())
    task = asyncio.create_task(MessageFeeder(stack.node, "probe", deliver, lambda slot: True, PoisonTracker()).run(0))
    try:
        async with asyncio.timeout(10):
            yield stack
    finally:
        await cancel_and_wait([task])


@pytest.mark.parametrize("poison", [1, 2, 4])
async def test_messages_that_a_plugin_always_fails_on_are_skipped(poison: int) -> None:
    accepted: list[str] = []
    has_last = asyncio.Event()

    async def deliver(batch: MessageBatch) -> None:
        texts = [each.payload.decode() for each in batch.messages]
        if "bad" in texts:
            raise PluginCallFailed("it crashed")
        accepted.extend(texts)
        if "last" in texts:
            has_last.set()

    async with fed_plugin(deliver, ["first", *["bad"] * poison, "next", "last"]):
        await has_last.wait()
    assert list(dict.fromkeys(accepted)) == ["first", "next", "last"]
    assert poison > 1 or len(accepted) == 3, "no message comes twice"


async def test_a_suspect_that_is_erased_during_another_call_is_not_sent_again() -> None:
    calls: list[list[bytes]] = []
    has_last = asyncio.Event()

    async def deliver(batch: MessageBatch) -> None:
        calls.append([each.payload for each in batch.messages])
        if b"bad" in calls[-1]:
            raise PluginCallFailed("it crashed")
        await stack.execute(CHAT.id, EraseMessages(CHAT, False, "alice", [1]))
        if calls[-1] == [b"last"]:
            has_last.set()

    async with fed_plugin(deliver, ["bad", "next", "last"]) as stack:
        await has_last.wait()
    assert [b"bad"] not in calls[calls.index([b"next"]) :]


@pytest.mark.slow
@pytest.mark.parametrize("failures", range(1, 12))
async def test_no_message_is_skipped_because_a_plugin_failed_for_a_while(failures: int) -> None:
    accepted: set[str] = set()
    has_all = asyncio.Event()
    left = failures

    async def deliver(batch: MessageBatch) -> None:
        nonlocal left
        left -= 1
        if left >= 0:
            raise PluginCallFailed("its database is down")
        accepted.update(each.payload.decode() for each in batch.messages)
        if len(accepted) == 5:
            has_all.set()

    async with fed_plugin(deliver, [str(number) for number in range(5)]):
        await has_all.wait()


async def test_with_one_slot_a_hanging_call_delays_no_other_lane_and_each_chat_stays_in_order() -> None:
    chats = [ChannelId(1, f"alice@user{number}") for number in range(200)]
    seqs: defaultdict[str, list[int]] = defaultdict(list)
    waiting: list[asyncio.Event] = []
    is_slow = True

    async def deliver(batch: MessageBatch) -> None:
        if is_slow:
            waiting.append(answer := asyncio.Event())
            await answer.wait()
        for each in batch.messages:
            seqs[each.channel_id].append(each.message_seq)

    async with fed_plugin(deliver, ["hangs"]) as stack:
        for chat in chats * 3:
            await stack.client_sends(chat, "alice")
        await until(lambda: len(waiting) == 16)
        is_slow = False
        for answer in waiting[1:]:
            answer.set()
        others = [chat.id for chat in chats if slot_of(chat.id, 16) != slot_of(CHAT.id, 16)]
        await until(lambda: all(len(seqs[each]) == 3 for each in others))
        followers = stack.node.states[0].followers
        assert followers.positions == {"probe": 0}, "the next leader must repeat the hanging call"
        waiting[0].set()
        await until(lambda: followers.first > followers.last)
    assert seqs == {CHAT.id: [1]} | {chat.id: [1, 2, 3] for chat in chats}


async def test_a_restarted_plugin_does_not_get_again_what_it_accepted_behind_a_hanging_call() -> None:
    calls: list[bytes] = []

    async def deliver(batch: MessageBatch) -> None:
        calls.extend(each.payload for each in batch.messages)
        if calls == [b"hangs"]:
            await asyncio.Event().wait()

    stack, tracker = Stack(slot_count=1), PoisonTracker()
    await stack.start()
    await stack.execute(CHAT.id, SetFollowers(1, ["probe"]))
    start = MessageFeeder(stack.node, "probe", deliver, lambda slot: True, tracker).run
    task = asyncio.create_task(start(0))
    await stack.client_sends(CHAT, "alice", b"hangs")
    await until(lambda: calls == [b"hangs"])
    await stack.client_sends(ChannelId(1, "alice@dave"), "alice", b"fine")
    await until(lambda: b"fine" in calls)
    await cancel_and_wait([task])
    task = asyncio.create_task(start(0))
    await until(lambda: stack.node.states[0].followers.positions == {"probe": 2})
    await cancel_and_wait([task])
    assert calls == [b"hangs", b"fine", b"hangs"]
