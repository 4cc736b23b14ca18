"""What is erased, recalled or deleted does not come back by a resend, a late stream event, an import or a restore."""

from itertools import permutations

import pytest
from msgspec.structs import replace

from tests.channel.messages.deletion.test_restoring import as_restored, delta, log
from tests.channel.messages.deletion.test_retention import ALL, GROUP, PART, append
from tests.channel.slot import Slot
from wukong.channel.commands import (
    Command,
    EditMessage,
    EraseMessages,
    EraseStream,
    ImportMessages,
    RecallMessage,
    RestoreMessages,
    SendMessage,
    TrimMessages,
)
from wukong.channel.messages.idempotency import find_duplicate_reply, payload_digest
from wukong.channel.messages.streams import has_message_stream
from wukong.channel.schema.replies import EVENT_LATE
from wukong.constants import SETTING_STREAM
from wukong.limits import DAY_MS, MAX_STRING_BYTES

ERASE, TRIM = EraseMessages(GROUP, False, "alice", [1]), TrimMessages(GROUP, False, ALL)
deletions = pytest.mark.parametrize("deletion", [ERASE, TRIM], ids=["erasure", "retention"])


@pytest.fixture
def slot() -> Slot:
    return Slot()


def has_text(slot: Slot, text: bytes) -> bool:
    return any(text in key + value for key, value in slot.rows().items())


@deletions
@pytest.mark.parametrize("is_cmd", [False, True])
@pytest.mark.parametrize("digest", [b"", payload_digest(b"before the hook")])
def test_a_resend_gets_the_first_reply(slot: Slot, deletion: Command, is_cmd: bool, digest: bytes) -> None:
    number = "secret".ljust(MAX_STRING_BYTES, "n")
    send = SendMessage(GROUP, is_cmd, "alice", b"secret", number, trusted=True, digest=digest)
    expected = replace(slot.do(send), duplicate=True)
    slot.do(replace(deletion, is_cmd=is_cmd))
    slot.restart()
    assert slot.do(send) == find_duplicate_reply(slot.state, send, slot.now_ms) == expected
    assert slot.effects() == [] and not has_text(slot, b"secret")
    for other in (replace(send, payload=b"new", digest=b""), replace(send, from_uid="bob")):
        assert not slot.do(other).duplicate


@deletions
@pytest.mark.parametrize("is_recalled", [False, True])
def test_a_resend_of_a_changed_message_is_recognised(slot: Slot, deletion: Command, is_recalled: bool) -> None:
    target = GROUP, 1, append(slot, "first", "n").message_id
    slot.do(RecallMessage(*target, "alice") if is_recalled else EditMessage(*target, 0, "r", bytes(8), b"second"))
    slot.do(deletion)
    assert append(slot, "first", "n").duplicate


def test_tombstones_expire_and_are_deleted_with_later_ones(slot: Slot) -> None:
    append(slot, "hello", "n")
    slot.do(TRIM)
    slot.now_ms += 8 * DAY_MS
    append(slot, "other", "m")
    slot.do(TRIM)
    assert sum(key.startswith(b"Cx") for key in slot.rows()) == 1
    assert not append(slot, "hello", "n").duplicate


def test_retention_leaves_no_tombstone_of_an_old_message(slot: Slot) -> None:
    append(slot, "hello", "n")
    slot.now_ms += 8 * DAY_MS
    slot.do(TRIM)
    assert not any(key.startswith((b"Cx", b"q")) for key in slot.rows())


@deletions
@pytest.mark.parametrize("is_recalled", [False, True])
@pytest.mark.parametrize("has_begun", [False, True])
def test_the_rest_of_a_stream_is_refused(slot: Slot, deletion: Command, is_recalled: bool, has_begun: bool) -> None:
    message_id = append(slot, "", "n", setting=SETTING_STREAM).message_id
    slot.now_ms += 30 * DAY_MS
    if has_begun:
        slot.do(delta("secret"))
    if is_recalled:
        slot.do(RecallMessage(GROUP, 1, message_id, "alice"))
    slot.do(deletion)
    assert slot.do(delta("secret")).reason == EVENT_LATE and not has_text(slot, b"secret")
    append(slot, "another message", "n")
    assert slot.do(replace(delta("secret"), message_id=message_id)).reason == EVENT_LATE
    assert slot.do(delta("its text")).reason == 1


@pytest.mark.parametrize(("uid", "seq", "stays"), [("alice", 1, False), ("bob", 2, True)])
def test_a_stream_goes_with_its_own_message_if_two_share_a_number(slot: Slot, uid: str, seq: int, stays: bool) -> None:
    append(slot, "", "n")
    slot.do(delta("text"))
    append(slot, "", "n", uid="bob")
    slot.do(EraseMessages(GROUP, False, uid, [seq]))
    assert has_message_stream(slot.state, PART, "n") == stays


def test_only_a_users_own_stream_without_a_message_is_erased_by_itself(slot: Slot) -> None:
    append(slot, "", "stored")
    for number in ("n", "stored"):
        slot.do(replace(delta("text"), client_msg_no=number, from_uid="alice"))
    assert slot.do(EraseStream(GROUP, "bob", "n")).duplicate
    assert slot.do(EraseStream(GROUP, "alice", "stored")).duplicate
    slot.do(EraseStream(GROUP, "alice", "n"))
    assert [has_message_stream(slot.state, PART, number) for number in ("n", "stored")] == [False, True]
    assert slot.do(delta("more")).reason == EVENT_LATE


@deletions
def test_a_repeated_import_brings_nothing_back(slot: Slot, deletion: Command) -> None:
    source = Slot()
    append(source, "secret", "secret")
    for command in (imported := ImportMessages(GROUP, False, log(source)), deletion, imported):
        assert slot.do(command).reason == 1
    assert not has_text(slot, b"secret") and append(slot, "secret", "secret").duplicate


def test_a_recall_is_final_in_every_order() -> None:
    for order in permutations(("erase", "recall", "trim", "restore", "restore erased")):
        check_order(Slot(), order)


def check_order(slot: Slot, order: tuple[str, ...]) -> None:
    message_id = append(slot, "secret", "n", setting=SETTING_STREAM).message_id
    slot.do(delta("secret"))
    (message,), events = log(slot), as_restored(slot)
    steps: dict[str, list[Command]] = {
        "erase": [ERASE],
        "recall": [RecallMessage(GROUP, 1, message_id, "alice")],
        "trim": [TRIM],
        "restore": [events, RestoreMessages(GROUP, [message]), events],
        "restore erased": [RestoreMessages(GROUP, [replace(message, flags=16, client_msg_no="", payload=b"{}")])],
    }
    is_recalled = False
    for name in (*order, "restore"):
        replies = [slot.do(command) for command in steps[name]]
        is_recalled |= name == "recall" and replies[0].reason == 1
        assert not (is_recalled and has_text(slot, b"secret")), f"{name} in {order}"
    assert has_text(slot, b"secret") != is_recalled, "only the recall of a deleted message is refused"


@deletions
def test_a_restored_message_gets_its_stream_and_further_events(slot: Slot, deletion: Command) -> None:
    append(slot, "", "n")
    slot.do(delta("secret"))
    backup, events = log(slot), as_restored(slot)
    slot.do(deletion)
    slot.do(events)
    assert not has_text(slot, b"secret"), "not without its message"
    slot.do(RestoreMessages(GROUP, backup))
    slot.do(events)
    assert has_text(slot, b"secret") and slot.do(delta("more")).reason == 1


def test_a_recalled_message_that_retention_has_deleted_returns_empty_and_stays_so(slot: Slot) -> None:
    message_id = append(slot, "secret", "secret").message_id
    backup = log(slot)
    for command in (RecallMessage(GROUP, 1, message_id, "alice"), TRIM):
        slot.do(command)
    for _ in range(2):
        assert [slot.do(RestoreMessages(GROUP, backup)).count for _ in range(2)] == [1, 0]
        (empty,) = log(slot)
        assert (empty.message_id, empty.message_seq, empty.version) == (message_id, 1, 1) and empty.revoker
        assert not has_text(slot, b"secret") and append(slot, "secret", "secret").duplicate
        slot.do(TRIM)
