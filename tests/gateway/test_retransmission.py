"""Retransmission of unacknowledged messages, and its limits."""

from tests.support.clock import FakeClock
from wukong.dispatch.delivery_history import AckBuffer, DeliveryHistory
from wukong.gateway.retransmission import LARGE_LIMIT_COUNT, LARGE_PAYLOAD_BYTES, Retransmission, RetryPolicy, Totals
from wukong.limits import MIB
from wukong.protocol.recv_frame import RecvView, SharedRecv

SESSION = 1


class Environment:
    """One session; time in milliseconds from the start."""

    def __init__(self, window_limit: int = 3) -> None:
        self.clock = FakeClock()
        self.acks = AckBuffer(lambda: None)
        self.began_ms = self.clock.ms
        self.windows = Retransmission(RetryPolicy(60_000, 5, window_limit), self.clock, self.acks)

    def push(self, message_id: int, at_ms: int = 0, size: int = 0) -> None:
        shared = SharedRecv(message_id=message_id, message_seq=1, client_msg_no="", timestamp=0, payload=bytes(size))
        now_ms = int((self.clock.monotonic()) * 1000) + at_ms
        self.windows.track(RecvView(shared, "a", "a", 1, 0), None, [SESSION], now_ms)

    def repeated(self, at_ms: int) -> list[int]:
        again: list[RecvView] = []
        self.clock.ms = self.began_ms + at_ms
        self.windows.retransmit_due(SESSION, lambda view, sessions: again.append(view))
        return [view.message.message_id for view in again]

    @property
    def waiting(self) -> list[int]:
        return list(self.windows.windows.get(SESSION, ()))


def test_an_unacknowledged_message_is_retransmitted_five_times() -> None:
    env = Environment()
    env.push(1)
    assert env.repeated(59_999) == []
    assert [len(env.repeated(minute * 60_000)) for minute in range(1, 8)] == [1] * 5 + [0] * 2
    assert env.windows.windows == {}


def test_retransmissions_keep_the_order_of_the_pushes() -> None:
    env = Environment()
    for number in range(3):
        env.push(number, number)
    assert [env.repeated(at_ms) for at_ms in (60_001, 60_002)] == [[0, 1], [2]]


def test_a_full_window_drops_and_counts_its_oldest_entry() -> None:
    env = Environment()
    for number in range(5):
        env.push(number)
    assert env.waiting == [2, 3, 4]
    assert env.windows.totals == Totals(tracked=5, dropped=2)


def test_large_unacknowledged_messages_have_a_lower_limit() -> None:
    env = Environment(window_limit=1_000)
    env.push(0)
    for number in range(1, LARGE_LIMIT_COUNT + 3):
        env.push(number, size=LARGE_PAYLOAD_BYTES + 1)
    assert env.waiting == [0, *range(3, LARGE_LIMIT_COUNT + 3)]


def test_unacknowledged_messages_are_counted() -> None:
    env = Environment()
    for message_id in (7, 8):
        env.push(message_id)
    for message_id in (7, 7, 99):
        env.windows.acknowledge(SESSION, message_id)
    assert env.windows.totals == Totals(tracked=2, in_time=1)
    assert env.repeated(60_000) == [8]
    env.windows.acknowledge(SESSION, 8)
    assert env.windows.totals == Totals(tracked=2, in_time=1, late=1, repeated=1)


def test_recvacks_and_retransmissions_are_recorded() -> None:
    env = Environment()
    env.push(77)
    for minute in (1, 2):
        assert env.repeated(minute * 60_000) == [77]
    for message_id in (77, 77, 78):
        env.windows.acknowledge(SESSION, message_id)
    deliveries = DeliveryHistory(MIB)
    deliveries.record_acks(*env.acks.drain(), 0)
    (page,) = deliveries.pages()
    began_ms = int(env.clock.monotonic() * 1000) - 120_000
    assert page.repeated.find(77) == [(SESSION, began_ms + 60_000), (SESSION, began_ms + 120_000)]
    assert page.acknowledged.find(77) == [(SESSION, began_ms + 120_000)]
    assert page.acknowledged.find(78) == []


def test_nothing_is_retransmitted_while_a_large_message_may_still_trickle_over_a_slow_link() -> None:
    env = Environment()
    env.push(1, size=640 * 1024)
    env.push(2)
    assert [env.repeated(minute * 60_000) for minute in range(1, 9)] == [[], [], *[[1, 2]] * 5, []]
