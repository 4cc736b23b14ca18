"""Undeleted messages have no content of erased users."""

import pytest

from tests.channel.model_state import as_sent
from tests.channel.slot import Slot
from wukong.channel.commands import RecordErasure, RestoreMessages, SendMessage, TrimMessages, UndeleteMessages
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import DAY_MS

GROUP, EMPTY = ChannelId(2, "g"), '{"type":0}'
PART = channel_part(GROUP)


def send(slot: Slot, uid: str, text: str) -> None:
    slot.do(SendMessage(GROUP, False, uid, text.encode(), trusted=True))


def trim(slot: Slot) -> list[Message]:
    deleted = messages_between(slot.state, PART, is_cmd=False, first=1, last=9, limit=9)
    slot.do(TrimMessages(GROUP, False, 9))
    return list(map(as_sent, deleted))


@pytest.mark.parametrize("clock_step_ms", [0, -DAY_MS])
@pytest.mark.parametrize("scope", [b"", PART])
def test_an_erasure_covers_only_earlier_messages_of_its_user(scope: bytes, clock_step_ms: int) -> None:
    slot = Slot()
    send(slot, "bob", "other")
    send(slot, "alice", "before")
    deleted = trim(slot)
    slot.now_ms += clock_step_ms
    slot.do(RecordErasure(erasure_digest("alice", scope)))
    slot.do(RecordErasure(erasure_digest("bob", channel_part(ChannelId(2, "elsewhere")))))
    assert not any(b"alice" in key + value for key, value in slot.rows().items())
    send(slot, "alice", "after")
    slot.do(UndeleteMessages(GROUP, deleted + trim(slot), [], 2))
    assert slot.texts(GROUP) == ["other", EMPTY, "after"]


def test_a_message_whose_erasure_was_undone_returns_until_the_next_erasure() -> None:
    slot, erasure = Slot(), RecordErasure(erasure_digest("alice"))
    send(slot, "alice", "text")
    deleted = trim(slot)
    slot.do(erasure)
    slot.do(RestoreMessages(GROUP, deleted))
    slot.do(UndeleteMessages(GROUP, trim(slot), [], 2))
    assert slot.texts(GROUP) == ["text"]
    slot.do(erasure)
    slot.do(UndeleteMessages(GROUP, trim(slot), [], 3))
    assert slot.texts(GROUP) == [EMPTY]


def test_nothing_returns_from_a_backup_that_lacks_a_deletion() -> None:
    slot = Slot()
    send(slot, "alice", "text")
    command = UndeleteMessages(GROUP, trim(slot), [], 1)
    assert slot.do(command).count == 1
    trim(slot)
    assert (slot.do(command).count, slot.texts(GROUP)) == (0, [])
