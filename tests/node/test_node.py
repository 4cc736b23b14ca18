"""The node between log, state machine and store."""

import asyncio
from typing import Any

import pytest

from tests.support.memory_store import MemoryStore
from tests.support.stack import InProcessLog, Stack
from tests.support.waiting import run_pending
from wukong.channel.commands import LIST_DENY, OP_ADD, PutChannel, RemoveMembers, SendMessage, UpdateList, decode_entry
from wukong.channel.schema.effects import FanOut, MembersChanged
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.errors import NotProposed, Unavailable
from wukong.node.node import LONG_LISTS_IN_FLIGHT, Node

GROUP = ChannelId(2, "g")


async def start(**options: Any) -> tuple[Node, InProcessLog]:
    stack = await Stack(**options).start()
    return stack.node, stack.log


def append(number: str = "", sender: str = "a") -> SendMessage:
    return SendMessage(GROUP, False, sender, b"hello", number)


async def test_a_reply_arrives_when_the_change_is_readable() -> None:
    node, _ = await start()
    slot = node.slot("g")
    await node.execute(slot, PutChannel(GROUP, None, ["a", "b"]))
    seen: list[bool] = []
    node.propose(slot, PutChannel(GROUP, None, ["c"]), lambda reply: seen.append(is_member(node, "c")))
    await node.execute(slot, append())
    assert seen == [True]


async def test_replies_do_not_wait_for_the_store() -> None:
    store = MemoryStore()
    node, _ = await start(store=store)
    slot = node.slot("g")
    rows: list[int] = []
    node.propose(slot, PutChannel(GROUP, None, ["a"]), lambda reply: rows.append(len(store.scan(b"", b"\xff"))))
    rows.append(len(store.scan(b"", b"\xff")))
    await node.execute(slot, append())
    assert rows[0] == rows[1] < len(store.scan(b"", b"\xff"))


def is_member(node: Node, uid: str) -> bool:
    return node.state_of("g").is_member(channel_part(GROUP), uid)


async def test_effects_run_in_log_order_before_any_reply(stack: Stack) -> None:
    node, log, effects = stack.node, stack.log, stack.effects
    effects.clear()
    log.hold = True
    slot = node.slot("g")
    at_reply: list[int] = []
    node.propose(slot, PutChannel(GROUP, None, ["a"]), lambda reply: at_reply.append(len(effects)))
    node.propose(slot, append(), lambda reply: at_reply.append(len(effects)))
    log.release()
    await node.execute(slot, append())
    assert [type(effect) for effect in effects[:3]] == [MembersChanged, FanOut, FanOut]
    assert at_reply[0] == at_reply[1] >= 2


async def test_replayed_entries_change_state_but_run_no_effect() -> None:
    node, log = await start()
    await node.execute(node.slot("g"), PutChannel(GROUP, None, ["a"]))
    await node.execute(node.slot("g"), append())
    other = Stack()
    other.node.apply(log.entries)
    assert is_member(other.node, "a")
    assert other.effects == []


async def test_a_users_list_is_effective_when_its_copies_are_applied() -> None:
    node, _ = await start()
    reply = await node.execute(node.slot("bob"), UpdateList(ChannelId(1, "bob"), LIST_DENY, OP_ADD, ["eve"]))
    await node.wait_until_copied(node.slot("bob"), reply.version)
    pair = person_id("bob", "eve")
    refused = await node.execute(node.slot(pair), SendMessage(ChannelId(1, pair), False, "eve", b"x"))
    assert refused.reason == 4


async def test_copies_pending_after_a_crash_are_completed_by_the_next_incarnation() -> None:
    store = MemoryStore()
    node, log = await start(store=store)
    node.propose(node.slot("bob"), UpdateList(ChannelId(1, "bob"), LIST_DENY, OP_ADD, ["eve"]), None)
    log.commit()
    log.hold = True
    pair = person_id("bob", "eve")
    again = Stack(store=store).node
    await again.go_live()
    await run_pending()
    refused = await again.execute(again.slot(pair), SendMessage(ChannelId(1, pair), False, "eve", b"x"))
    assert refused.reason == 4


async def test_proposals_far_over_the_limit_are_refused() -> None:
    node, log = await start(in_flight_limit=10)
    log.hold = True
    slot = node.slot("g")
    replies: list[Reply | None] = []
    relieved: list[bool] = []
    for _ in range(20):
        node.propose(slot, append(), replies.append)
    assert node.backpressure.congested
    node.backpressure.call_when_uncongested(lambda: relieved.append(True))
    with pytest.raises(Unavailable):
        node.propose(slot, append(), None)
    log.release()
    while len(replies) < 20:
        await asyncio.sleep(0)
    assert relieved == [True]


async def test_a_full_disk_refuses_growth_and_delays_messages() -> None:
    node, _ = await start()
    relieved: list[bool] = []
    node.backpressure.refuse_growth("the disk is full")
    assert node.backpressure.congested
    node.backpressure.call_when_uncongested(lambda: relieved.append(True))
    with pytest.raises(NotProposed, match="the disk is full"):
        await node.execute(node.slot("g"), append())
    assert (await node.execute(node.slot("g"), RemoveMembers(ChannelId(2, "g"), ["a"]))).reason == 1
    assert relieved == []
    node.backpressure.refuse_growth("")
    assert relieved == [True]
    assert (await node.execute(node.slot("g"), append())).message_id


async def test_simultaneous_long_lists_are_applied_a_few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a back end that fills a hundred groups at once would delay every message."""
    node, log = await start()
    before, steps = len(log.entries), []
    apply = node.apply
    monkeypatch.setattr(node, "apply", lambda entries: (steps.append(len(entries)), apply(entries)))
    uids = [f"u{number}" for number in range(100)]
    channels = [ChannelId(2, f"g{number}") for number in range(40)]
    await asyncio.gather(*(node.submit(node.slot(each.id), PutChannel(each, None, uids)) for each in channels))
    packs = [pack for entry in log.entries[before:] for pack in decode_entry(entry.data)]
    assert sum(len(pack.commands) for pack in packs) == 40
    assert len(steps) >= 40 / LONG_LISTS_IN_FLIGHT


async def test_long_lists_for_a_leaderless_slot_do_not_delay_others() -> None:
    node, _ = await start()
    uids = [f"u{number}" for number in range(100)]
    node.leadership(node.slot("g"), None, 2)
    stuck = [node.submit(node.slot("g"), PutChannel(GROUP, None, uids)) for _ in range(2 * LONG_LISTS_IN_FLIGHT)]
    other = next(ChannelId(2, f"g{number}") for number in range(99) if node.slot(f"g{number}") != node.slot("g"))
    async with asyncio.timeout(30):
        assert await node.submit(node.slot(other.id), PutChannel(other, None, uids)) == Reply()
    assert not any(each.done() for each in stuck)
    node.close()
    assert await asyncio.gather(*stuck) == [None] * len(stuck)


async def test_stopping_reports_an_unknown_outcome_for_proposals_in_flight() -> None:
    node, log = await start()
    log.hold = True
    task = asyncio.create_task(node.execute(node.slot("g"), append()))
    await asyncio.sleep(0)
    node.close()
    with pytest.raises(Unavailable):
        await task
