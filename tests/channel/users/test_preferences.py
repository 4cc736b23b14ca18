"""The switches of chats, and the effects that tell a user's devices of changes in their list."""

from zlib import crc32

import pytest

from tests.channel.slot import Slot
from wukong.channel import commands
from wukong.channel.commands import (
    LIST_DENY,
    OP_ADD,
    OP_CLEAR,
    OP_REMOVE,
    OP_SET,
    ChannelInfo,
    Command,
    Guarded,
    SetChat,
)
from wukong.channel.permissions import SYSTEM_ERROR
from wukong.channel.schema.effects import ChatChanged
from wukong.channel.schema.formats import CHAT_SWITCHES_FORMAT, NEWEST_FORMAT, USER_CALLS_FORMAT
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.schema.replies import NOT_FOUND, OVERTAKEN, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import UserRow
from wukong.channel.users.chat_switches import CHAT_SWITCHES, build_set_chat
from wukong.limits import LIST_SLICE_ROWS, MAX_CHAT_SWITCHES, MAX_MUTE_TOGGLES, MAX_SWITCH_NAME_BYTES

GROUP, ROOM, PAIR = ChannelId(2, "g"), ChannelId(9, "room"), stored_channel("ann", 1, "bob")
JOIN, SAY = commands.PutChannel(GROUP, None, ["ann", "bob"]), commands.SendMessage(GROUP, False, "ann", b"hi")
READ, DELETE = (commands.UpdateConversation(GROUP, "bob", op) for op in (0, commands.CONVERSATION_OP_DELETE))


def slot_with_group(log_format: int = NEWEST_FORMAT) -> Slot:
    slot = Slot(format=log_format, webhook_on=True)
    slot.do(JOIN)
    slot.do(SAY)
    slot.effects()
    return slot


def row_of_bob(slot: Slot, channel: ChannelId = GROUP) -> UserRow:
    return slot.state.user(channel_part(channel), "bob") or UserRow()


@pytest.mark.parametrize(
    ("command", "is_kept"),
    [
        (commands.RemoveMembers(GROUP, ["bob"]), True),
        (commands.RemoveAllMembers(GROUP), True),
        (commands.UpdateList(GROUP, LIST_DENY, OP_ADD, ["bob"]), True),
        (DELETE, True),
        (SAY, True),
        (commands.ImportConversations(GROUP, [commands.ImportedConversation("bob", 1)]), True),
        (commands.TrimMessages(GROUP, False, 1), True),
        (commands.ForgetUser("bob"), False),
    ],
)
def test_switches_stay_until_the_user_is_forgotten(command: Command, is_kept: bool) -> None:
    slot = slot_with_group()
    for each in (*(build_set_chat(GROUP, "bob", {name: True}) for name in CHAT_SWITCHES), command, JOIN):
        slot.do(each)
    slot.restart()
    assert set(row_of_bob(slot).switches_on) == (set(CHAT_SWITCHES) if is_kept else set())


@pytest.mark.parametrize("name", CHAT_SWITCHES)
def test_each_switch_is_turned_on_and_off_by_itself(name: str) -> None:
    slot = slot_with_group()
    assert changed(slot, build_set_chat(GROUP, "bob", {name: True})) == [["bob"]]
    assert [each for each in CHAT_SWITCHES if row_of_bob(slot).has_switch(each)] == [name]
    assert changed(slot, build_set_chat(GROUP, "bob", {name: True})) == []
    slot.do(build_set_chat(GROUP, "bob", {each: each != name for each in CHAT_SWITCHES}))
    assert set(row_of_bob(slot).switches_on) == set(CHAT_SWITCHES) - {name}


@pytest.mark.parametrize("name", CHAT_SWITCHES)
def test_each_switch_is_guarded_by_itself(name: str) -> None:
    slot = slot_with_group()
    seen = slot.index

    def is_overtaken(switches: dict[str, bool], node: int) -> bool:
        command = build_set_chat(GROUP, "bob", switches)
        return (
            slot.do(Guarded(command, seen, 0, crc32(commands.encode_command(command))), node=node).reason == OVERTAKEN
        )

    assert not is_overtaken({name: True}, node=2)
    assert is_overtaken({name: False}, node=1)
    assert not is_overtaken({each: True for each in CHAT_SWITCHES if each != name}, node=1)


def test_only_switches_other_than_muted_and_pinned_need_format_10() -> None:
    old = build_set_chat(GROUP, "bob", {"pinned": False, "muted": True}, commands.CHECK_USER)
    assert (old, old.needed_format()) == (SetChat(GROUP, "bob", True, False, commands.CHECK_USER), USER_CALLS_FORMAT)
    assert build_set_chat(GROUP, "bob", {"muted": True, "archived": False}).needed_format() == CHAT_SWITCHES_FORMAT


def test_format_9_ignores_other_switches_even_if_they_are_invalid() -> None:
    rows = []
    for switches in ([], [("archived", True)], [("", True)]):
        slot = slot_with_group(USER_CALLS_FORMAT)
        assert slot.do(Guarded(SetChat(GROUP, "bob", True, switches=switches), slot.index, 0, 0)) == Reply()
        rows.append(slot.rows())
    assert rows[0] == rows[1] == rows[2]


def test_any_names_are_accepted_within_the_limits_and_a_refused_command_changes_nothing() -> None:
    slot = slot_with_group()
    names = [f"{number:0{MAX_SWITCH_NAME_BYTES}}" for number in range(MAX_CHAT_SWITCHES)]
    assert slot.do(build_set_chat(GROUP, "bob", dict.fromkeys(names, True))) == Reply()
    for switches in ({"more": True}, {"": False}, {names[0] + "x": False}, dict.fromkeys([*names, "more"], False)):
        assert slot.do(build_set_chat(GROUP, "bob", {"muted": True, **switches})).reason == SYSTEM_ERROR
    assert row_of_bob(slot).switches_on == tuple(names)
    assert slot.do(build_set_chat(GROUP, "bob", {"more": True, names[0]: False})) == Reply()


def test_only_a_chat_of_the_user_can_be_muted_and_only_from_format_9_on() -> None:
    assert slot_with_group(8).do(SetChat(GROUP, "bob", True)).reason == SYSTEM_ERROR
    slot = slot_with_group()
    slot.do(commands.PutChannel(ROOM, None, ["bob"]))
    slot.do(commands.SendMessage(PAIR, False, "ann", b"hi"))
    slot.do(commands.ForgetUser("ann"))
    for channel, uid in ((GROUP, "eve"), (ROOM, "bob"), (PAIR, "eve"), (PAIR, "ann")):
        assert slot.do(SetChat(channel, uid, True)).reason == NOT_FOUND
    assert slot.state.parts_of("eve") == slot.state.parts_of("ann") == []


def test_a_chat_of_two_can_be_muted_before_its_first_message() -> None:
    slot = slot_with_group()
    slot.do(SetChat(PAIR, "bob", True))
    assert not row_of_bob(slot, PAIR).has_conversation
    slot.do(commands.SendMessage(PAIR, False, "ann", b"hi"))
    assert row_of_bob(slot, PAIR).has_conversation and row_of_bob(slot, PAIR).is_muted


def test_a_row_remembers_a_limited_number_of_toggles() -> None:
    slot, count = slot_with_group(), 3 * MAX_MUTE_TOGGLES
    for number in range(count):
        slot.do(SetChat(GROUP, "bob", number % 2 == 0))
        slot.do(SAY)
    preferences, newest = row_of_bob(slot).preferences, slot.state.slot_row.webhooks.newest_offline
    assert len(preferences.mute_toggles) == MAX_MUTE_TOGGLES
    found = [preferences.was_muted_at(newest - age) for age in range(MAX_MUTE_TOGGLES)]
    assert found == [False, True] * (MAX_MUTE_TOGGLES // 2)


def changed(slot: Slot, command: Command) -> list[list[str] | None]:
    slot.do(command)
    return [effect.uids for effect in slot.effects() if isinstance(effect, ChatChanged)]


@pytest.mark.parametrize("log_format", [7, NEWEST_FORMAT])
def test_each_change_of_a_list_has_an_effect_and_a_repeat_has_none(log_format: int) -> None:
    slot = slot_with_group(log_format)
    for command, uids in (
        (READ, ["bob"]),
        (commands.MarkConversation(GROUP, "bob", commands.MARK_UNREAD), ["bob"]),
        (READ, ["bob"]),
        *([(SetChat(GROUP, "bob", True), ["bob"]), (SetChat(GROUP, "bob", None, True), ["bob"])] * (log_format > 8)),
        (DELETE, ["bob"]),
        (commands.UpdateList(GROUP, LIST_DENY, OP_ADD, ["ann", "bob"]), ["ann", "bob"]),
        (commands.UpdateList(GROUP, LIST_DENY, OP_SET, ["bob", "cy"]), ["ann", "cy"]),
        (commands.UpdateList(GROUP, LIST_DENY, OP_REMOVE, ["ann", "cy"]), ["cy"]),
        (commands.UpdateList(GROUP, LIST_DENY, OP_CLEAR), ["bob"]),
        (commands.Disband(GROUP), None),
        (commands.PutChannel(GROUP, ChannelInfo()), None),
    ):
        assert (changed(slot, command), changed(slot, command)) == ([uids], []), command


def test_live_rooms_have_no_such_effects() -> None:
    slot = slot_with_group()
    for command in (
        commands.PutChannel(ROOM, None, ["ann", "bob"]),
        commands.SendMessage(ROOM, False, "ann", b"hi"),
        commands.UpdateConversation(ROOM, "bob", 0),
        commands.UpdateList(ROOM, LIST_DENY, OP_ADD, ["bob"]),
        commands.Disband(ROOM),
    ):
        assert changed(slot, command) == []


def test_the_effects_of_a_long_denylist_come_in_slices() -> None:
    slot, uids = slot_with_group(), [f"u{number:04}" for number in range(2 * LIST_SLICE_ROWS + 1)]
    slices = changed(slot, commands.UpdateList(GROUP, LIST_DENY, OP_SET, uids))
    while slot.state.replacements:
        slices += changed(slot, commands.ContinueReplacement(next(iter(slot.state.replacements))))
    assert max(map(len, slices)) <= LIST_SLICE_ROWS
    assert [uid for each in slices for uid in each] == uids
