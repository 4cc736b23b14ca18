"""A node's records of the processes whose connections it closes."""

import pytest
from msgspec.structs import replace

from tests.cluster.control_fakes import node_info
from tests.support.clock import FakeClock
from wukong.cluster.bootstrap import MAX_OUTSIDERS
from wukong.cluster.outsiders import Applicant, Outsiders
from wukong.cluster.refusals import Refusal

INFO = node_info(3, disk=31, boot=1)


def test_a_process_runs_and_answers_for_five_seconds_but_its_finding_stays() -> None:
    clock = FakeClock()
    outsiders = Outsiders(clock)
    outsiders.record(INFO, is_answer=True, finding=Refusal.DUPLICATE)
    clock.advance(4)
    outsiders.record(INFO, is_answer=False)
    assert outsiders.running() == [Applicant(INFO, True, Refusal.DUPLICATE)]
    clock.advance(4)
    assert outsiders.running() == [Applicant(INFO, False, Refusal.DUPLICATE)]
    clock.advance(2)
    assert outsiders.running() == []
    outsiders.record(replace(INFO, boot=2), is_answer=False)
    assert outsiders.finding(INFO) is Refusal.DUPLICATE
    outsiders.forget(INFO)
    assert outsiders.finding(INFO) is None


@pytest.mark.parametrize(
    ("pause_s", "boot", "finding"),
    [(3, 1, Refusal.DUPLICATE), (1, 1, None), (3, 2, None), (6, 1, None)],
    ids=["both run", "a late message", "a restart in between", "an absence in between"],
)
def test_a_duplicate_is_a_process_that_runs_before_and_after_a_members_message(
    pause_s: float, boot: int, finding: Refusal | None
) -> None:
    clock = FakeClock()
    outsiders = Outsiders(clock)
    outsiders.record(INFO, is_answer=False)
    clock.advance(pause_s)
    outsiders.record(replace(INFO, boot=boot), is_answer=False, member_heard_at=clock.monotonic())
    assert outsiders.finding(INFO) is finding


def test_beyond_the_limit_the_process_that_was_seen_longest_ago_is_forgotten() -> None:
    outsiders = Outsiders(FakeClock())
    for disk in (*range(MAX_OUTSIDERS), 0, MAX_OUTSIDERS):
        outsiders.record(replace(INFO, disk=disk), is_answer=False)
    assert {each.info.disk for each in outsiders.running()} == set(range(MAX_OUTSIDERS + 1)) - {1}
