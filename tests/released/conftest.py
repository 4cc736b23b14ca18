"""Marks the tests of less important releases, so that shorter runs can omit them (tests/support/costs.py)."""

import inspect
import re

import pytest

from tests.support.released import COMMITS, NEWEST, OLDEST

ALWAYS_TESTED = {OLDEST, "0.9", NEWEST}
EXHAUSTIVE_FILES = {"test_bots.py", "test_js_interfaces.py"}


def find_versions(text: str) -> set[str]:
    return COMMITS.keys() & re.findall(r"\d+\.\d+", text)


def releases_of(test: pytest.Function) -> set[str]:
    """Return the releases in a test's parameters, or else those that it and the fixtures of its file have in quotes."""
    if versions := find_versions(test.name):
        return versions
    fixtures = [getattr(test.module, name) for name in test.fixturenames if hasattr(test.module, name)]
    source = "".join(inspect.getsource(function) for function in (test.function, *fixtures))
    return {version for version in COMMITS if f'"{version}"' in source}


def pytest_itemcollected(item: pytest.Function) -> None:
    releases = releases_of(item)
    if releases and releases.isdisjoint(ALWAYS_TESTED):
        item.add_marker("long")
        if item.path.name in EXHAUSTIVE_FILES:
            item.add_marker("exhaustive")
