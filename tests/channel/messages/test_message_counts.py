"""Counts of stored messages per hour."""

from tests.channel.slot import Slot
from wukong.channel.commands import SendMessage
from wukong.channel.messages.message_counts import HOUR_MS, HOURS, KEPT_DAYS, message_counts_by_hour
from wukong.channel.schema.ids import ChannelId
from wukong.constants import NO_PERSIST

DAY_MS = HOURS * HOUR_MS
BEGIN_MS = 20_000 * DAY_MS
"""Midnight in UTC."""


def send(slot: Slot, at_ms: int, count: int = 1, **more: object) -> None:
    slot.now_ms = at_ms
    for _ in range(count):
        is_cmd = bool(more.pop("is_cmd", False))
        assert slot.do(SendMessage(ChannelId(2, "g"), is_cmd, "alice", b"hi", trusted=True, **more)).reason == 1  # type: ignore[arg-type]


def rows(slot: Slot) -> list[bytes]:
    return [key for key, _ in slot.state.scan(b"H", b"I")]


def test_messages_are_counted_per_hour_and_counts_survive_a_restart() -> None:
    slot = Slot()
    first = BEGIN_MS // HOUR_MS
    send(slot, BEGIN_MS, 2)
    send(slot, BEGIN_MS + HOUR_MS - 1)
    send(slot, BEGIN_MS + 5 * HOUR_MS, 4)
    send(slot, BEGIN_MS + DAY_MS)
    send(slot, BEGIN_MS + DAY_MS, is_cmd=True)
    send(slot, BEGIN_MS + DAY_MS, flags=NO_PERSIST)
    wanted = {first: 3, first + 5: 4, first + HOURS: 1}
    assert message_counts_by_hour(slot.state, 20_000) == wanted
    slot.restart()
    assert message_counts_by_hour(slot.state, 20_000) == wanted
    send(slot, BEGIN_MS + DAY_MS)
    assert message_counts_by_hour(slot.state, 20_001) == {first + HOURS: 2}
    assert len(rows(slot)) == 1, "of the present hour there is none"


def test_an_hour_that_repeats_after_a_clock_change_keeps_its_count() -> None:
    slot = Slot()
    send(slot, BEGIN_MS, 2)
    # A wrong clock that was corrected.
    send(slot, BEGIN_MS + 900 * DAY_MS)
    send(slot, BEGIN_MS, 3)
    assert message_counts_by_hour(slot.state, 0)[BEGIN_MS // HOUR_MS] == 5
    send(slot, BEGIN_MS + HOUR_MS)
    assert message_counts_by_hour(slot.state, 0)[BEGIN_MS // HOUR_MS] == 5


def test_old_days_are_deleted() -> None:
    slot = Slot()
    for day in range(KEPT_DAYS + 5):
        send(slot, BEGIN_MS + day * DAY_MS)
    assert len(rows(slot)) == KEPT_DAYS + 1


def test_nothing_is_counted_before_format_3() -> None:
    slot = Slot(format=2)
    send(slot, BEGIN_MS)
    slot.restart()
    assert message_counts_by_hour(slot.state, 0) == {}
    assert (slot.state.slot_row.hour, slot.state.slot_row.time_ms) == (0, BEGIN_MS)
