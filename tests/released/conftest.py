"""Marks the cases of less important releases, so that the short run can omit them (tests/support/costs.py)."""

import re

import pytest

from tests.support.released import COMMITS, NEWEST, OLDEST

ALWAYS_TESTED = {OLDEST, "0.9", NEWEST}


def pytest_itemcollected(item: pytest.Function) -> None:
    releases = COMMITS.keys() & re.findall(r"\d+\.\d+", item.name)
    if releases and releases.isdisjoint(ALWAYS_TESTED):
        item.add_marker("long")
