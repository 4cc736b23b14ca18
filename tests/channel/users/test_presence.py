"""Ended incarnations and logouts. test_machine.py tests tokens, logins and kicks."""

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import (
    Command,
    DeleteEndedSessions,
    ForgetUser,
    ImportToken,
    OpenSession,
    QuitDevices,
    SetToken,
    StartIncarnation,
)
from wukong.channel.integrations.webhooks import ONLINE, pending_records
from wukong.channel.permissions import AUTH_FAIL, SUCCESS
from wukong.channel.queries import devices
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.replies import IMPORT_CONFLICT
from wukong.channel.schema.row_keys import LAST_SESSION_END
from wukong.channel.users import presence
from wukong.channel.users.presence import is_session_sweep_due
from wukong.channel.users.tokens import EARLIER_TOKEN_MS, EARLIER_TOKENS_COUNT


@pytest.mark.parametrize(("version", "expected"), [(1, 3), (NEWEST_FORMAT, 11)])
def test_one_command_checks_a_limited_number_of_ended_sessions(
    monkeypatch: pytest.MonkeyPatch, version: int, expected: int
) -> None:
    monkeypatch.setattr(presence, "SWEEP_ROWS", 4)
    slot = Slot(webhook_on=True, format=version)
    slot.do(StartIncarnation())
    for number in range(10):
        slot.do(OpenSession(f"u{number}", number, 0, "d", b""), node=1 + number % 2)
    slot.do(StartIncarnation(), incarnation=2)  # ends the incarnation before, with five sessions
    sweeps = 0
    while is_session_sweep_due(slot.state):
        slot.do(DeleteEndedSessions(), node=2)
        sweeps += 1
    assert sweeps == expected
    records = pending_records(slot.state, ONLINE, limit=100)
    assert [record.entries for record in records[10:]] == [[f"u{n}-0-0-{n}-0-0"] for n in (0, 2, 4, 6, 8)]
    assert len(slot.state.scan(b"s", b"t")) == 5


def test_a_device_that_was_logged_out_leaves_only_the_time_when_its_user_was_last_seen() -> None:
    slot = Slot()
    slot.do(SetToken("guest", 0, b"new", 1))
    slot.do(OpenSession("guest", 1, 0, "d", b"new"))
    slot.do(StartIncarnation(), incarnation=2)
    slot.do(OpenSession("guest", 1, 0, "e", b"new"), incarnation=2)
    slot.do(QuitDevices("guest", [0, 1, 2]), incarnation=2)
    assert [key for key in slot.rows() if b"guest" in key] == [LAST_SESSION_END + b"guest"]


@pytest.mark.parametrize("is_imported_first", [True, False])
def test_an_import_does_not_log_a_device_in_again(is_imported_first: bool) -> None:
    slot = Slot(token_auth_on=True)
    token = b"o" * 32
    for command in (ImportToken("alice", 0, token, 1), SetToken("alice", 0, b"new", 1))[
        :: 1 if is_imported_first else -1
    ]:
        slot.do(command)
    slot.do(QuitDevices("alice", [0]))
    assert devices(slot.state, limit=9) == ([], b"")
    assert slot.do(ImportToken("alice", 0, token, 1)).reason == IMPORT_CONFLICT
    assert slot.do(OpenSession("alice", 1, 0, "d", token)).reason == AUTH_FAIL


def test_an_imported_token_logs_its_device_in() -> None:
    slot = Slot(token_auth_on=True)
    assert slot.do(ImportToken("alice", 1, b"i" * 32, 1)).reason != IMPORT_CONFLICT
    assert accepted(slot, b"x" * 32, b"i" * 32) == [b"i" * 32]


def set_tokens(slot: Slot, *tokens: bytes) -> None:
    for token in tokens:
        slot.do(SetToken("alice", 1, token, 2, keep_earlier=True))


def accepted(slot: Slot, *tokens: bytes) -> list[bytes]:
    return [each for each in tokens if slot.do(OpenSession("alice", 1, 1, "d", each)).reason == SUCCESS]


@pytest.mark.parametrize(("version", "expected"), [(8, [b"c"]), (NEWEST_FORMAT, [b"a", b"b", b"c"])])
def test_a_token_can_leave_the_earlier_ones_valid(version: int, expected: list[bytes]) -> None:
    slot = Slot(format=version, token_auth_on=True)
    set_tokens(slot, b"a", b"b", b"c")
    assert accepted(slot, b"", b"a", b"b", b"c", b"d") == expected


def test_earlier_tokens_are_limited_in_number_and_time() -> None:
    slot = Slot(token_auth_on=True)
    tokens = [b"%d" % number for number in range(EARLIER_TOKENS_COUNT + 2)]
    set_tokens(slot, *tokens)
    slot.now_ms += EARLIER_TOKEN_MS - 1
    assert accepted(slot, *tokens) == tokens[1:]
    slot.now_ms += 1
    assert accepted(slot, *tokens) == tokens[-1:]


@pytest.mark.parametrize("ending", [QuitDevices("alice", [1]), ForgetUser("alice")])
def test_no_earlier_token_comes_back_after_a_logout(ending: Command) -> None:
    slot = Slot(token_auth_on=True)
    slot.do(ImportToken("alice", 1, b"i" * 32, 2))
    set_tokens(slot, b"a", b"b")
    slot.do(ending)
    assert accepted(slot, b"i" * 32, b"a", b"b") == []
    set_tokens(slot, b"c")
    assert accepted(slot, b"i" * 32, b"a", b"b", b"c") == [b"c"]


def test_a_plain_token_ends_the_earlier_ones() -> None:
    slot = Slot(token_auth_on=True)
    set_tokens(slot, b"a", b"b")
    slot.do(SetToken("alice", 1, b"c", 2))
    assert accepted(slot, b"a", b"b", b"c") == [b"c"]
