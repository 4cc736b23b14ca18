"""Bans and mutes: they apply from their position in the log on, and end by the log's time."""

import pytest
from msgspec.structs import replace

from tests.channel.slot import Slot
from wukong.channel import permissions
from wukong.channel.commands import (
    BAN_USER,
    MUTE_USER,
    ChannelInfo,
    MuteInChannel,
    OpenSession,
    PutChannel,
    RestrictUser,
    SendMessage,
)
from wukong.channel.queries import restricted_users
from wukong.channel.schema.effects import SessionEnded
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.users.presence import QUIT_SESSIONS, sessions_of

ROOM = ChannelId(2, "room")
MINUTE_MS = 60_000


def a_slot() -> Slot:
    slot = Slot()
    slot.do(PutChannel(ROOM, None, ["troll", "alice"]))
    return slot


def send(slot: Slot, uid: str) -> int:
    return slot.do(SendMessage(ROOM, False, uid, b"hi")).reason


def log_in(slot: Slot, number: int = 1, uid: str = "troll") -> int:
    return slot.do(OpenSession(uid, number, 0, f"d{number}", b"")).reason


def test_a_ban_ends_sessions_and_refuses_logins_and_messages() -> None:
    slot = a_slot()
    assert log_in(slot) == 1
    slot.effects()
    slot.do(RestrictUser("troll", BAN_USER, True, by="carol", why="spam"))
    (ended,) = slot.deliver()
    assert isinstance(ended, SessionEnded) and ended.kicked and ended.text == "banned"
    assert (log_in(slot, 2), send(slot, "troll"), send(slot, "alice")) == (permissions.BAN, permissions.SEND_BAN, 1)
    slot.do(RestrictUser("troll", BAN_USER, False))
    slot.deliver()
    assert (log_in(slot, 3), send(slot, "troll")) == (1, 1)


def test_a_ban_expires_also_after_a_restart() -> None:
    slot = a_slot()
    slot.do(RestrictUser("troll", BAN_USER, True, until_ms=slot.now_ms + MINUTE_MS))
    slot.deliver()
    slot.now_ms += MINUTE_MS - 1
    slot.restart()
    assert (log_in(slot), send(slot, "troll")) == (permissions.BAN, permissions.SEND_BAN)
    slot.now_ms += 1
    assert (log_in(slot), send(slot, "troll")) == (1, 1)


def test_the_end_of_a_mute_does_not_end_a_ban() -> None:
    slot = a_slot()
    slot.do(RestrictUser("troll", BAN_USER, True, until_ms=slot.now_ms + 2 * MINUTE_MS))
    slot.do(RestrictUser("troll", MUTE_USER, True, until_ms=slot.now_ms + MINUTE_MS))
    slot.deliver()
    slot.now_ms += MINUTE_MS
    assert (log_in(slot), send(slot, "troll")) == (permissions.BAN, permissions.SEND_BAN)
    slot.do(RestrictUser("troll", BAN_USER, False))
    slot.deliver()
    assert (log_in(slot), send(slot, "troll")) == (1, 1)


def test_many_sessions_end_in_slices() -> None:
    slot = a_slot()
    for number in range(QUIT_SESSIONS + 5):
        log_in(slot, number + 1)
    assert slot.do(RestrictUser("troll", BAN_USER, True)).count == 5
    assert slot.do(RestrictUser("troll", BAN_USER, True)).count == 0
    assert sessions_of(slot.state, "troll") == []


def test_flags_set_through_the_channel_apply_at_once_and_have_no_end() -> None:
    slot = a_slot()
    log_in(slot)
    slot.do(RestrictUser("troll", BAN_USER, True, until_ms=slot.now_ms + MINUTE_MS, why="spam"))
    record = ChannelId(1, "troll")
    slot.do(PutChannel(record, ChannelInfo(ban=True)))
    slot.deliver()
    slot.now_ms += 2 * MINUTE_MS
    assert (log_in(slot, 2), send(slot, "troll")) == (permissions.BAN, permissions.SEND_BAN)
    slot.do(PutChannel(record, ChannelInfo()))
    slot.deliver()
    assert (log_in(slot, 2), send(slot, "troll")) == (1, 1)
    assert restricted_users(slot.state, limit=9)[0] == []


def test_a_mute_stays_when_the_user_leaves_and_returns() -> None:
    slot = a_slot()
    slot.do(MuteInChannel(ROOM, "troll", True, until_ms=slot.now_ms + MINUTE_MS))
    slot.do(PutChannel(ROOM, None, ["alice"], reset=True))
    slot.do(PutChannel(ROOM, None, ["troll"]))
    assert (send(slot, "troll"), send(slot, "alice")) == (permissions.SEND_BAN, 1)
    assert slot.do(SendMessage(ROOM, False, "troll", b"for them", trusted=True)).reason == 1
    slot.now_ms += MINUTE_MS
    assert send(slot, "troll") == 1


def test_lifting_a_missing_restriction_changes_nothing() -> None:
    slot = a_slot()
    rows = slot.rows()
    assert slot.do(RestrictUser("nobody", BAN_USER, False)) == slot.do(MuteInChannel(ROOM, "nobody", False)) == Reply()
    changed = {key[:1] for key, row in slot.rows().items() if rows.get(key) != row}
    assert changed <= {b"S", b"z"}


@pytest.mark.parametrize("log_format", [7, 8, NEWEST_FORMAT])
@pytest.mark.parametrize(
    "endless",
    [RestrictUser("troll", BAN_USER, True), RestrictUser("troll", MUTE_USER, True), MuteInChannel(ROOM, "troll", True)],
)
def test_from_format_8_on_only_an_operator_shortens_a_restriction(endless: RestrictUser, log_format: int) -> None:
    slot = Slot(format=log_format)

    def is_accepted(minutes: int, *, by_moderator: bool) -> bool:
        until_ms = minutes and slot.now_ms + minutes * MINUTE_MS
        return slot.do(replace(endless, until_ms=until_ms, keeps_longer=by_moderator)).reason == 1

    slot.do(endless)
    assert is_accepted(5, by_moderator=True) == (log_format == 7)
    assert is_accepted(5, by_moderator=False)
    assert is_accepted(4, by_moderator=True) == (log_format == 7)
    assert all(is_accepted(minutes, by_moderator=True) for minutes in (5, 6, 0))
