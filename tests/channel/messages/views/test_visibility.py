"""What the next holder of a forgotten uid sees, and what apply gives forgotten users, strangers and former members."""

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import (
    CONVERSATION_OP_CLEAR,
    CONVERSATION_OP_DELETE,
    ForgetInChannel,
    ForgetUser,
    PutChannel,
    PutCopy,
    RemoveAllMembers,
    RemoveMembers,
    SendMessage,
    UpdateConversation,
)
from wukong.channel.copies import COPY_SETTINGS
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Settings, encode

UID = "phone"
GROUP = ChannelId(2, "g")


def send(slot: Slot, channel: ChannelId, *, is_cmd: bool = False) -> None:
    slot.do(SendMessage(channel, is_cmd, "doctor", b"hi", trusted=True))
    slot.now_ms += 5


@pytest.mark.parametrize("log_format", [7, NEWEST_FORMAT])
@pytest.mark.parametrize(
    "channel",
    [stored_channel("doctor", 1, UID), ChannelId(3, f"{UID}|s"), ChannelId(10, UID), ChannelId(11, f"{UID}@a")],
)
def test_both_logs_begin_after_the_last_forgetting_and_deleting_does_not_move_that(
    channel: ChannelId, log_format: int
) -> None:
    def first_seqs() -> list[int]:
        return [visibility_of(slot.state, channel, UID, is_cmd=is_cmd).first_seq for is_cmd in (False, True)]

    slot = Slot(format=log_format)
    expected = [1, 1]
    for count in (1, 2, 3):
        for is_cmd in (False, False, True):
            send(slot, channel, is_cmd=is_cmd)
        for op in (CONVERSATION_OP_CLEAR, CONVERSATION_OP_DELETE):
            slot.do(UpdateConversation(channel, UID, op))
        assert first_seqs() == expected
        slot.do(ForgetUser(UID))
        expected = [2 * count + 1, count + 1]
        assert first_seqs() == expected
        assert visibility_of(slot.state, channel, "doctor").first_seq == 1


def test_a_user_who_was_forgotten_under_format_7_gets_the_mark_with_the_next_message() -> None:
    slot, chat = Slot(format=7), stored_channel("doctor", 1, UID)
    slot.do(SendMessage(chat, False, "doctor", b"in the same millisecond", trusted=True))
    slot.do(ForgetUser(UID))
    slot.do(PutCopy(COPY_SETTINGS, 1 << 55, [], encode(Settings(format=8))))
    send(slot, chat)
    assert visibility_of(slot.state, chat, UID).first_seq == 2


@pytest.mark.parametrize("has_left", [False, True])
def test_a_late_read_gives_a_forgotten_user_no_row_and_a_stranger_one_that_grants_nothing(has_left: bool) -> None:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, [UID]))
    send(slot, GROUP)
    slot.do(RemoveMembers(GROUP, [UID] * has_left))
    slot.do(ForgetUser(UID))
    slot.do(ForgetInChannel(GROUP, UID))
    for uid in (UID, "stranger"):
        slot.do(UpdateConversation(GROUP, uid, CONVERSATION_OP_CLEAR))
    assert not any(UID.encode() in key + value for key, value in slot.rows().items())
    assert slot.state.user(channel_part(GROUP), "stranger").has_conversation
    assert not visibility_of(slot.state, GROUP, "stranger").is_member
    slot.do(PutChannel(GROUP, None, [UID]))
    visibility = visibility_of(slot.state, GROUP, UID)
    assert (visibility.is_member, visibility.first_seq) == (True, 1)


def test_no_request_moves_the_time_when_a_member_left() -> None:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, [UID]))
    send(slot, GROUP)
    slot.do(RemoveAllMembers(GROUP))
    left_ms = slot.now_ms
    for command in (UpdateConversation(GROUP, UID, CONVERSATION_OP_CLEAR), RemoveMembers(GROUP, [UID])):
        slot.now_ms += 5
        slot.do(command)
        assert visibility_of(slot.state, GROUP, UID).left_ms == left_ms


def test_a_viewer_who_has_read_a_live_room_leaves_no_row() -> None:
    slot, room = Slot(), ChannelId(9, "show")
    slot.do(PutChannel(room, None, [UID]))
    send(slot, room)
    slot.do(UpdateConversation(room, UID, CONVERSATION_OP_CLEAR))
    assert slot.state.user(channel_part(room), UID).marks.read == [(0, 1)]
    slot.do(RemoveAllMembers(room))
    assert slot.state.user(channel_part(room), UID) is None
