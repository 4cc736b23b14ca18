"""How a run of the tests handles skips and seeds, and which tests are quick."""

import os
import subprocess
import sys

import pytest

from tests.support.server import ROOT

pytestmark = pytest.mark.slow

SKIPS = """
import pytest
from tests.support.skips import require_programs

@pytest.fixture(scope="module")
def program():
    require_programs("no-such-program")

def test_in_a_fixture(program): pass

def test_in_the_test():
    pytest.importorskip("no_such_package")

@pytest.mark.skipif(True, reason="needs a JDK")
def test_by_a_marker(): pass

def test_accepted():
    pytest.skip("this machine has no IPv6")
"""
DRAWS = """
import os, random, pytest
from hypothesis import given, strategies
from tests.support.seeds import seeds

@pytest.mark.parametrize("seed", seeds([1]))
def test_draws(seed):
    examples = []
    given(strategies.integers())(lambda number: examples.append(number))()
    print("drawn:", seed, random.random(), os.environ.get("SEED"), hash(tuple(examples)))
"""


def run_pytest(folder, files, *options, **variables):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    inherited = {name: value for name, value in os.environ.items() if name != "CI" and "SEED" not in name}
    command = [sys.executable, "-P", "-m", "pytest", "-p", "tests.conftest", "--basetemp=run", *options]
    return subprocess.run(command, cwd=folder, env=inherited | variables, capture_output=True, text=True, check=False)


def test_a_missing_program_skips_a_test_but_fails_it_in_ci(tmp_path):
    files = {"test_skips.py": SKIPS, "test_file.py": "import pytest; pytest.importorskip('no_such_package')"}
    done = run_pytest(tmp_path, files)
    assert done.returncode == 0 and " 5 skipped in" in done.stdout, done.stdout + done.stderr
    done = run_pytest(tmp_path, files, "--continue-on-collection-errors", CI="true")
    assert done.returncode == 1 and " 1 failed, 1 skipped, 3 errors in" in done.stdout, done.stdout + done.stderr
    assert "not installed: no-such-program" in done.stdout


def test_the_seed_of_a_run_is_printed_and_selects_every_kind_of_random_case(tmp_path):
    def draw(seed):
        output = run_pytest(tmp_path, {"test_draws.py": DRAWS}, "-s", WUKONG_SEED=seed).stdout
        assert (f"WUKONG_SEED={seed}." in output) == bool(seed), output
        return output.split("drawn:")[1].split()[:4]

    drawn = draw("monday")
    assert draw("monday") == drawn
    assert [each for each, usual in zip(drawn, draw(""), strict=True) if each == usual] == []


def test_the_quick_tests_include_every_package_and_the_guarantee_with_a_failover():
    options = ["-m", "not slow or smoke", "-p", "tests.support.quick", "-p", "no:hypothesispytest"]
    command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", "-p", "no:cacheprovider", *options]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    packages = {path.parent.name for path in ROOT.glob("wukong/*/__init__.py")} - {"static"}
    assert {name for name in packages if f"tests/{name}/" not in listed} == set()
    assert listed.count("tests/test_generated.py::") == len(list(ROOT.glob("scripts/generate-*")))
    assert "test_a_member_added_just_before_the_message_gets_it[node]" in listed
    assert "test_a_member_added_right_before_a_kill_gets_the_next_message[1 slot-the leader]" in listed
