"""Rules of temporary members and of a user's blocks that the random steps of the model rarely reach."""

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import (
    LIST_ALLOW,
    LIST_DENY,
    OP_ADD,
    OP_REMOVE,
    AddTemporaryMembers,
    ExpireMembers,
    UpdateList,
)
from wukong.channel.members.temporary_members import added_ms
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.blocks import blocks_version
from wukong.constants import ChannelType

ROOM, ANN = ChannelId(ChannelType.LIVE.value, "room"), ChannelId(ChannelType.PERSON.value, "ann")


@pytest.mark.parametrize("pause_ms", [0, 1, 5_000])
def test_a_late_expiry_does_not_remove_a_temporary_member_who_was_added_again(pause_ms):
    slot, times = Slot(), []
    for _ in range(4):
        slot.do(AddTemporaryMembers(ROOM, ["bob"]))
        times.append(added_ms(slot.state, ROOM, "bob"))
        slot.now_ms += pause_ms
    # Nodes of all versions must store the same times.
    assert times == [times[0] + number * max(pause_ms, 1) for number in range(4)]
    *earlier, newest = times
    for at_ms in earlier:
        slot.do(ExpireMembers(ROOM, [("bob", at_ms)]))
    assert added_ms(slot.state, ROOM, "bob") == newest
    slot.do(ExpireMembers(ROOM, [("bob", newest)]))
    assert added_ms(slot.state, ROOM, "bob") == 0


def test_the_version_of_a_users_blocks_changes_only_with_the_blocks():
    slot = Slot()

    def version_after(kind, op, uid):
        slot.do(UpdateList(ANN, kind, op, [uid]))
        return blocks_version(slot.state, "ann")

    first = version_after(LIST_DENY, OP_ADD, "bob")
    assert version_after(LIST_ALLOW, OP_ADD, "cy") == version_after(LIST_DENY, OP_REMOVE, "cy") == first
    assert version_after(LIST_DENY, OP_ADD, "cy") not in (first, None)
