"""The decisions of `.ci/run`, with stand-ins for all programs that it runs."""

import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from benchmarks.counts import recorded

pytestmark = pytest.mark.slow


ROOT = Path(__file__).parents[1]
PROGRAMS = {
    **dict.fromkeys(("scripts/setup", "scripts/check", "scripts/test-clone", ".venv/bin/python"), "true"),
    "scripts/install-s3-stores": "echo stores >> installed",
    "apt-get": 'echo "$*" >> installed',
    "id": "echo 0",
    # A clone without changes, whose only branch is main.
    "git": '[ "$1" = status ] || { [ "$4" = "main^{commit}" ] && echo c0ffee; }',
    "scripts/serve": "trap 'touch stopped; exit' TERM; touch started; echo 'wukong: ready: api'; "
    "while :; do sleep 0.01; done",
    "scripts/test": '[ "$1" = static ] || { echo "$*" > tested; [ -e started ] && [ ! -e stopped ]; }',
    "curl": "echo wukong_logins_total 0.0; echo wukong_commands_applied_total 38.0",
}


def run_ci(
    clone: Path, programs: dict[str, str], python: str = "", arguments: Sequence[str] = ()
) -> subprocess.CompletedProcess[str]:
    """programs: shell code by path, in place of that in PROGRAMS."""
    shutil.copytree(ROOT / ".ci", clone / ".ci")
    for name, code in (PROGRAMS | programs).items():
        (path := clone / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{code}\n")
        path.chmod(0o755)
    environ = {"PATH": f"{clone}:/usr/bin:/bin", "PYTHON": python, "TMPDIR": str(clone)}
    return subprocess.run([clone / ".ci/run", *arguments], env=environ, capture_output=True, text=True, check=False)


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


@pytest.mark.parametrize("arguments", [[], ["--short"]])
@pytest.mark.parametrize("program", ["scripts/setup", "scripts/check", "scripts/test"])
def test_ci_stops_if_the_installation_a_check_or_a_static_test_fails(
    tmp_path: Path, program: str, arguments: list[str]
) -> None:
    done = run_ci(tmp_path, {program: "exit 1"}, arguments=arguments)
    assert done.returncode == 1 and done.stdout.count("FAILED") == 1
    assert not (tmp_path / "installed").exists() and not (tmp_path / "started").exists()


def test_ci_checks_the_costs_after_a_failed_test_and_prints_the_duration_of_each_stage(tmp_path: Path) -> None:
    done = run_ci(tmp_path, {"scripts/test": '[ "$1" = static ]'})
    stages = re.findall(r"^ +\d+ min \d\d s  (.+)$", done.stdout, re.MULTILINE)
    assert done.returncode == 1 and len(stages) == 8
    assert stages[-3:] == ["tests: FAILED", "costs", "the whole run (gate)"]


@pytest.mark.parametrize(
    ("arguments", "selection", "installs_everything"),
    [
        ([], "gate --omit=static", True),
        (["--short"], "short --omit=static --omit=quick", False),
        (["--short", "main"], "short --omit=static --changed-since=c0ffee --omit=quick", True),
    ],
)
def test_the_arguments_of_ci_choose_the_tests_and_their_programs(
    tmp_path: Path, arguments: list[str], selection: str, installs_everything: bool
) -> None:
    (installed := tmp_path / "installed").touch()
    done = run_ci(tmp_path, {}, arguments=arguments)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "tested").read_text() == f"{selection} --durations=20\n"
    assert ("webkit" in installed.read_text()) == ("stores" in installed.read_text()) == installs_everything


def test_the_short_run_repeats_the_quick_tests_for_uncommitted_changes(tmp_path: Path) -> None:
    run_ci(tmp_path, {"git": "echo ' M wukong/limits.py'"}, arguments=["--short"])
    assert "--omit=quick" not in (tmp_path / "tested").read_text()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["--long"], "Usage"),
        (["main"], "Usage"),
        (["--short", "main", "more"], "Usage"),
        (["--short", "unknown"], "'unknown' is neither"),
        (["--short", ""], "'' is neither"),
    ],
)
def test_ci_rejects_wrong_arguments_before_its_first_stage(tmp_path: Path, arguments: list[str], error: str) -> None:
    done = run_ci(tmp_path, {}, arguments=arguments)
    assert (done.returncode, done.stdout) == (2, "") and error in done.stderr
