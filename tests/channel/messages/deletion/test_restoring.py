"""Restoring messages and their streams from a backup."""

from copy import deepcopy
from typing import Any
from unittest.mock import ANY

import msgspec
import pytest

from tests.channel.messages.deletion.test_retention import ALL, GROUP, PART, append, chat, fill
from tests.channel.model_state import as_sent
from tests.channel.slot import Slot
from wukong.backup.channel_backup import event_batches
from wukong.channel.commands import (
    EraseMessages,
    PostEvent,
    PutChannel,
    RestoredLane,
    RestoreEvents,
    RestoreMessages,
    SendMessage,
    TrimMessages,
    UpdateConversation,
)
from wukong.channel.messages.idempotency import message_by_client_number
from wukong.channel.messages.messages import message_by_id, messages_between, stored_message
from wukong.channel.messages.streams import read_event_meta
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Change, Message, MessageRestored
from wukong.channel.schema.formats import FINAL_DELETION_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.lanes import Lane
from wukong.channel.schema.row_keys import channel_part


@pytest.fixture
def slot() -> Slot:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, ["alice", "bob"]))
    return slot


def log(slot: Slot) -> list[Message]:
    return messages_between(slot.state, PART, is_cmd=False, first=1, last=ALL, limit=999)


def index_rows(slot: Slot) -> dict[bytes, bytes]:
    """The rows that a restore must bring back byte for byte. The others record the deletion and the restore."""
    counters = row_keys.SLOT, row_keys.ORIGIN, row_keys.HEAD
    of_deletion = row_keys.TRIMS, row_keys.TOMBSTONE, row_keys.EXPIRY_QUEUE
    of_feed = row_keys.CHANGES, row_keys.MESSAGE
    return {key: row for key, row in slot.rows().items() if not key.startswith(counters + of_deletion + of_feed)}


@pytest.mark.parametrize("upto", [3, ALL])
def test_deleted_messages_are_restored_with_all_their_rows(slot: Slot, upto: int) -> None:
    fill(slot, 9)
    slot.do(UpdateConversation(GROUP, "bob", 1, 4))
    before, was, chats = log(slot), index_rows(slot), [chat(slot, uid) for uid in ("alice", "bob")]
    head = deepcopy(slot.state.head(PART))
    slot.do(TrimMessages(GROUP, False, upto))
    slot.effects()
    # In any order, some of them twice.
    for some in (before[5:], before[:7], before):
        slot.do(RestoreMessages(GROUP, some))
    assert {type(effect) for effect in slot.effects()} == {MessageRestored}, "only the search index is notified"
    assert list(map(as_sent, log(slot))) == before
    assert {message.version for message in log(slot)} == {0}
    assert slot.state.head(PART) == msgspec.structs.replace(head, tombstones_until_ms=ANY)
    assert index_rows(slot) == was
    assert [chat(slot, uid) for uid in ("alice", "bob")] == chats
    assert append(slot, "next").message_seq == 10


def test_erased_messages_are_restored_and_newer_ones_stay(slot: Slot) -> None:
    fill(slot, 4)
    before = log(slot)
    slot.do(EraseMessages(GROUP, False, "alice", [1, 2, 3, 4]))
    append(slot, "m5", "n1")
    assert slot.do(RestoreMessages(GROUP, before)).message_seq == 2
    assert [message.payload for message in log(slot)] == [b"m1", b"m2", b"m3", b"m4", b"m5"]
    found = message_by_client_number(slot.state, PART, "n1")
    assert found is not None and found.payload == b"m5", "the newest has the number"


def test_a_seq_never_gets_a_different_message(slot: Slot) -> None:
    fill(slot, 3)
    others = [msgspec.structs.replace(each, message_id=each.message_id + 1, payload=b"other") for each in log(slot)]
    slot.do(EraseMessages(GROUP, False, "alice", [1, 2, 3]))
    beyond = msgspec.structs.replace(others[-1], message_seq=4)
    now = log(slot)
    assert slot.do(RestoreMessages(GROUP, [*others, beyond])).message_seq == 0
    assert log(slot) == now


def test_retention_works_across_messages_that_no_backup_has(slot: Slot) -> None:
    fill(slot, 9)
    before = log(slot)
    slot.do(TrimMessages(GROUP, False, 8))
    assert slot.do(RestoreMessages(GROUP, before[:4])).message_seq == 4
    assert [message.message_seq for message in log(slot)] == [1, 2, 3, 4, 9]
    for message in (before[1], before[8]):
        assert as_sent(message_by_id(slot.state, PART, message.message_id)) == message
    assert message_by_id(slot.state, PART, before[5].message_id) is None
    while slot.do(TrimMessages(GROUP, False, 8)).message_seq < 8:
        pass
    assert [message.message_seq for message in log(slot)] == [9]


def test_nothing_is_restored_in_an_unknown_channel(slot: Slot) -> None:
    message = Message(5, 1, 0, 0, "alice", "", 5, b"x")
    other = ChannelId(2, "other")
    assert slot.do(RestoreMessages(other, [message])).message_seq == 0
    assert stored_message(slot.state, channel_part(other), False, 1) is None


def delta(text: str, key: str = "main") -> PostEvent:
    return PostEvent(GROUP, "n", key, "e", "stream.delta", 2, "g", text=text)


def as_restored(slot: Slot) -> RestoreEvents:
    (found,) = event_batches(slot.state, GROUP, "n")
    return found


def test_a_message_stream_is_restored_with_its_text(slot: Slot) -> None:
    append(slot, "question", "n")
    for n in range(40):
        slot.do(delta(f"{n} "))
    slot.do(delta("beside", "thought"))
    slot.do(PostEvent(GROUP, "n", "main", "end", "stream.close", 4, "g", end_reason=2))
    before, was = log(slot), read_event_meta(slot.state, PART, "n")
    events = as_restored(slot)
    slot.do(TrimMessages(GROUP, False, ALL))
    assert read_event_meta(slot.state, PART, "n") is None
    slot.do(RestoreMessages(GROUP, before))
    for lane in events.lanes:
        slot.do(msgspec.structs.replace(events, lanes=[lane]))
    assert read_event_meta(slot.state, PART, "n") == was
    slot.do(delta(" and more", "thought"))
    found: Any = read_event_meta(slot.state, PART, "n")
    assert found.lanes[1].content.data == b"beside and more"


@pytest.mark.parametrize("is_restored", [False, True], ids=["another message", "the same message"])
@pytest.mark.parametrize("log_format", [FINAL_DELETION_FORMAT - 1, NEWEST_FORMAT])
def test_present_events_are_not_replaced(log_format: int, is_restored: bool) -> None:
    slot = Slot(format=log_format)
    append(slot, "question", "n")
    slot.do(delta("old"))
    slot.do(delta("beside", "thought"))
    backup, events = log(slot), as_restored(slot)
    slot.do(TrimMessages(GROUP, False, ALL))
    if is_restored:
        slot.do(RestoreMessages(GROUP, backup))
    else:
        append(slot, "again", "n")
    assert slot.do(delta("new")).reason == 1
    now = read_event_meta(slot.state, PART, "n")
    slot.do(events)
    assert read_event_meta(slot.state, PART, "n") == now
    assert slot.do(msgspec.structs.replace(events, lanes=[RestoredLane("main", Lane(), data=b"\xff")])).reason == 15


@pytest.mark.parametrize(("log_format", "version"), [(5, 1), (6, 0), (NEWEST_FORMAT, 0)])
def test_a_message_that_was_only_pinned_gets_a_version_only_in_format_5(log_format: int, version: int) -> None:
    slot = Slot(format=log_format)
    slot.do(SendMessage(GROUP, False, "alice", b"hi", trusted=True))
    backup = log(slot)
    slot.do(TrimMessages(GROUP, False, 1))
    slot.do(RestoreMessages(GROUP, backup, [Change(1, is_pinned=True)]))
    assert [(message.version, message.is_pinned) for message in log(slot)] == [(version, False)]
