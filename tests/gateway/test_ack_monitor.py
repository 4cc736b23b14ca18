"""Which unacknowledged messages a gateway reports, and when."""

import pytest

from tests.support.clock import FakeClock
from wukong.dispatch import login
from wukong.dispatch.delivery_history import AckBuffer
from wukong.gateway.ack_monitor import PROPOSAL_MS, REPORT_LIMIT_COUNT, AckMonitor
from wukong.gateway.messages import ToCore, Unacknowledged
from wukong.gateway.retransmission import Retransmission, RetryPolicy
from wukong.protocol.recv_frame import RecvView, SharedRecv

SESSION = 1


class Environment:
    """One session, and the transport to the core."""

    def __init__(self, deadline_ms: int = 0, window_limit: int = 2_000) -> None:
        self.clock = FakeClock()
        self.is_full = False
        self.sent: list[Unacknowledged] = []
        self.windows = Retransmission(RetryPolicy(60_000, 2, window_limit), self.clock, AckBuffer(lambda: None))
        self.monitor = AckMonitor(self.windows, self, self.clock, deadline_ms)
        self.monitor.is_enabled = True

    def send(self, message: ToCore) -> None:
        assert isinstance(message, Unacknowledged)
        self.sent.append(message)

    def push(self, *seqs: int) -> None:
        for seq in seqs:
            shared = SharedRecv(message_id=seq, message_seq=seq, client_msg_no="", timestamp=0, payload=b"")
            view = RecvView(shared, "a", "a", 1, 0, "a@b")
            self.windows.track(view, None, [SESSION], int(self.clock.monotonic() * 1000))

    async def after(self, delay_ms: int, *, is_read: bool = True) -> list[int]:
        self.clock.ms += delay_ms
        await self.monitor.report_overdue(lambda session: is_read)
        return self.reported()

    def reported(self) -> list[int]:
        sent, self.sent = self.sent, []
        return [seq for report in sent if not report.is_repeat for seq in report.seqs]


@pytest.mark.parametrize("why", login.EVENT_REASONS)
def test_every_end_of_a_session_but_a_logout_by_the_server_reports_its_messages(why: str) -> None:
    env = Environment()
    env.push(1, 2, 3)
    env.windows.acknowledge(SESSION, 2)
    env.monitor.end_session(SESSION, why)
    assert (env.reported(), env.windows.windows) == ([] if why == login.KICKED else [1, 3], {})


async def test_a_session_waits_until_its_messages_are_acknowledged_or_their_event_is_in_the_log() -> None:
    env = Environment(15_000)
    env.push(1, 2)
    env.windows.acknowledge(SESSION, 1)
    assert await env.after(15_000) == [2]
    env.push(3)
    assert await env.monitor.find_waiting() == [(SESSION, 2)]
    env.clock.ms += PROPOSAL_MS
    assert await env.monitor.find_waiting() == [(SESSION, 3)]
    env.windows.acknowledge(SESSION, 3)
    assert await env.monitor.find_waiting() == []


def test_nothing_is_reported_unless_the_core_asks_for_it() -> None:
    env = Environment()
    env.monitor.is_enabled = False
    env.push(1)
    env.monitor.end_session(SESSION, login.IDLE)
    assert (env.sent, env.windows.windows) == ([], {})


def test_a_message_is_reported_when_its_retransmissions_are_used_up() -> None:
    env = Environment()
    env.push(1)
    for expected in ([], [], [1], []):
        env.clock.ms += 60_001
        env.windows.retransmit_due(SESSION, lambda view, sessions: None)
        assert env.reported() == expected


async def test_a_message_is_reported_once_at_its_deadline_and_as_a_repeat_at_the_end() -> None:
    env = Environment(70_000)
    env.push(1)
    assert await env.after(30_000) == []
    env.push(2)
    assert await env.after(31_000) == []
    env.windows.retransmit_due(SESSION, lambda view, sessions: None)
    assert [await env.after(delay_ms) for delay_ms in (0, 10_000, 1_000, 30_000, 1_000)] == [[], [1], [], [2], []]
    env.push(3)
    env.monitor.end_session(SESSION, login.IDLE)
    assert [(report.seqs, report.is_repeat) for report in env.sent] == [([3], False), ([1, 2], True)]


async def test_the_deadline_waits_while_a_client_catches_up_or_is_not_read() -> None:
    env = Environment(1_000)
    env.push(1, 2, 3)
    assert await env.after(500) == []
    env.windows.acknowledge(SESSION, 1)
    assert await env.after(1_000) == []
    assert await env.after(1_000, is_read=False) == []
    assert await env.after(1_000) == [2, 3]


async def test_a_window_that_overflows_does_not_count_as_catching_up() -> None:
    env = Environment(1_000, window_limit=2)
    env.push(1, 2)
    assert await env.after(500) == []
    env.push(3)
    assert await env.after(600) == [2]


@pytest.mark.parametrize(("is_full", "count"), [(False, REPORT_LIMIT_COUNT), (True, 1)])
def test_a_report_has_a_limited_number_of_the_newest_messages(is_full: bool, count: int) -> None:
    env = Environment()
    env.is_full = is_full
    env.push(*range(1, 1_501))
    env.monitor.end_session(SESSION, login.IDLE)
    assert env.reported() == list(range(1_501 - count, 1_501))
