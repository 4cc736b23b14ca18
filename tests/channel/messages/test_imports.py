"""Imports from another server: the rows are as if everything had happened here, without notifications."""

from collections.abc import Callable

import msgspec
import pytest

from tests.channel.slot import Slot
from tests.channel.steps import START_MS
from wukong.channel.commands import ImportMessages, SendMessage
from wukong.channel.messages.imports import FIRST_DIGEST, log_digest
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import IMPORT_CONFLICT, Reply
from wukong.constants import MESSAGE_ID_BASE_MS

GROUP = ChannelId(2, "old")
NODE = 1_001 << 12


def message(seq: int, uid: str = "alice", text: str = "", *, milliseconds: int = 0, number: str = "") -> Message:
    """milliseconds: offset of the id's time from the log's time."""
    message_id = (START_MS - MESSAGE_ID_BASE_MS + milliseconds) << 22 | NODE | seq % 4_096
    second = START_MS // 1000 - 1_000 + seq % 1_000
    return Message(message_id, seq, 2, 0x80, uid, number, second, (text or f"m{seq}").encode(), 60, "topic")


def imported(count: int = 5, channel: ChannelId = GROUP) -> Slot:
    slot = Slot()
    assert slot.do(ImportMessages(channel, False, [message(seq) for seq in range(1, count + 1)])).message_seq == count
    return slot


# -- messages --


def kept(slot: Slot) -> dict[bytes, bytes]:
    return without_stream(slot.rows())


def without_stream(rows: dict[bytes, bytes]) -> dict[bytes, bytes]:
    return {key: value for key, value in rows.items() if key[:1] not in b"Sz"}


@pytest.mark.parametrize(
    "change",
    [
        lambda m: msgspec.structs.replace(m, payload=b"another"),
        lambda m: msgspec.structs.replace(m, message_id=m.message_id + 1),
        lambda m: msgspec.structs.replace(m, from_uid="mallory"),
        lambda m: msgspec.structs.replace(m, timestamp=m.timestamp + 1),
        lambda m: msgspec.structs.replace(m, flags=0),
    ],
)
def test_a_different_message_at_a_seq_rejects_the_whole_command(
    change: Callable[[Message], Message],
) -> None:
    slot = imported(3)
    before = slot.rows()
    messages = [message(1), change(message(2)), message(3), message(4)]
    assert slot.do(ImportMessages(GROUP, False, messages)) == Reply(IMPORT_CONFLICT, message_seq=2)
    assert kept(slot) == without_stream(before)


@pytest.mark.parametrize("milliseconds", [-1_000_000, 0, 5_000_000])
def test_new_ids_are_above_the_imported_ones_of_the_slot(milliseconds: int) -> None:
    slot = Slot()
    slot.do(SendMessage(ChannelId(2, "other"), False, "alice", b"before", trusted=True))
    messages = [message(1, milliseconds=milliseconds), message(2)]
    slot.do(ImportMessages(GROUP, False, messages))
    newest = max(each.message_id for each in messages)
    slot.restart()
    assert slot.do(SendMessage(GROUP, False, "alice", b"ours", trusted=True)).message_id > newest


# -- comparing --


def test_a_digest_can_be_computed_in_parts_and_detects_every_difference() -> None:
    rows = [(1, 11, "alice", b"hi"), (2, 12, "", b""), (3, 13, "用户", b"\x00")]
    whole = log_digest(rows)
    assert log_digest(rows[2:], log_digest(rows[:2])) == whole
    assert log_digest([]) == FIRST_DIGEST
    others = [
        rows[:2],
        [rows[1], rows[0], rows[2]],
        [(1, 11, "alic", b"ehi"), *rows[1:]],
        [(1, 12, "alice", b"hi"), *rows[1:]],
        [(2, 11, "alice", b"hi"), *rows[1:]],
        [*rows[:2], (3, 13, "用户", b"\x01")],
    ]
    assert whole not in [log_digest(other) for other in others]
