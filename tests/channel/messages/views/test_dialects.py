"""The table of dialects: the manual has the same one, and each of its rows decides what a user sees."""

from pathlib import Path

import pytest

from tests.channel.slot import Slot
from wukong.channel import commands
from wukong.channel.commands import MarkConversation, PutChannel, RemoveMembers, SendMessage, UpdateConversation
from wukong.channel.messages.views.chat_view import view_of
from wukong.channel.messages.views.dialects import CALLS, V2, V3
from wukong.channel.schema.ids import ChannelId, stored_channel

DIALECTS = V2, V3, CALLS
GROUP, VISIT, SYSTEM_CHAT = ChannelId(2, "g"), ChannelId(10, "bob"), stored_channel("____system", 1, "bob")


def equal_cells(row: list[object]) -> list[int]:
    return [row.index(cell) for cell in row]


@pytest.mark.parametrize("page", ["docs/compatibility.md", "docs/zh/compatibility.md"])
def test_the_manual_has_a_row_for_each_difference_and_the_same_dialects_agree_in_it(page: str) -> None:
    text = (Path(__file__).parents[4] / page).read_text()
    table = text.partition("`apiVersion: 3` |")[2].partition("\n\n")[0].splitlines()[2:]
    documented = [[cell.strip() for cell in line.split("|")[2:5]] for line in table]
    rows = [equal_cells(list(row)) for row in zip(*DIALECTS, strict=True)]
    assert list(map(equal_cells, documented)) == [row for row in rows if any(row)]


def say(channel: ChannelId = GROUP, sender: str = "ann") -> SendMessage:
    return SendMessage(channel, False, sender, b"hi", trusted=True)


JOIN, LEAVE = PutChannel(GROUP, add=["bob"]), RemoveMembers(GROUP, ["bob"])
DELETE = UpdateConversation(GROUP, "bob", commands.CONVERSATION_OP_DELETE)
OPEN = MarkConversation(GROUP, "bob", commands.MARK_ACTIVE)

# What has happened, whether V2, V3 and CALLS list the chat for bob, and where his history begins in them.
STATES = {
    "a member with a message": ([JOIN, say()], (True, True, True), (1, 1, 1)),
    "an empty group": ([JOIN], (True, False, True), (1, 1, 1)),
    "an empty group that was opened": ([JOIN, OPEN], (True, True, True), (1, 1, 1)),
    "joined after the last message": ([say(), JOIN], (True, False, True), (1, 2, 1)),
    "joined again": ([JOIN, say(), LEAVE, say(), JOIN, say()], (True, True, True), (1, 3, 1)),
    "deleted": ([JOIN, say(), DELETE], (False, False, False), (1, 2, 2)),
    "deleted and opened": ([JOIN, say(), DELETE, OPEN], (True, True, False), (1, 2, 2)),
    "deleted, then a message": ([JOIN, say(), DELETE, say()], (True, True, True), (1, 2, 2)),
    "removed": ([JOIN, say(), LEAVE], (False, False, False), (1, 1, 1)),
    "all were removed": ([JOIN, say(), commands.RemoveAllMembers(GROUP)], (True, True, False), (1, 1, 1)),
    "denied": (
        [JOIN, say(), commands.UpdateList(GROUP, commands.LIST_DENY, commands.OP_ADD, ["bob"])],
        (False, True, False),
        (1, 1, 1),
    ),
    "a visitor": ([say(VISIT)], (False, False, True), (1, 1, 1)),
    "the system account wrote": ([say(SYSTEM_CHAT, "____system")], (False, True, True), (1, 1, 1)),
}


@pytest.mark.parametrize("name", STATES)
def test_each_dialect_lists_a_chat_and_begins_its_history_as_the_table_says(name: str) -> None:
    steps, is_listed, first_seqs = STATES[name]
    slot = Slot()
    for command in steps:
        slot.do(command)
    views = [view_of(slot.state, steps[0].channel, "bob", dialect) for dialect in DIALECTS]
    assert tuple(view.is_listed for view in views) == is_listed
    assert tuple(view.first_seq for view in views) == first_seqs
