"""The simulation of files with a few seeds, and with planted bugs. file_sim.py has the command for more."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.simulation.files.file_sim import run_seed
from tests.support.seeds import seeds
from wukong.api.admin import erasing
from wukong.api.files.files import Files
from wukong.api.files.ownership import Ownership
from wukong.channel.messages.deletion import files

MAX_SEEDS = 30


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 5)))
def test_files_keep_their_guarantees_under_random_requests_and_faults(seed: int) -> None:
    cluster = run_seed(seed)
    print(f"python -m tests.simulation.files.file_sim --first {seed}", cluster.counts)
    assert cluster.violations == []
    # An idle run would prove nothing.
    assert min(cluster.counts[each] for each in ("file bound", "file deleted", "erased file deleted")) > 10
    assert cluster.counts["kill"] and cluster.counts["POST /restore/messages 200"]


async def _do_nothing(*arguments: Any) -> None:
    pass


async def _claim_success(*arguments: Any) -> bool:
    return True


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        pytest.param(erasing, "erase_files", _claim_success, id="an erasure misses old files"),
        pytest.param(files, "has_copies", lambda *arguments: False, id="reports hold nothing"),
        pytest.param(Files, "catch_up", _do_nothing, id="a download passes no barrier"),
        pytest.param(Ownership, "require_owner", _do_nothing, id="a missing mount goes unnoticed"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, bug: Callable[..., object]
) -> None:
    monkeypatch.setattr(owner, name, bug)
    found = next(filter(None, (run_seed(seed).violations for seed in range(1, MAX_SEEDS))), None)
    print(found)
    assert found and "Error" not in found[0]
