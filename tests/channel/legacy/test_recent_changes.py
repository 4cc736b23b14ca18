"""The guard of formats 8 and 9: which commands are handed back, claims, and the limits of the rows."""

from random import Random

import pytest

from tests.channel.guards.test_records import ADD, OTHER, REMOVE, RESET, ROOM, TEAM, guarded
from tests.channel.slot import Slot
from tests.support.seeds import few_quick, seeds
from wukong.channel import commands
from wukong.channel.commands import PutChannel, RemoveMembers
from wukong.channel.legacy import recent_changes
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import GUARDS_FORMAT
from wukong.channel.schema.replies import DEFERRED, OVERTAKEN
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import DAY_MS, KIB


@pytest.mark.parametrize(
    "other",
    [
        ADD,
        PutChannel(TEAM, None, ["ann", "bob"]),
        RemoveMembers(TEAM, ["ann"]),
        RemoveMembers(OTHER, ["bob"]),
        commands.ForgetUser("ann"),
    ],
)
def test_equal_and_unrelated_changes_hand_nothing_back(other):
    slot = Slot(format=GUARDS_FORMAT)
    seen = slot.index
    guarded(slot, other, node=2)
    assert guarded(slot, ADD, node=1, seen=seen) == 1
    assert slot.state.is_member(channel_part(TEAM), "bob")


def test_a_request_follows_earlier_ones_of_its_node_however_many_they_are():
    slot = Slot(format=GUARDS_FORMAT)
    for number in range(3 * recent_changes.CHANGES_PER_ROW):
        assert guarded(slot, (ADD, REMOVE)[number % 2], node=1, seen=0, request=number // 2) == 1


def test_a_claim_defers_other_nodes_until_its_request_is_applied_or_it_ends():
    slot = Slot(format=GUARDS_FORMAT)
    guarded(slot, ADD, node=2)
    assert guarded(slot, RESET, node=1, seen=0, request=5, claims=True) == OVERTAKEN
    assert guarded(slot, ADD, node=2) == DEFERRED
    assert guarded(slot, PutChannel(OTHER, None, ["bob"]), node=2) == 1
    assert guarded(slot, RESET, node=1, request=5, claims=True) == 1
    assert guarded(slot, ADD, node=2) == 1

    assert guarded(slot, RESET, node=1, seen=0, claims=True) == OVERTAKEN
    reasons = [guarded(slot, ADD, node=2) for _ in range(recent_changes.CLAIM_ENTRIES + 1)]
    assert reasons == [DEFERRED] * recent_changes.CLAIM_ENTRIES + [1]


def test_older_formats_and_invalid_commands_are_refused():
    assert guarded(Slot(format=GUARDS_FORMAT - 1), ADD, node=1) == 15
    assert guarded(Slot(format=GUARDS_FORMAT), RemoveMembers(TEAM, ["y" * 40_000]), node=1) == 15


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(8))))
def test_no_number_of_changes_and_no_time_lets_a_late_command_through(seed, monkeypatch):
    monkeypatch.setattr(recent_changes, "ROW_COUNT", 2)
    monkeypatch.setattr(recent_changes, "CHANGES_PER_ROW", 4)
    random, slot = Random(seed), Slot(format=GUARDS_FORMAT)
    applied = []
    for _ in range(600):
        channel, uids = random.choice((TEAM, OTHER, ROOM)), random.sample("abcdef", 2)
        command = random.choice((PutChannel(channel, None, uids), RemoveMembers(channel, uids)))
        node, seen = random.choice((1, 1, 1, 2, 3)), max(0, slot.index - random.choice((0, 0, 1, 3, 10, 30)))
        request = seen
        slot.now_ms += random.choice((0, 1, 1, DAY_MS))
        is_late = any(
            index > seen
            and (other_node != node or other_request > request)
            and (type(other) is not type(command) and other.channel == channel and set(other_uids) & set(uids))
            for index, other_node, other_request, other, other_uids in applied
        )
        if guarded(slot, command, node=node, seen=seen, request=request) == 1:
            assert not is_late
            applied.append((slot.index, node, request, command, uids))
        else:
            assert seen < slot.index - 1
    assert 200 < len(applied) < 550


def test_the_rows_stay_small_and_contain_no_ids():
    slot = Slot(format=GUARDS_FORMAT)
    for count in (*[250] * 10, 5_000, *[1] * 200, *[16] * 100):
        guarded(slot, RemoveMembers(TEAM, [f"user {slot.index} {n}" for n in range(count)]), node=1)
        ((key, row),) = slot.state.scan(row_keys.RECENT_CHANGES, row_keys.prefix_end(row_keys.RECENT_CHANGES))
        assert len(row) < 10 * KIB and b"team" not in key + row and b"user" not in row
