"""Guarded commands: which are handed back, claims, and the limits of the rows."""

from random import Random
from zlib import crc32

import pytest

from tests.channel.slot import Slot
from wukong.channel import commands, row_keys
from wukong.channel.commands import Guarded, PutChannel, RemoveAllMembers, RemoveMembers, encode_command
from wukong.channel.effects import Message
from wukong.channel.formats import GUARDS_FORMAT
from wukong.channel.guards import recent_changes
from wukong.channel.ids import ChannelId
from wukong.channel.replies import DEFERRED, OVERTAKEN
from wukong.channel.row_keys import channel_part
from wukong.channel.rule_table import RULES, subjects_of
from wukong.channel.rules.registry import NoSubjects
from wukong.limits import DAY_MS, KIB

TEAM, OTHER, BOB, ROOM = ChannelId(2, "team"), ChannelId(2, "other"), ChannelId(1, "bob"), ChannelId(9, "room")
ADD, REMOVE = PutChannel(TEAM, None, ["bob"]), RemoveMembers(TEAM, ["bob"])
RESET = PutChannel(TEAM, None, ["ann"], True)
RESTORE = commands.RestoreMessages(TEAM, [Message(7, 1, 0, 0, "bob", "", 0, b"hi")])


def guarded(slot, command, *, node, seen=None, request=None, claims=False):
    """Apply a guarded command and return its reason. By default it is a new request on a node that is up to date."""
    seen, request = slot.index if seen is None else seen, slot.index if request is None else request
    return slot.do(Guarded(command, seen, request, crc32(encode_command(command)), claims), node=node).reason


def data_rows(slot):
    return {key: row for key, row in slot.rows().items() if key[:1] not in (row_keys.SLOT, row_keys.ORIGIN)}


OPPOSITES = [
    (ADD, REMOVE),
    (ADD, RESET),
    (ADD, RemoveAllMembers(TEAM)),
    (commands.ImportMembers(TEAM, ["bob"]), REMOVE),
    (commands.AddTemporaryMembers(ROOM, ["bob"]), RemoveMembers(ROOM, ["bob"])),
    (commands.UpdateList(TEAM, 0, commands.OP_ADD, ["bob"]), commands.UpdateList(TEAM, 0, commands.OP_CLEAR)),
    (commands.UpdateList(TEAM, 1, commands.OP_ADD, ["bob"]), commands.UpdateList(TEAM, 1, commands.OP_REMOVE, ["bob"])),
    (commands.UpdateList(TEAM, 1, commands.OP_ADD, ["bob"]), commands.ForgetInChannel(TEAM, "bob")),
    (commands.Disband(TEAM), PutChannel(TEAM, commands.ChannelInfo())),
    (commands.SetSendBan(TEAM, True), commands.SetSendBan(TEAM, False)),
    (commands.RestrictUser("bob", 0, False), PutChannel(BOB, commands.ChannelInfo(ban=True))),
    (commands.MuteInChannel(TEAM, "bob", True), commands.MuteInChannel(TEAM, "bob", False)),
    (commands.SetSlowMode(ROOM, 5), commands.SetSlowMode(ROOM, 0)),
    (commands.SetToken("bob", 1, b"old", 0), commands.SetToken("bob", 1, b"new", 0)),
    (commands.SetToken("bob", 1, b"old", 0), commands.QuitDevices("bob", [0, 1])),
    (commands.SetToken("bob", 1, b"old", 0), commands.ForgetUser("bob")),
    (commands.React(TEAM, 1, 7, "bob", "x"), commands.React(TEAM, 1, 7, "bob", "")),
    (commands.PinMessage(TEAM, 1, 7, "bob", True), commands.PinMessage(TEAM, 1, 7, "ann", False)),
    (commands.UpdateConversation(TEAM, "bob", 0), commands.MarkConversation(TEAM, "bob", commands.MARK_UNREAD)),
    (commands.SetChat(TEAM, "bob", True), commands.SetChat(TEAM, "bob", False, True)),
    (commands.ReportMessage(TEAM, 1, "bob"), commands.ReportMessage(TEAM, 1, on=False)),
    (RESTORE, commands.EraseMessages(TEAM, False, "bob", [1])),
    (commands.PutRetention(TEAM, commands.RetentionPolicy(1)), commands.PutRetention(TEAM)),
    (commands.UpdateSystemUids(commands.OP_ADD, ["bob"]), commands.UpdateSystemUids(commands.OP_REMOVE, ["bob"])),
    (commands.BindBot("bob", commands.OP_SET, "http://a"), commands.BindBot("bob", commands.OP_CLEAR)),
    (commands.PutPlugin(0, "p", b"{}"), commands.PutPlugin(0, "p")),
    (commands.RememberSync("bob", [(TEAM, 1)]), commands.AcknowledgeSync("bob")),
]


@pytest.mark.parametrize(
    ("late", "confirmed"),
    [
        *OPPOSITES,
        *(pair[::-1] for pair in OPPOSITES),
        (ADD, commands.ForgetUser("bob")),
        (commands.UpdateList(BOB, 0, commands.OP_ADD, ["ann"]), commands.ForgetUser("bob")),
        (commands.UpdateList(BOB, 1, commands.OP_SET, ["ann"]), commands.ForgetUser("bob")),
        (commands.ForgetUser("bob"), ADD),
        (commands.SetChat(TEAM, "bob", True), commands.ForgetUser("bob")),
        (commands.UpdateConversation(TEAM, "bob", commands.CONVERSATION_OP_DELETE), ADD),
    ],
)
@pytest.mark.parametrize("node", [1, 2])
def test_a_late_command_does_not_undo_a_confirmed_one(late, confirmed, node):
    slot = Slot(format=GUARDS_FORMAT)
    seen = slot.index
    assert guarded(slot, confirmed, node=node) not in (OVERTAKEN, DEFERRED)
    slot.restart()
    slot.effects()
    before = data_rows(slot)
    assert guarded(slot, late, node=1, seen=seen, request=0) == OVERTAKEN
    assert (data_rows(slot), slot.effects()) == (before, [])
    assert guarded(slot, late, node=1, request=0) not in (OVERTAKEN, DEFERRED)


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


@pytest.mark.parametrize("seed", range(8))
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


def test_every_command_with_subjects_has_an_example():
    """Add a new one to OPPOSITES."""
    others = (
        commands.ImportToken("bob", 1, b"", 0),
        commands.TrimMessages(TEAM, False, 1),
        commands.RestoreEvents(TEAM, "n", commands.MessageStream(), []),
        commands.EraseStream(TEAM, "bob", "n"),
        commands.PutSettings(b""),
    )
    examples = [command for pair in (*OPPOSITES, others) for command in pair]
    assert all(subjects_of(Slot().state, command) for command in examples)
    guarded_kinds = {kind for kind, rule in RULES.items() if not isinstance(rule.subjects, NoSubjects)}
    assert {type(command) for command in examples} == guarded_kinds
