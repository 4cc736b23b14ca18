"""When a node disconnects its clients, and when it accepts them again."""

import random

import pytest

from tests.support.clock import FakeClock
from wukong.cluster.health import DEGRADED, OK, SHED, Health, HealthOptions, HealthStatus, SlotSample

HEALTHY = SlotSample(True, 0.1, 500, 500)
LOST = SlotSample(True, 2.0, 500, 500)
LEADERLESS = SlotSample(False, 0.1, 500, 500)


class Environment:
    def __init__(self, *, clients: int = 0, **options: float) -> None:
        self.clock = FakeClock()
        self.closed: list[int] = []
        self.clients = clients
        self.health = Health(
            self.clock,
            HealthOptions(**options),  # type: ignore[arg-type]
            rng=random.Random(7),
            disconnect_clients=self.disconnect_clients,
            client_count=lambda: self.clients,
        )

    def disconnect_clients(self, count: int) -> None:
        self.closed.append(count)
        self.clients = max(0, self.clients - count)

    def feed(
        self, seconds: float, *samples: SlotSample, other: bool = True, majority_stopped: bool = False
    ) -> HealthStatus:
        for _ in range(round(seconds / 0.2)):
            self.clock.advance(0.2)
            self.health.update(samples, other_is_healthy=other, majority_stopped=majority_stopped)
        return self.health.status


@pytest.fixture
def env() -> Environment:
    return Environment()


def test_a_node_with_leaders_and_no_lag_is_healthy(env: Environment) -> None:
    for index in range(500, 600):
        assert env.feed(1, SlotSample(True, 0.1, index, index - 3)).state == OK
    assert env.health.is_serving
    assert env.health.is_healthy
    assert env.health.refusal_reason() == ""


def test_a_short_election_disconnects_no_client(env: Environment) -> None:
    env.feed(5, HEALTHY, HEALTHY)
    assert env.feed(2.6, HEALTHY, LEADERLESS).state == DEGRADED
    assert env.health.is_serving
    assert not env.health.is_healthy
    assert env.feed(0.2, HEALTHY, HEALTHY) == HealthStatus(OK)
    assert env.closed == []


def test_a_lost_majority_sheds_clients_even_if_no_other_node_is_healthy(env: Environment) -> None:
    env.feed(5, HEALTHY, HEALTHY)
    assert env.feed(2.6, HEALTHY, LOST, other=False).state == DEGRADED
    assert env.feed(1, HEALTHY, LOST, other=False) == HealthStatus(SHED, "slot 1: no leader with a majority responds")
    assert not env.health.is_serving
    assert env.feed(1, LOST, LEADERLESS).reason == "2 of 2 slots: no leader with a majority responds"
    assert "no leader" in env.health.refusal_reason()


def test_clients_stay_for_a_limited_time_while_no_node_can_serve_them() -> None:
    env = Environment(clients=1_000)
    env.feed(5, HEALTHY)
    assert env.feed(170, LOST, other=False, majority_stopped=True).state == SHED
    assert env.closed == []
    assert not env.health.redirects_clients
    # Two other nodes are back and have a majority. This node detects that after a while,
    env.feed(2.5, LOST)
    assert env.closed == []
    env.feed(1.5, HEALTHY)
    assert not env.health.is_serving
    assert env.closed == []
    assert not env.health.redirects_clients
    # or never does.
    env.feed(5, LOST)
    assert env.closed != []
    assert env.health.redirects_clients


def test_clients_are_shed_eventually_even_if_all_other_nodes_seem_stopped() -> None:
    env = Environment(clients=1_000)
    env.feed(5, HEALTHY)
    env.feed(179, LOST, other=False, majority_stopped=True)
    assert env.closed == []
    env.feed(5, LOST, other=False, majority_stopped=True)
    assert env.clients == 0


def test_clients_are_accepted_again_only_after_a_while(env: Environment) -> None:
    env.feed(5, LOST)
    assert env.feed(1.6, HEALTHY).state == SHED
    assert env.feed(1, LOST).state == SHED
    assert env.feed(1.6, HEALTHY).state == SHED
    assert env.feed(0.8, HEALTHY).state == OK
    assert env.feed(2.6, LOST).state == DEGRADED, "and the time starts again"


def test_fronts_look_for_another_node_only_while_a_problem_lasts(env: Environment) -> None:
    env.feed(2.6, LEADERLESS)
    assert not env.health.has_lasting_problem, "an election"
    env.feed(1, LOST, other=False, majority_stopped=True)
    assert env.health.has_lasting_problem
    assert env.feed(0.2, HEALTHY).state == SHED
    assert not env.health.has_lasting_problem


def test_short_problems_do_not_add_up(env: Environment) -> None:
    for _ in range(20):
        assert env.feed(2, LOST).state == DEGRADED
        assert env.feed(0.2, HEALTHY).state == OK


def lag(env: Environment, seconds: float, *, other: bool) -> HealthStatus:
    """Entries are committed, but not applied."""
    for step in range(round(seconds)):
        env.feed(1, SlotSample(True, 0.1, 600 + step, 500), other=other)
    return env.health.status


def test_a_lagging_node_sheds_its_clients_while_another_is_healthy(env: Environment) -> None:
    env.feed(2, HEALTHY)
    assert lag(env, 3, other=True) == HealthStatus(OK)
    status = lag(env, 4, other=True)
    assert status.state == SHED
    assert status.reason.startswith("slot 0 lags ")


def test_a_lagging_node_keeps_its_clients_while_no_other_is_healthy(env: Environment) -> None:
    assert lag(env, 20, other=False).state == DEGRADED
    assert env.health.is_serving
    assert not env.health.is_healthy
    assert env.closed == []


def test_shedding_ends_when_the_other_nodes_become_unhealthy_too(env: Environment) -> None:
    assert lag(env, 8, other=True).state == SHED
    assert lag(env, 3, other=False).state == DEGRADED


def test_many_quickly_applied_entries_are_no_lag(env: Environment) -> None:
    for step in range(100):
        applied = 1_000 * step
        assert env.feed(0.4, SlotSample(True, 0.1, applied + 900, applied)).state == OK


def test_lag_is_the_age_of_the_oldest_unapplied_entry(env: Environment) -> None:
    for step in range(200):
        env.feed(0.2, SlotSample(True, 0.1, 600 + step, 500))
    assert "lags 40 s" in env.health.refusal_reason()
    env.feed(0.2, SlotSample(True, 0.1, 799, 799))
    assert env.health.is_healthy


def test_the_time_of_a_frozen_process_does_not_count(env: Environment) -> None:
    env.feed(5, HEALTHY)
    env.clock.advance(60)
    assert env.feed(1, LOST).state == DEGRADED
    assert env.feed(0.2, HEALTHY).state == OK


def test_sessions_are_closed_at_a_limited_rate_after_a_random_delay() -> None:
    env = Environment(close_per_second=100, jitter_s=1.0)
    env.feed(3.2, LOST)
    assert env.closed == []
    env.feed(1, LOST)
    env.closed.clear()
    env.feed(10, LOST)
    assert 800 <= sum(env.closed) <= 1_200
    assert max(env.closed) <= 30
    assert len(set(env.closed)) > 5, "not at the same time as other nodes"
    env.closed.clear()
    env.feed(3, HEALTHY)
    env.closed.clear()
    env.feed(5, HEALTHY)
    assert env.closed == []


@pytest.mark.parametrize("clients", [2_000, 20_000, 100_000])
def test_a_node_without_a_majority_disconnects_all_clients_soon(clients: int) -> None:
    env = Environment(clients=clients)
    env.feed(3.2, LOST)
    env.feed(1.0 + 10.0 + 1.0, LOST)
    assert env.clients == 0
    assert max(env.closed) <= max(500, clients / 10) * 0.2 * 1.5 + 1, "in steps"


def test_a_lagging_node_keeps_to_the_rate_limit() -> None:
    env = Environment(clients=100_000)
    lag(env, 16, other=True)
    assert not env.health.is_serving
    assert 2_000 <= sum(env.closed) <= 8_000


def test_two_nodes_start_shedding_at_different_times() -> None:
    begins = []
    for seed in range(8):
        clock, closed = FakeClock(), list[int]()
        health = Health(clock, rng=random.Random(seed), disconnect_clients=closed.append)
        while not closed:
            clock.advance(0.1)
            health.update([LOST], other_is_healthy=False)
        begins.append(round(clock.monotonic(), 1))
    assert len(set(begins)) > 3
    assert max(begins) - min(begins) <= 1.5
