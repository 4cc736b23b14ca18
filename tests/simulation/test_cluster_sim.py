"""Cluster simulation with a few seeds and the planted bugs. A change to the product changes the run of each seed. For
more and longer runs:

python -m tests.simulation.cluster_sim --first 1000 --count 500 --episodes 10
"""

import os
import random
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.simulation.bugs import BUGS
from tests.simulation.cluster_sim import MAX_SEEDS, Result, find_bug, first_size, run_seed
from tests.simulation.faults import CATCH_UP_STEPS
from tests.simulation.world import Options, draw_options
from tests.support.seeds import OFFSET, seeds
from wukong.api.user_calls.messages import replies
from wukong.channel.messages.threads.reply_changes import changed_replies
from wukong.cluster.leader_balancer import LeaderBalancerOptions
from wukong.store.interface import Reader


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "nodes"), [(1, 3), (1, 1), (2, 3), (3, 3), (9, 3), (10, 3), (6, 5), (2, 1), (3, 1), (7, 1)]
)
def test_invariants_hold_under_random_faults(seed: int, nodes: int) -> None:
    result = run_seed(OFFSET + seed, nodes, episodes=3)
    print(result)
    assert result.violations == []
    # An idle run would prove nothing.
    assert result.counts["commands"] > 400 and result.faults > 5
    assert all(result.counts[each] for each in ("reply", "reply under the rule on history", "reply fetched"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 9)))
def test_invariants_hold_while_an_operator_changes_the_members(seed: int) -> None:
    result = run_seed(seed, first_size(seed), episodes=5, operated=True)
    print(result)
    assert result.violations == []
    assert result.counts["episodes"] == 5 and result.counts["acknowledged"] > 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 9)))
def test_leadership_settles_and_all_nodes_serve_while_a_link_stays_cut(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def draw_with_real_delays(rng: random.Random, nodes: int) -> Options:
        options = draw_options(rng, nodes)
        control = replace(options.control, balance=LeaderBalancerOptions())
        return options._replace(control=control)

    monkeypatch.setattr("tests.simulation.world.draw_options", draw_with_real_delays)
    result = run_seed(seed, (3, 5)[seed % 2], episodes=1, operated=True, only=["partial_partition"])
    print(result)
    assert result.violations == []
    assert result.counts["lasting cut"] == result.counts["episodes"] == 1


@pytest.mark.slow
def test_a_node_with_an_empty_disk_and_another_address_returns_without_a_command() -> None:
    result = run_seed(1, 3, episodes=1, operated=True, only=["new_disk_and_address"])
    print(result)
    assert result.violations == []
    assert result.counts["task: new_disk_and_address"] == result.counts["episodes"] == 1


@pytest.mark.slow
def test_a_founder_that_creates_a_second_cluster_behind_a_cut_stops_when_its_first_one_dials_it() -> None:
    for seed in range(1, MAX_SEEDS):
        result = run_seed(seed, 1, episodes=4, operated=True, only=["grow", "new_disk"])
        print(result)
        assert result.violations == []
        if result.counts["second cluster stopped"]:
            return
    pytest.fail("no node has created a second cluster")


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "nodes"), [(4, 3), (1, 1)])
def test_invariants_hold_with_workers(seed: int, nodes: int) -> None:
    result = run_seed(seed, nodes, episodes=1, workers=2)
    print(result)
    assert result.violations == []
    assert result.counts["worker started"] > 2 * nodes and result.counts["rounds begun"] > 0
    assert result.counts["connection while workers serve"] > 100


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "nodes"), [(1, 3), (4, 3), (5, 1)])
def test_invariants_hold_with_a_pre_send_hook(seed: int, nodes: int) -> None:
    result = run_seed(seed, nodes, checked=True)
    print(result)
    assert result.violations == []
    assert result.counts["acknowledged"] > 100


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 4)))
def test_devices_find_every_edit_of_a_reply(seed: int) -> None:
    result = run_seed(seed, 3, episodes=3, editing=True)
    print(result)
    assert result.violations == []
    assert result.counts["edit fetched"]


@pytest.mark.slow
def test_a_missed_edit_of_a_reply_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replies, "changed_replies", lambda *arguments: changed_replies(*arguments)[1:])
    assert "MISSED an edit" in str(run_seed(1, 3, episodes=3, editing=True).violations)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "nodes", "workers"), [(1, 3, 0), (2, 3, 1), (3, 1, 0), (4, 3, 0), (5, 3, 0)])
def test_no_session_with_an_old_token_outlasts_a_revocation(seed: int, nodes: int, workers: int) -> None:
    result = run_seed(OFFSET + seed, nodes, workers=workers, revoking=True)
    print(result)
    assert result.violations == []
    assert all(result.counts[each] for each in ("revocation", "phone accepted", "phone refused", "acknowledged"))


def run_until_all_happened(wanted: Sequence[str], run: Callable[[int], Result], first_seeds=()) -> None:
    """Run one seed after another, without a violation, until each of the wanted events has been counted.

    first_seeds are tried first, because they last produced the rare events."""
    counts: Counter[str] = Counter()
    for seed in dict.fromkeys((*first_seeds, *range(1, MAX_SEEDS))):
        result = run(seed)
        print(result)
        assert result.violations == []
        counts += result.counts
        if all(counts[each] for each in wanted):
            return
    pytest.fail(f"never happened: {[each for each in wanted if not counts[each]]}")


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_invariants_hold_with_a_reboot_at_every_step_of_catching_up_from_damaged_archives() -> None:
    wanted = [f"rebooted with archived entries {step}" for step in CATCH_UP_STEPS] + ["fault: archive damaged"]
    only = ("away for long", "archive damaged")
    run_until_all_happened(
        wanted, lambda seed: run_seed(seed, 3, episodes=1, workers=seed % 2, only=only), first_seeds=(8, 14, 21, 23, 38)
    )


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize(("nodes", "workers"), [(3, 0), (1, 2), (1, 0), (3, 1)])
def test_invariants_hold_with_every_outcome_of_a_cold_read(nodes: int, workers: int) -> None:
    wanted = [
        *("entry held", "entry behind a held one", "hold reached the time limit"),
        *("request read restarted", "request read reached the time limit", "history read"),
        *(f"read in a thread for {reader}" for reader in Reader),
        "read in a thread failed",
    ]
    if nodes > 1:
        wanted.append("snapshot discarded held entries")
    if workers:
        wanted.append("read in a thread of a worker")
    only = ("stalled reads", "stalled and left behind", "sockets lost", "kill")
    run_until_all_happened(
        wanted, lambda seed: run_seed(seed, nodes, episodes=1, workers=workers, cold=True, only=only)
    )


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "bug",
    [pytest.param(name, marks=() if BUGS[name].cold else (pytest.mark.slow, pytest.mark.exhaustive)) for name in BUGS],
)
def test_a_planted_bug_is_found(bug: str) -> None:
    result = find_bug(bug)
    assert result.violations, f"not found with {MAX_SEEDS} seeds; --score --bug {bug} says how rare it is"
    violation = result.violations[0].text
    assert not re.search("(Type|Attribute|Name)Error", violation), (
        f"the bug does not fit the product any more: {violation}"
    )


@pytest.mark.slow
def test_a_run_does_not_depend_on_the_hash_seed() -> None:
    script = (
        "from tests.simulation.cluster_sim import run_seed as run; found = run(5, 3, episodes=1, workers=1, cold=True)"
    )
    script += "; print(found.trace_hash, found.counts)"
    hash_seed = "1" if os.environ.get("PYTHONHASHSEED") != "1" else "2"
    other_process = subprocess.run(
        [sys.executable, "-c", script],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    here = run_seed(5, 3, episodes=1, workers=1, cold=True)
    assert other_process == f"{here.trace_hash} {here.counts}\n"
