"""The decisions of `.ci/run`, with stand-ins for all programs that it runs."""

import shutil
import subprocess
from pathlib import Path

import pytest

from benchmarks.counts import recorded

pytestmark = pytest.mark.slow


ROOT = Path(__file__).parents[1]
PROGRAMS = {
    **dict.fromkeys(("scripts/setup", "scripts/check", "scripts/install-s3-stores", ".venv/bin/python"), "true"),
    "scripts/test-clone": "true",
    "apt-get": "true",
    "scripts/serve": "trap 'touch stopped; exit' TERM; touch started; echo 'wukong: ready: api'; "
    "while :; do sleep 0.01; done",
    "scripts/test": "touch tested; [ -e started ] && [ ! -e stopped ]",
    "curl": "echo wukong_logins_total 0.0; echo wukong_commands_applied_total 38.0",
}


def run_ci(clone: Path, programs: dict[str, str], python: str = "") -> subprocess.CompletedProcess[str]:
    """programs: shell code by path, in place of that in PROGRAMS."""
    shutil.copytree(ROOT / ".ci", clone / ".ci")
    for name, code in (PROGRAMS | programs).items():
        (path := clone / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{code}\n")
        path.chmod(0o755)
    environ = {"PATH": f"{clone}:/usr/bin:/bin", "PYTHON": python, "TMPDIR": str(clone)}
    return subprocess.run([clone / ".ci/run"], env=environ, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("python", ["", "python3.14"])
@pytest.mark.parametrize("status", [0, recorded.CHANGED_STATUS, recorded.NO_FIGURES_STATUS])
def test_ci_passes_without_figures_only_for_a_chosen_python(tmp_path: Path, python: str, status: int) -> None:
    done = run_ci(tmp_path, {".venv/bin/python": f"exit {status}"}, python)
    assert (done.returncode == 0) == (status == 0 or (status == recorded.NO_FIGURES_STATUS and python != ""))


@pytest.mark.parametrize("python", ["", "python3.12"])
def test_ci_stops_if_the_quick_tests_fail_on_the_newest_or_the_chosen_python(tmp_path: Path, python: str) -> None:
    done = run_ci(tmp_path, {"scripts/test-clone": 'echo "chosen: [$PYTHON]"; exit 1'}, python)
    assert done.returncode == 1 and f"chosen: [{python}]" in done.stdout
    assert not (tmp_path / "started").exists() and not (tmp_path / "tested").exists()


def test_ci_runs_the_tests_beside_a_server_and_then_stops_it(tmp_path: Path) -> None:
    done = run_ci(tmp_path, {})
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "tested").exists() and (tmp_path / "stopped").exists()


def test_ci_fails_if_its_server_has_answered_a_request(tmp_path: Path) -> None:
    counter = 'wukong_http_requests_total{route="/health",status="200"} 1.0'
    done = run_ci(tmp_path, {"curl": f"echo '{counter}'"})
    assert done.returncode == 1 and counter in done.stderr


def test_ci_fails_if_its_server_ends_with_an_error(tmp_path: Path) -> None:
    done = run_ci(tmp_path, {"scripts/serve": PROGRAMS["scripts/serve"].replace("exit", "echo damaged; exit 1")})
    assert done.returncode == 1 and "damaged" in done.stderr


def test_ci_runs_no_tests_if_the_default_ports_are_taken(tmp_path: Path) -> None:
    done = run_ci(tmp_path, {"scripts/serve": "echo 'the port is taken'; exit 1"})
    assert (done.returncode, (tmp_path / "tested").exists()) == (1, False)
    assert "the port is taken" in done.stderr and "needs the default ports" in done.stderr
