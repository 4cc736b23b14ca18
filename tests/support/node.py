"""Runs Node and its tools, and names the JavaScript tests that fail."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.downloads import download_environment
from tests.support.pages import NPM_OFFLINE
from tests.support.skips import require_programs

# A failed test in the formats `tap` and `spec`. Node's default depends on its version.
_FAILED_TEST = re.compile(r"^ *(?:not ok \d+ - (.+)|✖ (.+) \([\d.]+ms\))$", re.MULTILINE)


def check_result(done: subprocess.CompletedProcess[str]) -> None:
    """Fail if the program has failed. The first line, which pytest repeats in its summary, lists the failed tests."""
    if done.returncode != 0:
        names = dict.fromkeys(tap or spec for tap, spec in _FAILED_TEST.findall(done.stdout))
        summary = "; ".join(names) or f"{done.args} has exited with {done.returncode}"
        pytest.fail(f"{summary}\n\n{done.stdout}{done.stderr}", pytrace=False)


def run(project: Path, *command: str, **variables: str) -> None:
    """Run a command in a project with further environment variables, and check its result."""
    require_programs("node", "npm")
    environment = {**download_environment(), **NPM_OFFLINE, **variables}
    check_result(subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False))
