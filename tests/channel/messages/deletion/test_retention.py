"""Deleting and erasing messages: what is deleted with them, what stays, and how much at once (docs/retention.md)."""

import pytest

from tests.channel.slot import Slot
from tests.support.conversations import read_conversation
from wukong.channel.commands import (
    EraseMessages,
    PostEvent,
    PutChannel,
    PutRetention,
    RetentionPolicy,
    SendMessage,
    TrimMessages,
)
from wukong.channel.messages.deletion import retention
from wukong.channel.messages.deletion.retention import MESSAGES_PER_COMMAND, policies, policy_of
from wukong.channel.messages.idempotency import message_by_client_number
from wukong.channel.messages.messages import message_by_id, messages_between, stored_message
from wukong.channel.messages.streams import read_event_meta
from wukong.channel.schema.effects import Change, ChangedMessage
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part

GROUP = ChannelId(2, "g")
PART = channel_part(GROUP)
ALL = 1 << 62


@pytest.fixture
def slot() -> Slot:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, ["alice", "bob"]))
    return slot


def append(slot: Slot, text: str, number: str = "", *, uid: str = "alice", **more: object) -> Reply:
    reply = slot.do(SendMessage(GROUP, more.pop("is_cmd", False), uid, text.encode(), number, trusted=True, **more))  # type: ignore[arg-type]
    assert reply.reason == 1
    return reply


def fill(slot: Slot, count: int) -> list[Reply]:
    return [append(slot, f"m{n}", f"n{n}", uid=("bob", "alice")[n % 2]) for n in range(1, count + 1)]


def rows_with(slot: Slot, letters: bytes) -> list[bytes]:
    return [key for key in slot.rows() if key[:1] in {bytes((letter,)) for letter in letters}]


def chat(slot: Slot, uid: str, count: int = 9) -> tuple[int, int, int, list[int]]:
    found = read_conversation(slot.state, GROUP, uid, after_seq=0, unread_only=False, count=count)
    assert found is not None
    return found.unread, found.read_seq, found.last_seq, [message.message_seq for message in found.messages]


# -- retiring --


def test_one_command_deletes_a_limited_number_of_messages(slot: Slot) -> None:
    count = MESSAGES_PER_COMMAND + 7
    fill(slot, count)
    assert slot.do(TrimMessages(GROUP, False, ALL)).message_seq == MESSAGES_PER_COMMAND
    assert slot.do(TrimMessages(GROUP, False, ALL)).message_seq == count


@pytest.mark.parametrize(
    ("version", "named", "done"),
    [(1, 10, [5, 6]), (NEWEST_FORMAT, 10, [2, 4, 6]), (NEWEST_FORMAT, 100, [1, 2, 3, 4, 5, 6])],
)
def test_one_command_deletes_a_limited_number_of_rows_but_always_a_message(
    monkeypatch: pytest.MonkeyPatch, version: int, named: int, done: list[int]
) -> None:
    monkeypatch.setattr(retention, "ROWS_PER_COMMAND", 100)
    slot = Slot(format=version)
    for n in range(6):
        append(slot, f"{n}", is_cmd=True, recipients=[f"u{at}" for at in range(named)])
    assert [slot.do(TrimMessages(GROUP, True, ALL)).message_seq for _ in done] == done
    assert rows_with(slot, b"er") == []


def test_readers_do_not_scan_deleted_messages(slot: Slot) -> None:
    fill(slot, 9)
    slot.do(TrimMessages(GROUP, False, 6))
    starts = []
    scan = slot.state.scan

    def watched(start: bytes, *args: object, **more: object) -> list[tuple[bytes, bytes]]:
        starts.append(start)
        return scan(start, *args, **more)  # type: ignore[arg-type]

    slot.state.scan = watched
    messages_between(slot.state, PART, is_cmd=False, first=1, last=9, limit=99, newest=True)
    message_by_id(slot.state, PART, 12345)
    chat(slot, "bob")
    assert starts and all(start[-8:] >= (7).to_bytes(8, "big") for start in starts)


def test_trimming_deletes_numbers_that_the_expiry_scan_has_passed(slot: Slot) -> None:
    append(slot, "stored", "n")
    append(slot, "passing", "n", flags=1)
    slot.now_ms += 20 * 60_000
    for n in range(2):
        append(slot, "another", f"x{n}", flags=1)
    slot.do(TrimMessages(GROUP, False, 1))
    assert not [key for key in rows_with(slot, b"i") if key.endswith(b"\x00\x01nalice")]


# -- erasing --


def test_an_erased_message_loses_its_content_and_keeps_its_seq(slot: Slot) -> None:
    reply = append(slot, "secret", "n", setting=0x88, topic="topic", expire=60, flags=2)
    slot.do(PostEvent(GROUP, "n", "main", "e", "stream.delta", 2, "g", text="secret too"))
    assert slot.do(EraseMessages(GROUP, False, "alice", [1])).message_seq == 1
    found = stored_message(slot.state, PART, False, 1)
    emptied = reply.message_id, 1, 0x12, 0, "alice", "", reply.timestamp, b'{"type":0}', 60, ""
    assert found == ChangedMessage(*emptied, change=Change(number=1, version=1, at_ms=slot.now_ms))
    everything = b"".join(key + value for key, value in slot.rows().items() if key[:1] != b"S")
    assert b"secret" not in everything and b"topic" not in everything
    assert message_by_client_number(slot.state, PART, "n") is None and read_event_meta(slot.state, PART, "n") is None
    assert message_by_id(slot.state, PART, reply.message_id) == found


def test_an_erasure_has_a_limit(slot: Slot) -> None:
    assert slot.do(EraseMessages(GROUP, False, "alice", list(range(1, MESSAGES_PER_COMMAND + 1)))).reason == 1
    assert slot.do(EraseMessages(GROUP, False, "alice", list(range(1, MESSAGES_PER_COMMAND + 2)))).reason == 15


# -- policies --


def test_a_policy_is_kept_until_it_is_deleted(slot: Slot) -> None:
    assert policy_of(slot.state, GROUP) is None
    slot.do(PutRetention(GROUP, RetentionPolicy(1, 2, 3)))
    slot.do(PutRetention(ChannelId(2, ""), RetentionPolicy()))
    slot.restart()
    assert policy_of(slot.state, GROUP) == RetentionPolicy(1, 2, 3)
    assert policy_of(slot.state, ChannelId(2, "")) == RetentionPolicy()
    page, rest = policies(slot.state, limit=1)
    assert page == [(ChannelId(2, ""), RetentionPolicy())]
    assert policies(slot.state, start=rest, limit=2) == ([(GROUP, RetentionPolicy(1, 2, 3))], b"")
    slot.do(PutRetention(GROUP))
    slot.do(PutRetention(GROUP))
    assert policy_of(slot.state, GROUP) is None
