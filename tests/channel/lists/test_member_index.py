"""Replacing or clearing a channel's members costs by the present members, not by the former ones."""

import pytest

from tests.channel.checks import audit
from tests.channel.slot import Slot
from wukong.channel.commands import (
    Command,
    ContinueReplacement,
    ImportMembers,
    PutChannel,
    RaiseFormat,
    RemoveAllMembers,
    RemoveMembers,
)
from wukong.channel.queries import member_page
from wukong.channel.schema.formats import MEMBER_INDEX_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import LIST_SLICE_ROWS

CHANNEL = ChannelId(2, "class")
UIDS = [f"u{number:04}" for number in range(8 * LIST_SLICE_ROWS)]


def count_slices(slot: Slot, command: Command) -> int:
    """Apply a command, and return how many further ones its replacement takes."""
    slot.do(command)
    first = slot.index
    while slot.state.replacements:
        slot.do(ContinueReplacement(next(iter(slot.state.replacements))))
    audit(slot.state)
    return slot.index - first


def members(slot: Slot) -> list[str]:
    return member_page(slot.state, channel_part(CHANNEL), cursor="", limit=2 * len(UIDS))[0]


def with_former_members(log_format: int = NEWEST_FORMAT) -> Slot:
    slot = Slot(format=log_format)
    slot.do(PutChannel(CHANNEL, None, UIDS))
    count_slices(slot, PutChannel(CHANNEL, None, UIDS[-2:], reset=True))
    return slot


@pytest.mark.parametrize("uids", [[], [UIDS[-1]], [UIDS[0], "zoe"]])
def test_few_members_are_replaced_in_one_command_despite_many_former_ones(uids: list[str]) -> None:
    slot = with_former_members()
    slot.do(ImportMembers(CHANNEL, ["imported"]))
    assert count_slices(slot, PutChannel(CHANNEL, None, uids, reset=True) if uids else RemoveAllMembers(CHANNEL)) == 0
    assert members(slot) == uids


def test_the_slices_of_a_long_list_skip_the_former_members() -> None:
    slot, spread = with_former_members(), UIDS[::6]
    slot.do(PutChannel(CHANNEL, None, spread))
    # Two slices, and one command that deletes the new list's temporary rows.
    assert count_slices(slot, PutChannel(CHANNEL, None, spread[1:], reset=True)) == 3
    assert members(slot) == spread[1:]


def test_a_channel_of_an_earlier_format_reads_its_former_members_only_once_more() -> None:
    slot = with_former_members(MEMBER_INDEX_FORMAT - 1)
    assert count_slices(slot, PutChannel(CHANNEL, None, UIDS[-3:], reset=True)) > 8
    slot.do(RaiseFormat(MEMBER_INDEX_FORMAT))
    slot.deliver()
    slot.do(PutChannel(CHANNEL, None, ["new"]))
    slot.do(RemoveMembers(CHANNEL, [UIDS[-3]]))
    assert count_slices(slot, PutChannel(CHANNEL, None, [UIDS[-1]], reset=True)) > 8
    assert members(slot) == [UIDS[-1]]
    assert count_slices(slot, PutChannel(CHANNEL, None, ["ann"], reset=True)) == 0
    assert members(slot) == ["ann"]
