"""The delivery history: found by message, and within its memory limit."""

import pytest

from tests.dispatch.environment import record_acks
from tests.support.stack import make_session
from wukong.channel.schema.ids import ChannelId
from wukong.dispatch.delivery_history import (
    ENDED_BYTES,
    PAGES,
    AckBuffer,
    DeliveryHistory,
    DeliveryPage,
    Mark,
    Push,
    session_key,
)
from wukong.dispatch.login import CLIENT_CLOSED, FENCED, SLOW
from wukong.dispatch.session_registry import LocalSession
from wukong.limits import KIB, MIB

GROUP = ChannelId(2, "g")
ID = (1 << 62) + 5


def of_number(number: int) -> LocalSession:
    return make_session(number, f"u{number}")


def kept(deliveries: DeliveryHistory) -> list[Push]:
    return [push for page in deliveries.pages() for push in pushes(page)]


def pushes(page: DeliveryPage) -> list[Push]:
    ids = dict.fromkeys(page.pushes[::4])
    return [push for message_id in ids for push in page.pushes_of(message_id)]


def test_a_push_is_found_by_message_id_with_its_acks() -> None:
    deliveries = DeliveryHistory(MIB)
    sessions, own = [3, 4], [9]
    deliveries.record_push(ID, GROUP, sessions, 1_000)
    deliveries.record_push(ID, GROUP, own, 1_000)
    deliveries.record_push(ID + 1, GROUP, [3], 1_001)
    record_acks(deliveries, AckBuffer.add_ack, ID, 4, 1_020)
    record_acks(deliveries, AckBuffer.add_ack, ID + 1, 3, 1_021)
    record_acks(deliveries, AckBuffer.add_repeat, ID, 3, 61_000)
    record_acks(deliveries, AckBuffer.add_ack, ID, 3, 61_007)
    (page,) = deliveries.pages()
    assert page.pushes_of(ID) == [Push(ID, GROUP, 1_000, [3, 4]), Push(ID, GROUP, 1_000, [9])]
    assert page.pushes_of(ID)[0].sessions is sessions
    assert page.acknowledged.find(ID) == [Mark(4, 1_020), Mark(3, 61_007)]
    assert page.repeated.find(ID) == [Mark(3, 61_000)]
    assert page.pushes_of(ID + 2) == []
    assert deliveries.forgotten_ms == -1


def test_times_of_other_clocks_are_converted() -> None:
    deliveries = DeliveryHistory(MIB)
    notes = AckBuffer(lambda: None)
    for at_ms, moved_ms in ((1_000, 0), (7, 995), (8, 995), (9, 996), (1_008, 0)):
        notes.add_ack(ID, at_ms, at_ms)
        deliveries.record_acks(*notes.drain(), 2_000, moved_ms)
    (page,) = deliveries.pages()
    assert page.acknowledged.find(ID) == [
        Mark(1_000, 1_000),
        Mark(7, 1_002),
        Mark(8, 1_003),
        Mark(9, 1_005),
        Mark(1_008, 1_008),
    ]


def test_a_session_is_found_by_its_key() -> None:
    deliveries = DeliveryHistory(MIB)
    for number in (1, (1 << 26) - 1, 1 << 26, (1 << 30) + 7):
        record_acks(deliveries, AckBuffer.add_ack, ID, number, (1 << 38) - 1)
    (page,) = deliveries.pages()
    assert page.acknowledged.find(ID) == [
        Mark(session_key(number), (1 << 38) - 1) for number in (1, (1 << 26) - 1, 1 << 26, (1 << 30) + 7)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("receivers", [1, 100])
def test_over_the_limit_the_oldest_pushes_are_discarded_and_forgotten_ms_is_set(receivers: int) -> None:
    deliveries = DeliveryHistory(64 * KIB)
    for number in range(5_000):
        deliveries.record_push(number, GROUP, list(range(receivers)), number)
        for each in range(receivers):
            record_acks(deliveries, AckBuffer.add_ack, number, each, number)
    left = kept(deliveries)
    assert left[-1].message_id == 4_999
    assert [push.message_id for push in left] == list(range(left[0].message_id, 5_000))
    # All discarded pushes are from before this time, and all pushes after it are still there.
    assert deliveries.forgotten_ms in (left[0].at_ms - 1, left[0].at_ms)
    assert len(deliveries.pages()) == PAGES


@pytest.mark.slow
def test_acks_count_towards_the_limit() -> None:
    deliveries = DeliveryHistory(64 * KIB)
    deliveries.record_push(ID, GROUP, [1], 0)
    for number in range(20_000):
        record_acks(deliveries, AckBuffer.add_ack, ID, number, number)
        record_acks(deliveries, AckBuffer.add_repeat, ID, number, number)
    marks = sum(len(page.acknowledged) + len(page.repeated) for page in deliveries.pages())
    assert 16 * marks <= 64 * KIB
    assert deliveries.forgotten_ms > 0
    assert kept(deliveries) == []


def test_the_newest_ended_sessions_are_kept_up_to_their_limit() -> None:
    room = MIB // 8 // ENDED_BYTES
    deliveries = DeliveryHistory(MIB)
    for number in range(room):
        deliveries.record_session_end(of_number(number), 100 + number, CLIENT_CLOSED)
    deliveries.record_session_end(of_number(room), 5_000, SLOW, "too slow")
    ended = list(deliveries.ended_sessions())
    assert [each.number for each in ended] == list(range(1, room + 1))
    last = ended[-1]
    assert (last.uid, last.device_flag, last.opened_ms, last.ended_ms) == (f"u{room}", 1, 5, 5_000)
    assert (last.why, last.text) == (SLOW, "too slow")


def test_of_many_sessions_that_end_at_once_the_newest_are_kept() -> None:
    room = MIB // 8 // ENDED_BYTES
    deliveries = DeliveryHistory(MIB)
    deliveries.record_session_ends(map(of_number, range(3)), 7, FENCED)
    assert [each.number for each in deliveries.ended_sessions()] == [0, 1, 2]
    deliveries.record_session_ends(map(of_number, range(10, 10 + 2 * room)), 9, FENCED)
    assert [each.number for each in deliveries.ended_sessions()] == list(range(10 + room, 10 + 2 * room))


def test_long_ids_count_towards_the_limit() -> None:
    limit, letters = 16 * MIB, 30_000
    deliveries = DeliveryHistory(limit)
    for number in range(1_000):
        deliveries.record_push(number, ChannelId(2, f"{number:0{letters}}"), [1], number)
        over = of_number(number)
        over.uid = over.device_id = f"{number:0{letters}}"
        deliveries.record_session_end(over, number, SLOW)
    assert 0 < sum(len(push.channel.id) for push in kept(deliveries)) <= limit
    uids = [each.uid for each in deliveries.ended_sessions()]
    assert uids[-1:] == [f"{999:0{letters}}"]
    assert 2 * letters * len(uids) <= limit // 8
    for number in range(1_000, 6_000):
        deliveries.record_session_end(of_number(number), number, SLOW)
    assert len(list(deliveries.ended_sessions())) == limit // 8 // ENDED_BYTES
