"""What the dispatcher records in the delivery history."""

import pytest

from tests.dispatch.environment import GROUP, DispatchEnvironment
from wukong.channel.schema.effects import SessionEnded
from wukong.dispatch.delivery_history import DeliveryHistory, Push
from wukong.dispatch.login import CLIENT_CLOSED, FENCED, KICKED, REPLACED
from wukong.limits import MIB


@pytest.fixture
def deliveries() -> DeliveryHistory:
    return DeliveryHistory(MIB)


@pytest.fixture
def env(deliveries: DeliveryHistory) -> DispatchEnvironment:
    return DispatchEnvironment(deliveries)


def ended(deliveries: DeliveryHistory) -> list[tuple[int, str, str]]:
    return [(each.number, each.why, each.text) for each in deliveries.ended_sessions()]


def test_pushes_to_others_and_to_the_senders_sessions_are_recorded(
    env: DispatchEnvironment, deliveries: DeliveryHistory
) -> None:
    env.connect(1, "a")
    env.connect(2, "a")
    env.connect(3, "b")
    env.send(77, session=1)
    (page,) = deliveries.pages()
    assert page.pushes_of(77) == [Push(77, GROUP, 100_000, [3]), Push(77, GROUP, 100_000, [2])]


def test_the_first_reason_for_the_end_of_a_session_counts(
    env: DispatchEnvironment, deliveries: DeliveryHistory
) -> None:
    for number in range(1, 5):
        env.connect(number, f"u{number}")
    for why in (CLIENT_CLOSED, KICKED):
        env.end(1, why)
    env.dispatcher.run([SessionEnded("u2", 1, 1, 2, kicked=True, reason=12, text="login in other device")])
    env.end(2, CLIENT_CLOSED)
    env.dispatcher.run([SessionEnded("u3", 1, 1, 3, close_after_ms=2_000)])
    env.dispatcher.run([SessionEnded("u4", 2, 1, 4, kicked=True), SessionEnded("u99", 1, 1, 99, kicked=True)])
    assert ended(deliveries) == [(1, CLIENT_CLOSED, ""), (2, KICKED, "login in other device"), (3, REPLACED, "")]


def test_end_all_records_only_sessions_that_were_online(env: DispatchEnvironment, deliveries: DeliveryHistory) -> None:
    for number in range(1, 4):
        env.connect(number, f"u{number}")
    env.end(2, CLIENT_CLOSED)
    env.dispatcher.end_all()
    assert ended(deliveries) == [(2, CLIENT_CLOSED, ""), (1, FENCED, ""), (3, FENCED, "")]


def test_the_histories_are_optional() -> None:
    env = DispatchEnvironment(None)
    env.connect(3, "b")
    env.send(77)
    assert len(env.gateway.pushed) == 1
    env.end(3, CLIENT_CLOSED)
    env.dispatcher.end_all()
