"""Pytest plugin of `scripts/test`: files without quick tests aren't even imported, which would take seconds.

In the slow folders, a file without a smoke test is omitted even if it has tests without the marker `slow`. A test that
must be quick, such as those in tests/test_generated.py, therefore belongs in another folder.
"""

import re
from functools import cache
from pathlib import Path

import pytest

_TESTS = Path(__file__).parents[1]
_SLOW_FOLDERS = {_TESTS / "compat", _TESTS / "released", _TESTS / "scenarios"}
_SLOW_FILE = re.compile(rb"^pytestmark = .*mark\.(slow|cluster)", re.MULTILINE)


@cache
def _is_omitted(file: Path) -> bool:
    source = file.read_bytes()
    is_slow = _SLOW_FOLDERS.intersection(file.parents) or _SLOW_FILE.search(source)
    return bool(is_slow) and b"mark.smoke" not in source


def is_quick(test: pytest.Item) -> bool:
    """Whether plain `scripts/test` runs the test."""
    markers = {marker.name for marker in test.iter_markers()}
    return ("slow" not in markers or "smoke" in markers) and not _is_omitted(test.path)


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    return True if collection_path.match("test_*.py") and _is_omitted(collection_path) else None
