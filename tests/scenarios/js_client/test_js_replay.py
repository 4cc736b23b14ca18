"""The random test of the JavaScript client in virtual time, as scripts/replay-js runs it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.lib.js_client import PACKAGE
from tests.support.seeds import seeds
from tests.support.skips import require_programs

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
SEEDS = seeds(range(1, 41))
"""The seeds that CI replays. They take about three minutes of one core."""
BATCH_COUNT = 5
"""The seeds that share the start of a program."""


def replay(*arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    require_programs("node", "npm")
    return subprocess.run(
        [sys.executable, "-m", "tests.scenarios.js_client.replay", "--jobs=1", *arguments],
        cwd=Path(__file__).parents[3],
        env={**os.environ, "PYTHONHASHSEED": "0", **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    "batch", [",".join(map(str, SEEDS[start : start + BATCH_COUNT])) for start in range(0, len(SEEDS), BATCH_COUNT)]
)
def test_screens_and_storages_equal_a_new_device_in_virtual_time(batch: str) -> None:
    done = replay(batch)
    if done.returncode:
        pytest.fail(done.stdout, pytrace=False)
    assert done.stdout.count(" passed: ") == len(set(batch.split(",")))


def test_a_seed_has_the_same_traffic_with_and_without_a_trace() -> None:
    plain, traced = replay("4").stdout, replay("--trace", "4").stdout
    assert '"traffic":' in plain
    assert plain.splitlines()[0] == traced.splitlines()[0]
    assert '"method":"connect"' in traced


def test_a_failure_names_the_command_that_replays_it(tmp_path: Path) -> None:
    package = Path(shutil.copytree(PACKAGE, tmp_path / "package", ignore=shutil.ignore_patterns("src", "test")))
    client = package / "wukong-client.js"
    client.write_text(client.read_text().replace("switches[name] = Boolean(", "switches[name] = !Boolean("))
    done = replay("4", WUKONG_PACKAGE=str(package), SETTLE_MS="0")
    assert done.returncode == 1
    assert "muted is true instead of false" in done.stdout
    assert "Replay it with: scripts/replay-js --trace 4" in done.stdout
