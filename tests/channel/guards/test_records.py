"""Guarded commands: which are handed back, claims, and the limits of the records."""

from random import Random
from zlib import crc32

import pytest

from tests.channel.slot import Slot
from tests.support.seeds import seeds
from wukong.channel import commands
from wukong.channel.commands import Guarded, PutChannel, RemoveAllMembers, RemoveMembers, encode_command
from wukong.channel.guards import records
from wukong.channel.guards.subjects import ITEMS_LIMIT_COUNT
from wukong.channel.rule_table import RECORD_BOUND, RULES, subjects_of
from wukong.channel.rules.registry import NoSubjects
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import CHANGE_RECORDS_FORMAT, GUARDS_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.replies import DEFERRED, OVERTAKEN
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import DAY_MS, GUARD_RECORD_KEYS, GUARD_RECORD_MS

TEAM, OTHER, BOB, ROOM = ChannelId(2, "team"), ChannelId(2, "other"), ChannelId(1, "bob"), ChannelId(9, "room")
ADD, REMOVE = PutChannel(TEAM, None, ["bob"]), RemoveMembers(TEAM, ["bob"])
RESET = PutChannel(TEAM, None, ["ann"], True)
THREAD = Thread(TEAM, 7).channel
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
    (commands.SetFileAccess(bytes(32)), commands.SetFileAccess(b"")),
    (ADD, RemoveAllMembers(TEAM)),
    (commands.ImportMembers(TEAM, ["bob"]), REMOVE),
    (commands.AddTemporaryMembers(ROOM, ["bob"]), RemoveMembers(ROOM, ["bob"])),
    (commands.UpdateList(TEAM, 0, commands.OP_ADD, ["bob"]), commands.UpdateList(TEAM, 0, commands.OP_CLEAR)),
    (commands.UpdateList(TEAM, 1, commands.OP_ADD, ["bob"]), commands.UpdateList(TEAM, 1, commands.OP_REMOVE, ["bob"])),
    (commands.UpdateList(TEAM, 1, commands.OP_ADD, ["bob"]), commands.ForgetInChannel(TEAM, "bob")),
    (commands.BlockUser("bob", "ann", True), commands.BlockUser("bob", "ann", False)),
    (commands.BlockUser("bob", "ann", False), commands.UpdateList(BOB, 0, commands.OP_ADD, ["ann"])),
    (commands.CountReport("bob", bytes(8)), commands.CountReport("bob", bytes(8), False)),
    (commands.Disband(TEAM), PutChannel(TEAM, commands.ChannelInfo())),
    (commands.SetSendBan(TEAM, True), commands.SetSendBan(TEAM, False)),
    (commands.RestrictUser("bob", 0, False), PutChannel(BOB, commands.ChannelInfo(ban=True))),
    (commands.MuteInChannel(TEAM, "bob", True), commands.MuteInChannel(TEAM, "bob", False)),
    (commands.MuteAsModerator(TEAM, "bob", "ann", 5), commands.MuteInChannel(TEAM, "bob", False)),
    (commands.SetModerators(TEAM, ["bob"], True), commands.SetModerators(TEAM, ["ann", "bob"], False)),
    (commands.SetChatRules(TEAM, True, edit_s=5), commands.SetChatRules(TEAM, False)),
    (commands.SetChatData(TEAM, b"{}"), commands.SetChatData(TEAM, b"")),
    (commands.SetSlowMode(ROOM, 5), commands.SetSlowMode(ROOM, 0)),
    (commands.SetToken("bob", 1, b"old", 0), commands.SetToken("bob", 1, b"new", 0)),
    (commands.SetToken("bob", 1, b"old", 0), commands.QuitDevices("bob", [0, 1])),
    (commands.SetToken("bob", 1, b"old", 0), commands.ForgetUser("bob")),
    (commands.SetToken("bob", 1, b"old", 0), commands.RevokeTokens("bob", 100)),
    (commands.RevokeTokens("bob", 100), commands.RevokeTokens("bob", 200)),
    (commands.SetToken("bob", 1, b"old", 0, device_id="d"), commands.QuitDevice("bob", [0, 1], "d")),
    (commands.React(TEAM, 1, 7, "bob", "x"), commands.React(TEAM, 1, 7, "bob", "")),
    (commands.PinMessage(TEAM, 1, 7, "bob", True), commands.PinMessage(TEAM, 1, 7, "ann", False)),
    (commands.UpdateConversation(TEAM, "bob", 0), commands.MarkConversation(TEAM, "bob", commands.MARK_UNREAD)),
    (commands.SetChat(TEAM, "bob", True), commands.SetChat(TEAM, "bob", False, True)),
    (commands.MarkThread(THREAD, "bob", True), commands.MarkThread(THREAD, "bob", False)),
    (commands.DismissReports(TEAM, 1, "ann"), commands.ReportMessage(TEAM, 1, "bob")),
    (commands.ReportMessage(TEAM, 1, "bob"), commands.ReportMessage(TEAM, 1, on=False)),
    (RESTORE, commands.EraseMessages(TEAM, False, "bob", [1])),
    (commands.PutRetention(TEAM, commands.RetentionPolicy(1)), commands.PutRetention(TEAM)),
    (commands.UpdateSystemUids(commands.OP_ADD, ["bob"]), commands.UpdateSystemUids(commands.OP_REMOVE, ["bob"])),
    (commands.UpdateSystemUids(commands.OP_ADD, ["bob"]), commands.UpdateSystemUids(commands.OP_REMOVE, ["bob"], True)),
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
        (commands.BlockUser("ann", "bob", True), commands.ForgetUser("bob")),
        (commands.CountReport("bob", bytes(8)), commands.ForgetUser("bob")),
        (commands.CountUpload("bob", 1, 9), commands.ForgetUser("bob")),
        (commands.SetModerators(TEAM, ["bob"], True), REMOVE),
        (commands.SetChatData(ChannelId(10, "bob"), b"{}"), commands.ForgetUser("bob")),
        (commands.SetChat(TEAM, "bob", True), commands.ForgetUser("bob")),
        (commands.MarkThread(THREAD, "bob", True), commands.ForgetUser("bob")),
        (commands.UpdateConversation(TEAM, "bob", commands.CONVERSATION_OP_DELETE), ADD),
    ],
)
@pytest.mark.parametrize("node", [1, 2])
@pytest.mark.parametrize("log_format", [GUARDS_FORMAT, NEWEST_FORMAT])
def test_a_late_command_does_not_undo_a_confirmed_one(late, confirmed, node, log_format):
    slot = Slot(format=log_format)
    seen = slot.index
    assert guarded(slot, confirmed, node=node) not in (OVERTAKEN, DEFERRED)
    slot.restart()
    slot.effects()
    before = data_rows(slot)
    assert guarded(slot, late, node=1, seen=seen, request=1) == OVERTAKEN
    assert (data_rows(slot), slot.effects()) == (before, [])
    assert guarded(slot, late, node=1, request=1) not in (OVERTAKEN, DEFERRED)


def rows_with(slot, prefix):
    return dict(slot.state.scan(prefix, row_keys.prefix_end(prefix)))


@pytest.mark.parametrize("command", [command for pair in OPPOSITES for command in pair])
def test_a_late_command_does_not_follow_its_own_repetition(command):
    slot = Slot()
    seen = slot.index
    guarded(slot, command, node=2)
    assert guarded(slot, command, node=1, seen=seen) == OVERTAKEN


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (ADD, RemoveMembers(TEAM, ["ann"])),
        (ADD, RemoveMembers(OTHER, ["bob"])),
        (ADD, commands.ForgetUser("ann")),
        (ADD, commands.UpdateList(TEAM, 0, commands.OP_ADD, ["bob"])),
        (commands.SetToken("bob", 1, b"t", 0), commands.QuitDevices("bob", [0])),
        (
            commands.RestrictUser("bob", commands.BAN_USER, False),
            commands.RestrictUser("bob", commands.MUTE_USER, True),
        ),
        (commands.SetSendBan(TEAM, True), commands.Disband(TEAM)),
    ],
)
def test_changes_of_different_things_do_not_overtake_each_other(one, other):
    for late, confirmed in ((one, other), (other, one)):
        slot = Slot()
        seen = slot.index
        guarded(slot, confirmed, node=2)
        assert guarded(slot, late, node=1, seen=seen) not in (OVERTAKEN, DEFERRED)


def test_thousands_of_users_join_and_leave_through_three_nodes_without_a_hand_back():
    slot = Slot()
    seen = slot.index
    for number in range(1_500):
        uids = [f"user {number} {each}" for each in range(250 if number % 100 == 0 else 1)]
        command = PutChannel(TEAM, None, uids) if number % 2 else RemoveMembers(TEAM, uids)
        assert guarded(slot, command, node=1 + number % 3, seen=seen) == 1


def test_a_request_follows_earlier_ones_of_its_node_even_if_their_records_have_expired():
    slot = Slot()
    for number in range(20):
        slot.now_ms += GUARD_RECORD_MS // 3
        assert guarded(slot, (ADD, REMOVE)[number % 2], node=1, seen=0, request=1 + number // 2) == 1
    assert guarded(slot, RemoveMembers(OTHER, ["ann"]), node=1, seen=0, request=2) == OVERTAKEN


@pytest.mark.parametrize(("first", "second"), [(0, 5), (5, 0), (0, 0)])
def test_a_request_without_a_number_is_not_ordered_by_its_node(first, second):
    slot = Slot()
    assert guarded(slot, REMOVE, node=1, seen=0, request=first) == 1
    assert guarded(slot, ADD, node=1, seen=0, request=second) == OVERTAKEN


@pytest.mark.parametrize("node", [1, 2])
def test_a_claim_defers_what_would_overtake_it_until_it_is_applied_or_ends(node):
    slot = Slot()
    guarded(slot, ADD, node=2)
    assert guarded(slot, RESET, node=1, seen=0, claims=True) == OVERTAKEN
    slot.restart()
    assert guarded(slot, ADD, node=node) == guarded(slot, commands.ForgetUser("cat"), node=node) == DEFERRED
    assert guarded(slot, ADD, node=2, seen=0, claims=True) == DEFERRED
    assert guarded(slot, PutChannel(OTHER, None, ["bob"]), node=node) == 1
    assert guarded(slot, RESET, node=1, claims=True) == 1
    assert guarded(slot, ADD, node=node) == 1

    assert guarded(slot, RESET, node=1, seen=0, claims=True) == OVERTAKEN
    reasons = [guarded(slot, ADD, node=node) for _ in range(records.CLAIM_ENTRIES + 1)]
    assert reasons == [DEFERRED] * records.CLAIM_ENTRIES + [1]


def test_the_claim_of_one_member_defers_no_other():
    slot = Slot()
    guarded(slot, REMOVE, node=2)
    assert guarded(slot, ADD, node=1, seen=0, claims=True) == OVERTAKEN
    assert guarded(slot, RemoveMembers(TEAM, ["ann"]), node=2) == 1
    assert guarded(slot, REMOVE, node=2) == guarded(slot, RESET, node=2) == DEFERRED


def test_a_command_from_before_the_upgrade_is_handed_back_and_the_old_rows_are_deleted():
    slot = Slot(format=CHANGE_RECORDS_FORMAT - 1)
    for number in range(20):
        guarded(slot, RemoveMembers(ChannelId(2, f"group {number}"), ["bob"]), node=2)
    seen = slot.index
    guarded(slot, REMOVE, node=2)
    slot.do(commands.RaiseFormat(CHANGE_RECORDS_FORMAT))
    slot.deliver()
    for _ in range(8):
        assert guarded(slot, ADD, node=1, seen=seen) == OVERTAKEN
        slot.restart()
        assert guarded(slot, RemoveMembers(OTHER, ["ann"]), node=1) == 1
    assert not slot.state.is_member(channel_part(TEAM), "bob")
    assert not rows_with(slot, row_keys.RECENT_CHANGES)


@pytest.mark.parametrize("shift_ms", [GUARD_RECORD_MS + 1, -DAY_MS])
def test_the_records_are_limited_expire_and_contain_no_ids(shift_ms):
    slot = Slot()
    for count in (*[250] * 80, 5_000, *[1] * 50):
        guarded(slot, RemoveMembers(TEAM, [f"user {slot.index} {n}" for n in range(count)]), node=1)
        assert len(slot.state.change_records.newest) <= GUARD_RECORD_KEYS
    stored = b"".join(key + row for key, row in rows_with(slot, row_keys.CHANGE_RECORD).items())
    assert 8 * GUARD_RECORD_KEYS < len(stored) < 10 * GUARD_RECORD_KEYS
    assert b"team" not in stored and b"user" not in stored
    slot.now_ms += shift_ms
    for _ in range(40):
        guarded(slot, REMOVE, node=1)
    assert len(rows_with(slot, row_keys.CHANGE_RECORD)) == 1 + 40
    assert len(slot.state.change_records.newest) == 2


def test_the_largest_record_is_within_the_bound():
    slot, uids = Slot(), [f"user {number}" for number in range(ITEMS_LIMIT_COUNT)]
    assert guarded(slot, PutChannel(TEAM, commands.ChannelInfo(), uids), node=1, claims=True) == 1
    size = sum(len(key + row) for key, row in rows_with(slot, row_keys.CHANGE_RECORD).items())
    assert RECORD_BOUND.size_bytes // 2 < size <= RECORD_BOUND.size_bytes


@pytest.mark.slow
@pytest.mark.parametrize("has_expiry", [False, True])
@pytest.mark.parametrize("seed", seeds(range(6)))
def test_random_commands_are_handed_back_as_by_a_model_that_keeps_every_change(seed, has_expiry, monkeypatch):
    """A second slot restarts all the time, and must write the same rows."""
    if has_expiry:
        monkeypatch.setattr(records, "GUARD_RECORD_KEYS", 60)
    random, slot, restarted = Random(seed), Slot(), Slot()
    observations, applied = [], []
    for number in range(1, 500):
        observations.append((slot.index, number))
        seen, request = random.choice(observations[-random.choice((1, 1, 3, 10, 30)) :])
        node, request = random.choice((1, 1, 1, 2, 3)), request * (random.random() < 0.9)
        channel, uids = random.choice((TEAM, OTHER)), random.sample("abcdefgh", 2)
        is_whole, claims = random.random() < 0.05, has_expiry and random.random() < 0.02
        command = random.choice((PutChannel(channel, None, uids), RemoveMembers(channel, uids)))
        command = RemoveAllMembers(channel) if is_whole else command
        slot.now_ms = restarted.now_ms = slot.now_ms + (DAY_MS if has_expiry and random.random() < 0.05 else 1)
        # For each change of the same thing since the caller waited: whether it may be from a later request.
        are_later = [
            other_node != node or not 0 < other_request <= request
            for index, other_node, other_request, other_channel, other_uids in applied
            if index > seen and other_channel == channel and (is_whole or set(other_uids) & set(uids))
        ]
        reason = guarded(slot, command, node=node, seen=seen, request=request, claims=claims)
        restarted.restart()
        assert guarded(restarted, command, node=node, seen=seen, request=request, claims=claims) == reason
        if reason == 1:
            assert not any(are_later)
            applied.append((slot.index, node, request, channel, "abcdefgh" if is_whole else uids))
        elif not has_expiry:
            assert any(are_later) or (is_whole and are_later)
    assert slot.rows() == restarted.rows()
    assert 30 < len(applied) < 450


def test_every_command_with_subjects_has_an_example():
    """Add a new one to OPPOSITES."""
    others = (
        commands.ImportToken("bob", 1, b"", 0),
        commands.TrimMessages(TEAM, False, 1),
        commands.RestoreEvents(TEAM, "n", commands.MessageStream(), []),
        commands.EraseStream(TEAM, "bob", "n"),
        commands.PutSettings(b""),
        commands.CountUpload("bob", 1, 9),
    )
    examples = [command for pair in (*OPPOSITES, others) for command in pair]
    assert all(subjects_of(Slot().state, command) for command in examples)
    guarded_kinds = {kind for kind, rule in RULES.items() if not isinstance(rule.subjects, NoSubjects)}
    assert {type(command) for command in examples} == guarded_kinds
