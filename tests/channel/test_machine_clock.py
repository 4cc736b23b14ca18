"""Recovery from a wrong clock: timestamps, order, ids and duplicate detection of later messages."""

import random

import pytest

from tests.channel.checks import audit_lanes
from tests.channel.slot import Slot
from tests.channel.steps import make_lanes_small
from wukong.channel.commands import EVENT_DELTA, Pack, PostEvent, SendMessage, StartIncarnation
from wukong.channel.messages.messages import FIRST_MS, LAST_MS
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.constants import NO_PERSIST

GROUP = ChannelId(2, "g")
HOUR_MS = 3_600_000
YEARS_MS = 5 * 365 * 24 * HOUR_MS


def send(slot: Slot, number: str, *, flags: int = 0) -> Reply:
    return slot.do(SendMessage(GROUP, False, "alice", number.encode(), number, flags, trusted=True))


@pytest.mark.parametrize("ahead_ms", [8 * HOUR_MS, YEARS_MS])
def test_after_one_start_with_a_clock_ahead_messages_have_the_right_time_again(ahead_ms: int) -> None:
    slot = Slot()
    right_ms = slot.now_ms
    slot.now_ms += ahead_ms
    wrong = send(slot, "wrong")
    assert wrong.timestamp == (right_ms + ahead_ms) // 1000
    slot.now_ms = right_ms + 1_000
    later = [send(slot, f"later {number}") for number in range(3)]
    assert {reply.timestamp for reply in later} == {slot.now_ms // 1000}
    ids, seqs = [wrong.message_id, *(r.message_id for r in later)], [wrong.message_seq, *(r.message_seq for r in later)]
    assert ids == sorted(set(ids))
    assert seqs == [1, 2, 3, 4]


def test_small_clock_differences_do_not_affect_timestamps() -> None:
    slot = Slot()
    first = send(slot, "first")
    slot.now_ms -= 59_000
    assert send(slot, "second").timestamp == first.timestamp


def test_in_format_1_the_log_keeps_the_time_of_the_wrong_clock() -> None:
    slot = Slot(format=1)
    slot.now_ms += HOUR_MS
    first = send(slot, "first")
    slot.now_ms -= HOUR_MS
    assert send(slot, "second").timestamp == first.timestamp


def test_unstored_messages_expire_again_after_the_clock_was_corrected() -> None:
    """The expiry scan had advanced to the wrong time."""
    slot = Slot(no_persist_idempotency_retention_ms=1_000)
    slot.now_ms += YEARS_MS
    for number in range(5):
        slot.now_ms += 2_000
        send(slot, f"wrong {number}", flags=NO_PERSIST)
    slot.now_ms -= YEARS_MS
    for number in range(20):
        slot.now_ms += 2_000
        send(slot, f"right {number}", flags=NO_PERSIST)
    queued = [key for key in slot.rows() if key[:1] == b"q"]
    assert len(queued) < 5, "two go for each that comes"


@pytest.mark.slow
def test_idle_lanes_are_closed_again_after_the_clock_was_corrected(monkeypatch: pytest.MonkeyPatch) -> None:
    make_lanes_small(monkeypatch)
    rng = random.Random(random.random())
    slot = Slot()
    for turn in range(400):
        slot.now_ms += rng.choice((100, 1_000, 20_000))
        if turn % 50 == 25:
            slot.now_ms += rng.choice((-1, 1)) * rng.choice((HOUR_MS, YEARS_MS // 10))
        number = f"m{rng.randrange(30)}"
        slot.do(PostEvent(GROUP, number, "main", f"e{turn}", "delta", EVENT_DELTA, "g", text="x"))
        audit_lanes(slot.state, slot.rows())


def test_a_late_repeat_of_a_pack_does_not_set_the_time_back() -> None:
    slot = Slot()
    early = Pack(5, 1, 1, 0, slot.now_ms, [StartIncarnation()])
    slot.apply(early)
    slot.now_ms += HOUR_MS
    sent = send(slot, "first")
    slot.apply(early)
    assert slot.state.slot_row.time_ms == slot.now_ms
    assert send(slot, "second").timestamp == sent.timestamp


@pytest.mark.parametrize("now_ms", [-(1 << 63), 0, FIRST_MS - 1, LAST_MS + 1, (1 << 64) - 1])
def test_a_clock_out_of_range_counts_as_the_nearest_time_that_ids_can_carry(now_ms: int) -> None:
    slot = Slot()
    slot.now_ms = now_ms
    reply = send(slot, "x")
    assert slot.state.now_ms == (FIRST_MS if now_ms < FIRST_MS else LAST_MS)
    assert 0 < reply.message_id < 1 << 63
