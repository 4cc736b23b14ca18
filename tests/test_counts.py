"""The comparison of costs with the recorded figures. `.ci/run` makes the real one."""

import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.counts import recorded
from benchmarks.counts.plan import Cost, Results
from tests.support.server import ROOT
from tests.support.skips import require_programs


@pytest.mark.parametrize(
    ("old", "new", "is_change"),
    [(100, 102, False), (100, 98, False), (100, 102.1, True), (100, 97.9, True), (0, 0, False), (0, 0.01, True)],
)
def test_over_two_per_cent_in_either_direction_is_a_change(old: float, new: float, is_change: bool) -> None:
    assert bool(recorded.find_changes({"day calls": old}, {"day calls": new})) == is_change


def test_a_new_case_and_a_removed_one_are_changes() -> None:
    assert recorded.find_changes({"old calls": 1}, {"new calls": 1}).keys() == {"old calls", "new calls"}


def results_with(**calls: float) -> Results:
    return {"ping": {"calls": Cost(sum(calls.values()), calls)}}


def test_a_changed_cost_fails_with_its_function_until_it_is_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    require_programs("git")
    # Real runs would take minutes.
    monkeypatch.setattr(recorded, "measure", lambda *_: results_with(decode=100))
    monkeypatch.setattr(recorded, "measure_commit", lambda *_: results_with(decode=100))
    monkeypatch.setattr(recorded, "FIGURES_PATH", tmp_path / "3.14.json")
    monkeypatch.setattr(recorded, "ROOT", tmp_path)
    assert recorded.check() == recorded.NO_FIGURES_STATUS
    assert "has no figures" in capsys.readouterr().out
    recorded.record("The first figures")
    assert recorded.check() == 0

    monkeypatch.setattr(recorded, "measure", lambda *_: results_with(decode=100, validate=3))
    assert recorded.check() == recorded.CHANGED_STATUS
    assert "Cannot name the functions" in capsys.readouterr().out
    for command in ("init", "add .", "-c user.name=a -c user.email=a@example.com commit --no-gpg-sign -m Record"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, capture_output=True, check=True)
    assert recorded.check() == recorded.CHANGED_STATUS
    output = capsys.readouterr().out
    assert "ping calls: 100.00 -> 103.00 (+3.0%)" in output
    assert "+3.00  validate" in output
    assert "decode" not in output
    assert recorded.RECORD_COMMAND in output

    recorded.record("Pings are validated")
    assert recorded.check() == 0
    assert "Pings are validated" in recorded.FIGURES_PATH.read_text()


@pytest.mark.slow
@pytest.mark.parametrize("options", [["--record", "REASON"], ["--record", ""], ["--check", "--only", "ping"]])
def test_a_record_without_a_reason_and_a_partial_check_are_refused(options: list[str]) -> None:
    command = [sys.executable, "-m", "benchmarks.counts", *options]
    assert subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 2
