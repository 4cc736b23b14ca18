"""Appending and reading messages: seqs, ids, timestamps and duplicates."""

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import PutChannel, SendMessage, TrimMessages
from wukong.channel.messages.idempotency import message_by_client_number, replace_payload
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part

GROUP = ChannelId(2, "g")
PART = channel_part(GROUP)
NO_PERSIST = 1


def group_slot(slot: int = 1, **settings: object) -> Slot:
    made = Slot(slot, **settings)
    made.do(PutChannel(GROUP, None, ["u", "v"]))
    return made


def send(slot: Slot, text: str = "hi", number: str = "", *, uid: str = "u", **fields: object) -> Reply:
    is_cmd = bool(fields.pop("is_cmd", False))
    return slot.do(SendMessage(GROUP, is_cmd, uid, text.encode(), number, **fields))  # type: ignore[arg-type]


def test_more_ids_than_a_millisecond_has_run_ahead_of_the_clock() -> None:
    slot = group_slot()
    ids = [send(slot, uid="stranger").message_id for _ in range(4_097)]
    assert ids == sorted(set(ids))
    assert [ids[4_095] & 4_095, ids[4_096] & 4_095] == [4_095, 0]
    assert (ids[4_096] >> 22) - (ids[0] >> 22) == 1
    slot.now_ms += 1
    assert send(slot).message_id > ids[-1]


# -- duplicates --


@pytest.mark.parametrize(
    ("flags", "age_ms", "duplicate"),
    [(0, 60_000, True), (0, 60_001, False), (NO_PERSIST, 9_999, True), (NO_PERSIST, 10_000, False)],
)
def test_a_number_is_remembered_for_its_retention_by_the_logs_time(flags: int, age_ms: int, duplicate: bool) -> None:
    slot = group_slot(idempotency_retention_ms=60_000, no_persist_idempotency_retention_ms=10_000)
    send(slot, "hi", "n1", flags=flags)
    slot.now_ms += age_ms
    assert send(slot, "hi", "n1", flags=flags).duplicate is duplicate


@pytest.mark.parametrize("flags", [0, NO_PERSIST])
def test_a_resent_message_is_recognised_if_a_hook_changed_its_payload_each_time(flags: int) -> None:
    slot = group_slot()

    def changed(wrote: str, text: str) -> Reply:
        state = slot.state
        return slot.do(
            replace_payload(state, SendMessage(GROUP, False, "u", wrote.encode(), "n1", flags), text.encode())
        )

    first = changed("hi", "hi, checked at 1")
    assert not first.duplicate
    again = changed("hi", "hi, checked at 2")
    assert (again.duplicate, again.message_id) == (True, first.message_id)
    assert send(slot, "hi", "n1", flags=flags).duplicate, "nor does it count whether a hook changes it at all"
    assert not changed("ho", "hi, checked at 1").duplicate, "another message under the same number"


def test_an_unchanged_message_is_recognised_if_a_hook_changes_it_when_resent() -> None:
    slot = group_slot()
    first = send(slot, "hi", "n1")
    again = slot.do(replace_payload(slot.state, SendMessage(GROUP, False, "u", b"hi", "n1"), b"***"))
    assert (again.duplicate, again.message_seq) == (True, first.message_seq)


def test_a_message_stays_findable_by_its_number_when_its_payload_was_changed() -> None:
    slot = group_slot(no_persist_idempotency_retention_ms=10_000)
    slot.do(replace_payload(slot.state, SendMessage(GROUP, False, "u", b"hi", "n1"), b"***"))
    send(slot, "typing", "n1", flags=NO_PERSIST)
    found = message_by_client_number(slot.state, PART, "n1")
    assert found is not None
    assert found.payload == b"***"
    slot.do(TrimMessages(GROUP, False, 1))
    assert message_by_client_number(slot.state, PART, "n1") is None


def test_numbers_of_unstored_messages_do_not_pile_up() -> None:
    slot = group_slot(no_persist_idempotency_retention_ms=10_000)

    def remembered() -> int:
        return sum(key[:1] in (b"q", b"i") for key in slot.rows())

    for n in range(100):
        send(slot, "hi", f"n{n}", flags=NO_PERSIST)
    assert remembered() == 200
    slot.now_ms += 20_000
    for n in range(60):
        send(slot, "hi", f"m{n}", flags=NO_PERSIST)
        slot.now_ms += 1
    assert remembered() == 120, "two leave for each that comes"


# -- reading --
