"""A leader's background work does not depend on the number of slots."""

import asyncio

import pytest

from tests.channel.slot import Slot
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.channel.commands import ContinueReplacement, EndIncarnation, PutChannel, StartIncarnation
from wukong.channel.schema.ids import ChannelId
from wukong.node.proposals.origins import origin_of
from wukong.node.work_share import scale_by_share


@pytest.mark.parametrize(("slot_count", "own_count", "expected"), [(1, 1, 192), (16, 5, 60), (16, 6, 72), (16, 0, 1)])
def test_the_running_nodes_share_their_limits_by_slots(slot_count: int, own_count: int, expected: int) -> None:
    slot = Slot()
    for origin in (2, origin_of(2, 1), 3, 4):
        slot.do(StartIncarnation(), node=origin)
    slot.do(EndIncarnation(4, 1))
    assert scale_by_share(64, [slot.state] * slot_count, own_count) == expected


async def test_the_long_lists_of_one_slot_are_replaced_in_turns() -> None:
    stack = await Stack(slot_count=1).start()
    members = [f"user {number}" for number in range(1_000)]
    commands = [PutChannel(ChannelId(2, name), None, members, reset=True) for name in "ab"]
    await asyncio.gather(*(stack.execute(0, command) for command in commands))
    await until(lambda: not stack.node.states[0].replacements)
    keys = [each.key for each in stack.committed() if isinstance(each, ContinueReplacement)]
    assert len(keys) > 6 and len(set(keys[:3])) == 2
