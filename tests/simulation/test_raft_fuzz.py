"""Raft fuzzing, and proof that the fuzzer detects violations. A change to the product changes the schedule of each
seed. For more schedules: python -m tests.simulation.raft_fuzz --schedules 500
"""

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.raft.ablations import without
from tests.simulation.raft_fuzz import run_schedule
from tests.support.seeds import OFFSET

DETECTED = {
    "hold-answers": (False, 0),
    "own-durability": (False, 0),
    "log-matching": (False, 6),
    "verified-commit": (False, 5),
    "read-rounds": (False, 0),
    "install-intent": (False, 15),
    "learner-counts": (True, 2),
    "disk-check": (True, 2),
    "answer-disk": (True, 12),
}
"""Safeguard -> (whether it needs membership changes, the seed to try first). Random schedules detect the absence of
these quickly, the rarest in one of five. Scripted schedules cover the other safeguards."""


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "first", "count"), [(3, 0, 13), (3, 13, 13), (5, 0, 6), (5, 6, 6)])
def test_random_schedules_violate_nothing(nodes: int, first: int, count: int) -> None:
    made: Counter[str] = Counter()
    changes = {"learn", "add", "rem", "disk"}
    # New seeds may need more schedules until each kind of membership change has occurred.
    for number in range(4 * count if OFFSET else count):
        if number >= count and made.keys() >= changes:
            break
        seed = OFFSET + first + number
        result = run_schedule(seed, nodes)
        assert not result.violation, f"python -m tests.simulation.raft_fuzz --seed {seed} --nodes {nodes}"
        made.update(result.members_made, acknowledged=result.acknowledged, reads=result.reads)
    # A fuzzer that does nothing finds nothing.
    assert made["acknowledged"] > 200 * count and made["reads"] > 10 * count
    assert made.keys() >= changes


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("safeguard", DETECTED)
def test_the_fuzzer_detects_a_missing_safeguard(safeguard: str) -> None:
    members, first = DETECTED[safeguard]
    with without(safeguard):
        assert any(run_schedule(seed, 3, members=members or None).violation for seed in (first, *range(100)))


@pytest.mark.slow
def test_a_run_does_not_depend_on_the_hash_seed() -> None:
    script = "from tests.simulation.raft_fuzz import run_schedule as r; print(r(3, 3), r(3, 5))"
    outputs = {
        subprocess.run(
            [sys.executable, "-c", script],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            cwd=Path(__file__).parents[2],
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed in ("0", "12345")
    }
    assert len(outputs) == 1
