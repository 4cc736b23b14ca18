"""The table of permissions, and how apply judges a user's own commands by it."""

from typing import Any
from unittest.mock import Mock

import pytest

from tests.channel.slot import Slot
from tests.channel.steps import START_MS
from wukong.channel import commands
from wukong.channel.commands import CHECK_NONE, CHECK_USER, CHECK_VOUCHED, LIST_DENY, OP_ADD, ChannelInfo, Command
from wukong.channel.messages.views.access import Action, access_of
from wukong.channel.permissions import ONLY_MODERATORS_POST, SUCCESS
from wukong.channel.schema import replies
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.state import State

PAIR, GROUP, ROOM = stored_channel("ann", 1, "bob"), ChannelId(2, "g"), ChannelId(9, "room")
DESK, VISIT, AGENT = ChannelId(3, "bob|desk"), ChannelId(10, "bob"), ChannelId(11, "bob@ann")
CHANNELS = PAIR, GROUP, DESK, VISIT, ROOM, AGENT, ChannelId(6, "news"), ChannelId(8, "temporary")

BY_ROLE = {Action.RECALL_AS_MODERATOR, Action.PIN_AS_MODERATOR, Action.MUTE}
# Reviewing reports needs a rule as well as the role.
ALL = set(Action) - BY_ROLE - {Action.REVIEW_REPORTS}
WRITING = {Action.EDIT, Action.REACT, Action.REACT_WITH_TEXT, Action.PIN, Action.PIN_OVER_CONNECTION, Action.UPLOAD}
OTHERS = {Action.COUNT_MEMBERS, Action.LIST_MEMBERS, Action.SEE_PRESENCE}
IN_ROOMS = ALL - {Action.LIST, Action.PIN_OVER_CONNECTION, Action.LIST_MEMBERS, Action.SEE_PRESENCE}
# What bob may do by the channel's type. He is the visitor, and the user of the agent ann.
BOB = {1: ALL - OTHERS | {Action.SEE_PRESENCE}, 2: ALL, 3: ALL - OTHERS, 6: ALL, 8: IN_ROOMS, 9: IN_ROOMS}
BOB |= {10: ALL - OTHERS, 11: ALL - OTHERS}


def chat_of_ann_and_bob(channel: ChannelId, log_format: int = NEWEST_FORMAT) -> Slot:
    """A slot in which ann and then bob have sent a message to the channel."""
    slot = Slot(format=log_format)
    if channel.type not in (1, 11):
        slot.do(commands.PutChannel(channel, None, ["ann"] if channel.type in (3, 10) else ["ann", "bob"]))
    for uid in ("ann", "bob"):
        assert slot.do(commands.SendMessage(channel, False, uid, b"hi")).reason == SUCCESS
    return slot


def allowed(slot: Slot, channel: ChannelId, uid: str = "bob", **options: int) -> set[Action]:
    slot.deliver()
    return set(filter(access_of(slot.state, channel, uid, **options).may, Action))


@pytest.mark.parametrize("channel", CHANNELS, ids=lambda channel: channel.type)
def test_a_member_has_the_column_of_the_channels_type_and_a_stranger_nothing(channel: ChannelId) -> None:
    slot = chat_of_ann_and_bob(channel)
    assert allowed(slot, channel) == BOB[channel.type]
    assert allowed(slot, channel, "ann") == {3: ALL, 10: ALL, 11: set()}.get(channel.type, BOB[channel.type])
    slot.do(commands.UpdateConversation(channel, "eve", commands.CONVERSATION_OP_CLEAR))
    assert allowed(slot, channel, "eve") == set(), "the conversation of a stranger grants nothing"


@pytest.mark.parametrize("channel", CHANNELS, ids=lambda channel: channel.type)
def test_a_muted_or_denied_member_reads_and_takes_back_but_does_not_write(channel: ChannelId) -> None:
    for mute in (commands.MuteInChannel(channel, "bob", True), commands.RestrictUser("bob", commands.MUTE_USER, True)):
        (slot := chat_of_ann_and_bob(channel)).do(mute)
        assert allowed(slot, channel) == BOB[channel.type] - WRITING
    slot = chat_of_ann_and_bob(channel)
    slot.do(commands.UpdateList(ChannelId(1, "ann") if channel == PAIR else channel, LIST_DENY, OP_ADD, ["bob"]))
    lost = {1: {Action.SEARCH, Action.SEE_PRESENCE}, 11: set()}.get(channel.type, {Action.SEARCH, Action.LIST})
    assert allowed(slot, channel) == BOB[channel.type] - WRITING - lost


@pytest.mark.parametrize("leave", [commands.RemoveMembers(GROUP, ["bob"]), commands.PutChannel(GROUP, None, [], True)])
def test_a_former_member_may_only_catch_up_unless_the_back_end_vouches_for_them(leave: Command) -> None:
    (slot := chat_of_ann_and_bob(GROUP)).do(leave)
    assert allowed(slot, GROUP) == {Action.CATCH_UP}
    assert allowed(slot, GROUP, is_vouched=True) == ALL - {Action.LIST}
    slot.do(commands.MuteInChannel(GROUP, "bob", True))
    assert allowed(slot, GROUP, is_vouched=True) == ALL - {Action.LIST} - WRITING


@pytest.mark.parametrize("channel", [PAIR, AGENT])
def test_no_back_end_vouches_a_third_user_into_a_chat_of_two(channel: ChannelId) -> None:
    assert allowed(chat_of_ann_and_bob(channel), channel, "eve", is_vouched=True) == set()


def test_a_disbanded_channel_stays_listed_and_readable() -> None:
    (slot := chat_of_ann_and_bob(GROUP)).do(commands.Disband(GROUP))
    assert allowed(slot, GROUP) == ALL - WRITING


def test_a_mute_ends_even_if_the_logs_time_stands_still() -> None:
    slot = chat_of_ann_and_bob(GROUP)
    slot.do(commands.MuteInChannel(GROUP, "bob", True, slot.now_ms + 1_000))
    slot.do(commands.RestrictUser("bob", commands.MUTE_USER, True, slot.now_ms + 1_000))
    assert allowed(slot, GROUP, now_ms=slot.now_ms + 999) == ALL - WRITING
    assert allowed(slot, GROUP, now_ms=slot.now_ms + 1_000) == ALL


def test_presence_needs_a_message_of_the_peers_present_holder_or_a_common_group() -> None:
    slot = chat_of_ann_and_bob(GROUP)
    in_group = access_of(slot.state, GROUP, "bob")
    assert in_group.may_see_presence_of("ann") and not in_group.may_see_presence_of("eve")
    for command, is_allowed in (
        (commands.SendMessage(PAIR, False, "bob", b"who is there?"), False),
        (commands.SendMessage(PAIR, False, "ann", b"me"), True),
        (commands.ForgetUser("ann"), False),
    ):
        slot.do(command)
        assert access_of(slot.state, PAIR, "bob").may_see_presence_of("ann") == is_allowed


def test_the_history_begins_after_retention_deleting_and_forgetting() -> None:
    slot = chat_of_ann_and_bob(PAIR)
    for command, expected in (
        (commands.TrimMessages(PAIR, False, 1), (2, 2)),
        (commands.UpdateConversation(PAIR, "bob", commands.CONVERSATION_OP_DELETE), (3, 2)),
        (commands.ForgetUser("bob"), (3, 3)),
    ):
        slot.do(command)
        access = access_of(slot.state, PAIR, "bob")
        assert (access.first_seq, access.oldest_seq) == expected


def test_an_empty_group_is_listed_until_it_is_deleted_and_again_with_its_first_message() -> None:
    slot = Slot()
    for command, is_listed in (
        (commands.PutChannel(GROUP, None, ["bob"]), True),
        (commands.UpdateConversation(GROUP, "bob", commands.CONVERSATION_OP_DELETE), False),
        (commands.SendMessage(GROUP, False, "ann", b"hi", trusted=True), True),
    ):
        slot.do(command)
        assert (Action.LIST in allowed(slot, GROUP)) == is_listed


@pytest.mark.parametrize("channel", [VISIT, AGENT])
def test_a_visitor_and_the_user_of_an_agent_can_mark_and_delete_their_chat(channel: ChannelId) -> None:
    slot = chat_of_ann_and_bob(channel)
    slot.do(commands.MarkConversation(channel, "bob", commands.MARK_UNREAD, CHECK_USER))
    assert access_of(slot.state, channel, "bob").row.is_marked_unread
    slot = chat_of_ann_and_bob(channel)
    slot.do(commands.UpdateConversation(channel, "bob", commands.CONVERSATION_OP_DELETE, check=CHECK_USER))
    assert Action.LIST not in allowed(slot, channel)


# -- roles and rules --

GROUPS = [channel for channel in CHANNELS if channel.type not in (1, 11)]


def moderated_by_ann(channel: ChannelId = GROUP, **rules: int) -> Slot:
    slot = chat_of_ann_and_bob(channel)
    assert slot.do(commands.SetModerators(channel, ["ann"], True)).reason == SUCCESS
    assert slot.do(commands.SetChatRules(channel, **rules)).reason == SUCCESS
    return slot


@pytest.mark.parametrize("channel", GROUPS, ids=lambda channel: channel.type)
@pytest.mark.parametrize(
    ("rules", "lost"),
    [
        ({}, set()),
        ({"only_moderators_post": True}, {Action.EDIT, Action.REACT_WITH_TEXT, Action.UPLOAD}),
        ({"only_moderators_pin": True}, {Action.PIN, Action.PIN_OVER_CONNECTION}),
    ],
)
def test_a_moderator_has_three_more_rows_and_rules_take_rows_only_from_others(
    channel: ChannelId, rules: dict[str, int], lost: set[Action]
) -> None:
    slot = moderated_by_ann(channel, **rules)
    assert allowed(slot, channel) == BOB[channel.type] - lost
    assert allowed(slot, channel, "ann") == {3: ALL, 10: ALL}.get(channel.type, BOB[channel.type]) | BY_ROLE


@pytest.mark.parametrize("channel", [PAIR, AGENT])
def test_a_chat_of_two_has_no_moderators_and_only_time_limits(channel: ChannelId) -> None:
    slot = chat_of_ann_and_bob(channel)
    changes = commands.SetModerators(channel, ["bob"], True), commands.SetChatRules(channel, True)
    assert reasons(slot, [*changes, commands.SetChatRules(channel, False, edit_s=5)]) == [15, 15, SUCCESS]


def test_a_muted_moderator_does_not_pin_and_a_denied_one_does_not_moderate() -> None:
    slot = moderated_by_ann()
    slot.do(commands.MuteInChannel(GROUP, "ann", True))
    assert allowed(slot, GROUP, "ann") & BY_ROLE == BY_ROLE - {Action.PIN_AS_MODERATOR}
    slot.do(commands.UpdateList(GROUP, LIST_DENY, OP_ADD, ["ann"]))
    assert allowed(slot, GROUP, "ann") & BY_ROLE == set()


@pytest.mark.parametrize(
    "ending",
    [
        commands.SetModerators(ROOM, ["ann"], False),
        commands.RemoveMembers(ROOM, ["ann"]),
        commands.RemoveAllMembers(ROOM),
        commands.PutChannel(ROOM, None, ["bob"], True),
        commands.ExpireMembers(ROOM, [("ann", START_MS)]),
        commands.ForgetUser("ann"),
    ],
    ids=lambda command: type(command).__name__,
)
def test_nothing_that_needs_the_role_is_stored_after_it_has_ended(ending: Command) -> None:
    slot = Slot()
    slot.do(commands.AddTemporaryMembers(ROOM, ["ann", "bob"]))
    slot.do(commands.SetModerators(ROOM, ["ann"], True))
    slot.do(commands.SetChatRules(ROOM, only_moderators_post=True))

    def moderate() -> list[int]:
        sent = slot.do(commands.SendMessage(ROOM, False, "bob", b"spam", trusted=True))
        target = ROOM, sent.message_seq, sent.message_id, "ann"
        pin, recall = commands.PinMessage(*target, True, CHECK_USER, True), commands.RecallMessage(*target, 1, True)
        return reasons(slot, [pin, recall, commands.MuteAsModerator(ROOM, "bob", "ann", 5), say(ROOM, "ann")])

    assert moderate() == [SUCCESS] * 4
    # An unacknowledged command message keeps the row of a member who leaves.
    slot.do(commands.SendMessage(ROOM, True, "bob", b"command", trusted=True))
    slot.do(ending)
    slot.do(commands.PutChannel(ROOM, None, ["ann", "bob"]))
    assert moderate() == [replies.NOT_A_MODERATOR] * 3 + [ONLY_MODERATORS_POST]


def say(channel: ChannelId, uid: str, payload: bytes = b"hi", **fields: Any) -> Command:
    return commands.SendMessage(channel, fields.pop("is_cmd", False), uid, payload, **fields)


def test_a_replacement_that_keeps_a_member_keeps_their_role_and_their_history() -> None:
    slot = moderated_by_ann(history_from_joining=True)
    slot.do(commands.PutChannel(GROUP, None, ["ann", "eve"], True))
    ann, eve = (access_of(slot.state, GROUP, uid) for uid in ("ann", "eve"))
    assert (ann.is_moderator, ann.first_seq, eve.is_moderator, eve.first_seq) == (True, 1, False, 3)


def test_the_rule_on_posting_refuses_every_kind_of_message_but_not_the_back_end() -> None:
    slot = moderated_by_ann(only_moderators_post=True)
    kinds = [say(GROUP, "bob"), say(GROUP, "bob", is_cmd=True), say(GROUP, "bob", flags=1)]
    assert reasons(slot, kinds) == [ONLY_MODERATORS_POST] * 3
    assert reasons(slot, [say(GROUP, "bob", trusted=True), say(GROUP, "____system"), say(GROUP, "ann")]) == [1] * 3


@pytest.mark.parametrize(("after_ms", "reason"), [(4_999, SUCCESS), (5_000, replies.TIME_LIMIT_PASSED)])
def test_time_limits_bind_authors_by_the_logs_time(after_ms: int, reason: int) -> None:
    slot = moderated_by_ann(edit_s=5, recall_s=5)
    changes, by_back_end = changes_of(slot, "bob", CHECK_USER), changes_of(slot, "bob", CHECK_NONE)
    slot.now_ms += after_ms
    assert reasons(slot, changes) == [reason, SUCCESS, SUCCESS, reason]
    slot.now_ms += 60_000
    assert reasons(slot, changes[-1:]) == [reason], "a recall that has succeeded can be repeated"
    assert reasons(slot, by_back_end) == [SUCCESS] * 4


def test_a_member_changes_no_message_from_before_their_last_joining() -> None:
    slot = moderated_by_ann(history_from_joining=True)
    changes, vouched = changes_of(slot, "bob", CHECK_USER), changes_of(slot, "eve", CHECK_VOUCHED)
    slot.do(commands.RemoveMembers(GROUP, ["bob"]))
    slot.do(commands.PutChannel(GROUP, None, ["bob"]))
    assert reasons(slot, changes + vouched) == [replies.NOT_FOUND] * 8


def test_visitors_and_imported_members_keep_the_whole_history_but_later_members_do_not() -> None:
    slot = Slot()
    slot.do(commands.SetChatRules(VISIT, history_from_joining=True))
    slot.do(commands.ImportMessages(VISIT, False, [Message(7, 1, 0, 0, "bob", "", 0, b"old")]))
    slot.do(commands.ImportMembers(VISIT, ["ann"]))
    slot.do(commands.PutChannel(VISIT, None, ["eve"]))
    assert [access_of(slot.state, VISIT, uid).first_seq for uid in ("bob", "ann", "eve")] == [1, 1, 2]


@pytest.mark.parametrize("payload", [b"hi", b'{"mention": {"all": 1}}'])
def test_a_message_in_a_chat_without_rules_reads_and_writes_the_same_rows_as_in_format_9(payload: bytes) -> None:
    def accesses(slot: Slot) -> list[tuple[str, Any]]:
        # Without cached heads, so that a second look at the head counts too.
        slot.state = State(slot.slot, slot.state.view, head_limit=0)
        spy = Mock()
        for name in ("get", "get_many", "scan", "put", "delete"):
            spy.attach_mock(Mock(wraps=getattr(slot.state, name)), name)
            setattr(slot.state, name, getattr(spy, name))
        assert slot.do(say(GROUP, "bob", payload)).reason == SUCCESS
        return [(name, arguments[0]) for name, arguments, _ in spy.mock_calls]

    slot = moderated_by_ann(only_moderators_post=True)
    slot.do(commands.SetChatRules(GROUP, only_moderators_post=False))
    slot.do(commands.SetChatData(GROUP, b'{"name": "g"}'))
    found = accesses(slot)
    assert found == accesses(chat_of_ann_and_bob(GROUP, log_format=9))
    # The head and the sender's row; with a mention, also the kind of the channel's index.
    assert [key[:1] for name, key in found if name != "put"] == [b"h", b"m", *[b"X"] * (payload != b"hi")]


# -- in apply --


def changes_of(slot: Slot, uid: str, check: int) -> list[Command]:
    """An edit, a reaction, a pin and a recall of bob's message in GROUP."""
    sent = slot.do(commands.SendMessage(GROUP, False, "bob", b"mine", trusted=True))
    target = GROUP, sent.message_seq, sent.message_id
    return [
        commands.EditMessage(*target, 0, "r", bytes(8), b"new", check, uid),
        commands.React(*target, uid, "x", check),
        commands.PinMessage(*target, uid, True, check),
        commands.RecallMessage(*target, uid, check),
    ]


def reasons(slot: Slot, changes: list[Command]) -> list[int]:
    return [slot.do(change).reason for change in changes]


@pytest.mark.parametrize(
    ("log_format", "check", "reason"),
    [
        (8, CHECK_USER, 1),
        (9, CHECK_USER, replies.NOT_A_MEMBER),
        (NEWEST_FORMAT, CHECK_USER, replies.NOT_A_MEMBER),
        (NEWEST_FORMAT, CHECK_VOUCHED, 1),
        (NEWEST_FORMAT, CHECK_NONE, 1),
    ],
)
def test_apply_judges_only_a_users_own_commands_from_format_9_on(log_format: int, check: int, reason: int) -> None:
    slot = chat_of_ann_and_bob(GROUP, log_format)
    changes = changes_of(slot, "bob", check)
    slot.do(commands.RemoveMembers(GROUP, ["bob"]))
    assert reasons(slot, changes) == [reason] * 4


def test_only_the_author_edits_and_recalls_and_not_the_next_holder_of_their_uid() -> None:
    slot, expected = chat_of_ann_and_bob(GROUP), [replies.NOT_THE_AUTHOR, SUCCESS, SUCCESS, replies.NOT_THE_AUTHOR]
    assert reasons(slot, changes_of(slot, "ann", CHECK_USER)) == expected
    changes = changes_of(slot, "bob", CHECK_USER)
    slot.do(commands.ForgetUser("bob"))
    slot.do(commands.PutChannel(GROUP, ChannelInfo(), ["bob"]))
    assert reasons(slot, changes) == expected
    assert reasons(slot, changes_of(slot, "bob", CHECK_USER)) == [SUCCESS] * 4


@pytest.mark.parametrize(("check", "reason"), [(CHECK_USER, replies.NOT_A_MEMBER), (CHECK_VOUCHED, SUCCESS)])
def test_a_strangers_own_read_creates_no_conversation(check: int, reason: int) -> None:
    slot = chat_of_ann_and_bob(GROUP)
    assert slot.do(commands.UpdateConversation(GROUP, "eve", 0, check=check)).reason == reason
    assert slot.state.parts_of("eve") == []
