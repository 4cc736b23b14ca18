"""Pytest plugin of `scripts/test all`, `gate`, `short` and `static`: the group of each test, and the groups that run.

With --collect-only, it prints how many cases of each group are selected and omitted.
"""

import math
import re
import subprocess
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path

import pytest

from tests.support import quick

_STATIC_FILES = re.compile(r"tests/test_(docs\w*|generated|matched_texts|reference|site)\.py")
_EXAMPLES = re.compile(r"tests/scenarios/(examples/|.*_page\.py)|tests/test_docs\.py::test_the_commands_of_a_page")
_IMPORTS_NODE_HELPER = re.compile(rb"^from tests\.(support\.node|compat\.js_client|compat import js_client)", re.M)

GROUPS: dict[str, Callable[[pytest.Item], object]] = {
    "exhaustive": lambda test: test.get_closest_marker("exhaustive"),
    "long": lambda test: test.get_closest_marker("long"),
    "browsers": lambda test: _uses_fixture(test, "browser"),
    "examples": lambda test: _EXAMPLES.match(test.nodeid),
    "static": lambda test: _STATIC_FILES.match(test.nodeid),
    "s3": lambda test: _uses_fixture(test, "seaweed") or _uses_fixture(test, "minio"),
    "releases": lambda test: test.nodeid.startswith("tests/released/"),
    "javascript": lambda test: test.nodeid.startswith("tests/scenarios/js_client/") or _uses_node(test.path),
    "delivery": lambda test: test.nodeid.startswith(("tests/cluster/", "tests/scenarios/delivery/")),
    "other-clusters": lambda test: test.get_closest_marker("cluster"),
    "simulations": lambda test: test.nodeid.startswith("tests/simulation/"),
    "one-server": lambda test: test.nodeid.startswith(("tests/scenarios/", "tests/compat/")),
    "packages": lambda test: True,
}
"""A test is in the first group whose rule it meets. However, the quick tests form the group `quick`."""

SUITES = {
    "all": {"quick", *GROUPS},
    "gate": {"quick", *GROUPS} - {"exhaustive"},
    "short": {"quick", "static", "releases", "delivery", "simulations", "one-server", "packages"},
    "static": {"static"},
}
# The short suite runs half the seeds of these groups.
_GROUPS_WITH_HALF_THE_SEEDS = {"simulations", "one-server", "packages"}
# A change in these folders adds these groups.
_WEB_FOLDERS = ("sdk/js/", "wukong/static/")
_WEB_GROUPS = {"browsers", "examples", "javascript"}

_COUNTS = pytest.StashKey[list[str]]()


def _uses_fixture(test: pytest.Item, name: str) -> bool:
    return name in getattr(test, "fixturenames", ())


@cache
def _uses_node(file: Path) -> bool:
    return bool(_IMPORTS_NODE_HELPER.search(file.read_bytes()))


def find_group(test: pytest.Item) -> str:
    group = next(name for name, rule in GROUPS.items() if rule(test))
    # The static tests run before the quick ones, so they keep their group.
    return "quick" if group != "static" and quick.is_quick(test) else group


def find_later_seeds(tests: Iterable[pytest.Item]) -> set[pytest.Item]:
    """Return the second half of the cases that differ only in their parameter `seed`. A single case is never in it."""
    series = defaultdict(list)
    for test in tests:
        parameters = dict(test.callspec.params) if hasattr(test, "callspec") else {}
        if parameters.pop("seed", None) is not None:
            series[test.nodeid.partition("[")[0], repr(parameters)].append(test)
    return {test for cases in series.values() for test in cases[math.ceil(len(cases) / 2) :]}


def list_changed_files(root: Path, commit: str) -> set[str]:
    """Return the files of the working tree that differ from a commit, including new and deleted ones."""

    def list_files(*arguments: str) -> set[str]:
        done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False)
        if done.returncode:
            raise pytest.UsageError(f"cannot compare the files with {commit}: {done.stderr.strip()}")
        return set(done.stdout.split("\0"))

    tracked = list_files("diff", "-z", "--name-only", "--no-renames", commit, "--")
    return tracked | list_files("ls-files", "-z", "--others", "--exclude-standard")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=list(SUITES), default="all", help="the groups of tests to run")
    parser.addoption("--omit", choices=["quick", *GROUPS], action="append", default=[], help="a group to omit")
    parser.addoption("--changed-since", metavar="COMMIT", help="add the tests that concern the changes since a commit")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Import no other files for the static tests, because that would take longer than the tests."""
    if config.getoption("suite") != "static" or not collection_path.match("test_*.py"):
        return None
    return None if _STATIC_FILES.match(collection_path.relative_to(config.rootpath).as_posix()) else True


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    groups = {test: find_group(test) for test in items}
    suite, base = config.getoption("suite"), config.getoption("changed_since")
    changed_files = list_changed_files(config.rootpath, base) if base else set()

    wanted_groups = SUITES[suite] - set(config.getoption("omit"))
    if any(name.startswith(_WEB_FOLDERS) for name in changed_files):
        wanted_groups |= _WEB_GROUPS
    selected = {test for test in items if groups[test] in wanted_groups}
    if suite == "short":
        selected -= find_later_seeds(test for test in items if groups[test] in _GROUPS_WITH_HALF_THE_SEEDS)
    for test in items:
        if test.nodeid.partition("::")[0] in changed_files and groups[test] != "exhaustive":
            selected.add(test)
        # durations.py reads this from the test's reports.
        test.user_properties.append(("group", groups[test]))

    counts = Counter((groups[test], test in selected) for test in items)
    config.stash[_COUNTS] = [
        f"{name:16}{counts[name, True]:6} selected{counts[name, False]:6} omitted" for name in ("quick", *GROUPS)
    ]
    config.hook.pytest_deselected(items=[test for test in items if test not in selected])
    items[:] = [test for test in items if test in selected]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if config.getoption("collectonly"):
        terminalreporter.section("cases by group")
        for line in config.stash.get(_COUNTS, []):
            terminalreporter.write_line(line)
