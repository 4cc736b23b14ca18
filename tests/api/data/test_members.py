"""Members and lists of a channel: pages, and the replacement of long lists."""

import asyncio

import pytest

from tests.support.stack import Stack
from wukong.api.data.members import Members
from wukong.api.data.slots import Slots
from wukong.channel.commands import (
    LIST_DENY,
    OP_CLEAR,
    OP_SET,
    RemoveAllMembers,
    StartIncarnation,
)
from wukong.channel.queries import member_page
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.state import State
from wukong.errors import Unavailable
from wukong.node.leader_tasks import DutyCycleLimiter, LeaderTasks

GROUP = ChannelId(2, "g")


async def test_members_after_many_former_members_are_read_in_pages(
    stack: Stack, monkeypatch: pytest.MonkeyPatch
) -> None:
    slots, pages = stack.use_cases.slots, []

    def page(state: State, part: bytes, *, cursor: str, limit: int) -> tuple[list[str], str]:
        found = member_page(state, part, cursor=cursor, limit=limit)
        pages.append(found)
        return found

    monkeypatch.setattr("wukong.api.data.members.member_page", page)
    await Members(slots).put_members(GROUP, [f"a{number:03}" for number in range(950)])
    await slots.execute("g", RemoveAllMembers(GROUP))
    await Members(slots).put_members(GROUP, ["b", "c", "d"])
    assert await Members(slots).page(GROUP, limit=2) == (["b", "c"], "c")
    assert pages == [([], f"a{number:03}") for number in range(99, 950, 100)] + [(["b", "c"], "c")]
    assert await Members(slots).page(GROUP, cursor="c", limit=2) == (["d"], "")


# -- long lists --


async def test_a_long_list_leaves_half_of_the_time_for_other_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    stack = await Stack().start()
    slots, loop = Slots(stack.node), asyncio.get_running_loop()
    pauses: list[float] = []
    monkeypatch.setattr(
        DutyCycleLimiter, "pause_s", lambda self, due=DutyCycleLimiter.pause_s: pauses.append(due(self)) or pauses[-1]
    )
    while stack.node.in_flight:
        await asyncio.sleep(0)
    await Members(slots).put_members(GROUP, OLD)
    await Members(slots).put_members(GROUP, NEW, reset=True)
    assert not any(pauses)
    assert len(pauses) > 2 * len(OLD) // 250
    pauses.clear()

    def again(reply: object) -> None:
        loop.call_soon(stack.node.propose_unchecked, 0, StartIncarnation(), again)

    again(None)
    await Members(slots).put_members(GROUP, OLD, reset=True)
    assert pauses.count(0.0) < len(pauses) / 2


OLD, NEW = ([f"{side}{number:04}" for number in range(900)] for side in ("a", "b"))


def never(self: LeaderTasks, first: int = 0) -> None:
    """Replaces `LeaderTasks.replace_next_slice`, as if the slot had no leader."""


async def test_a_replacement_interrupted_by_a_crash_continues_after_the_restart(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stack = await Stack().start()
    slots = Slots(stack.node)
    await Members(slots).put_members(GROUP, OLD)
    with monkeypatch.context() as patch:
        patch.setattr(LeaderTasks, "replace_next_slice", never)
        replacement = asyncio.create_task(Members(slots).put_members(GROUP, NEW, reset=True))
        while not stack.node.state_of("g").replacements:
            await asyncio.sleep(0)
        replacement.cancel()
    again = await Stack(store=stack.store.reopen()).start()
    assert (await Members(Slots(again.node)).page(GROUP))[0] == NEW


@pytest.mark.usefixtures("idle_time")
async def test_a_stalled_replacement_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    stack = await Stack().start()
    slots = Slots(stack.node, timeout_ms=50)
    await Members(slots).put_members(GROUP, OLD)
    monkeypatch.setattr(LeaderTasks, "replace_next_slice", never)
    with pytest.raises(Unavailable, match="still being replaced"):
        await Members(slots).put_members(GROUP, NEW, reset=True)


@pytest.mark.slow
async def test_a_users_long_denylist_applies_to_all_chats_when_it_is_answered() -> None:
    stack = await Stack().start()
    slots = Slots(stack.node)
    owner = ChannelId(1, "owner")
    for op, uids, reason in ((OP_SET, OLD, 4), (OP_SET, NEW, 1), (OP_SET, OLD, 4), (OP_CLEAR, [], 1)):
        await Members(slots).update_list(owner, LIST_DENY, op, uids)
        for uid in (OLD[0], OLD[-1]):
            sent = await stack.client_sends(ChannelId(1, person_id("owner", uid)), uid)
            assert sent.reason == reason, (op, uid)
