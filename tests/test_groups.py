"""Which tests each suite of `scripts/test` selects, in a small repository of stand-ins."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.server import ROOT
from tests.support.skips import require_programs

pytestmark = pytest.mark.slow

SLOW = "import pytest\npytestmark = pytest.mark.slow\n"
FILES = {
    "pytest.ini": "[pytest]\nmarkers = slow\n cluster\n long\n exhaustive\n",
    "sdk/js/client.js": "",
    "tests/test_generated.py": "def test_static(): pass",
    "tests/new/test_quick.py": "def test_quick(): pass",
    "tests/new/test_slow.py": SLOW
    + """
@pytest.fixture
def browser(): pass
@pytest.fixture
def minio(): pass
def test_page(browser): pass
def test_bucket(minio): pass
@pytest.mark.cluster
def test_other_cluster(): pass
@pytest.mark.long
def test_long(): pass
@pytest.mark.exhaustive
def test_exhaustive(): pass
@pytest.mark.parametrize(("seed", "nodes"), [(0, 3), (1, 3), (2, 3), (3, 5)])
def test_random(seed, nodes): pass
""",
    "tests/cluster/test_kill.py": SLOW + "@pytest.mark.cluster\ndef test_kill(): pass",
    "tests/scenarios/js_client/test_js.py": SLOW + "def test_js(): pass",
}
SHORT = {"static", "quick", "kill", "random[0-3]", "random[1-3]", "random[3-5]"}
REST_OF_SLOW_FILE = {"page", "bucket", "other_cluster", "long", "random[2-3]"}


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    require_programs("git")
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    for command in ("init", "add .", "-c user.name=a -c user.email=a@example.com commit --no-gpg-sign -m Begin"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, capture_output=True, check=True)
    return tmp_path


def run_pytest(clone: Path, *options: str) -> str:
    plugins = ["-p", "tests.support.groups", "-p", "tests.support.durations"]
    environ = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-P", "-m", "pytest", "-q", *plugins, *options]
    done = subprocess.run(command, cwd=clone, env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def select(clone: Path, *options: str) -> set[str]:
    return set(re.findall(r"::test_(.+)", run_pytest(clone, "--collect-only", *options)))


@pytest.mark.parametrize(
    ("options", "selected"),
    [
        ("--suite=static", {"static"}),
        ("--suite=short", SHORT),
        ("--suite=short --omit=static --omit=quick --changed-since=HEAD", SHORT - {"static", "quick"}),
        ("--suite=gate", SHORT | REST_OF_SLOW_FILE | {"js"}),
        ("--suite=all", SHORT | REST_OF_SLOW_FILE | {"js", "exhaustive"}),
    ],
)
def test_a_suite_selects_its_groups(clone: Path, options: str, selected: set[str]) -> None:
    assert select(clone, *options.split()) == selected


def test_changed_and_new_test_files_run_with_all_cases_of_the_gate(clone: Path) -> None:
    (clone / "tests/new/test_slow.py").write_text(FILES["tests/new/test_slow.py"] + "# changed")
    (clone / "tests/new/test_added.py").write_text(SLOW + "@pytest.mark.long\ndef test_added(): pass")
    (clone / "tests/cluster/test_kill.py").unlink()
    assert select(clone, "--suite=short", "--changed-since=HEAD") == (SHORT - {"kill"}) | REST_OF_SLOW_FILE | {"added"}


def test_a_change_of_the_javascript_package_adds_the_tests_of_browsers_and_javascript(clone: Path) -> None:
    (clone / "sdk/js/client.js").unlink()
    assert select(clone, "--suite=short", "--changed-since=HEAD") == SHORT | {"page", "js"}


def test_a_run_in_several_processes_prints_the_time_of_each_file_with_its_fixtures(clone: Path) -> None:
    (clone / "tests/new/test_waiting.py").write_text("""
import time, pytest
@pytest.fixture
def waiting():
    time.sleep(0.2)
    yield
    time.sleep(0.2)
def test_waits(waiting): time.sleep(0.2)
""")
    output = run_pytest(clone, "--suite=short", "-p", "xdist.plugin", "-n", "2")
    seconds = {name: float(time) for time, name in re.findall(r"([\d.]+) s  (\S+)", output)}
    assert seconds["tests/new/test_waiting.py"] >= 0.6 and seconds["quick"] >= 0.6


def test_a_run_in_several_processes_names_a_failed_test_before_its_summary(clone: Path) -> None:
    (clone / "tests/new/test_failing.py").write_text("def test_failing(): assert False")
    with pytest.raises(AssertionError, match=r"(?s)Failed: tests/new/test_failing.py::test_failing\n.* FAILURES "):
        run_pytest(clone, "-p", "xdist.plugin", "-n", "1", "tests/new/test_failing.py")
