"""Pytest plugin of `scripts/test`: files without quick tests aren't even imported, which would take seconds."""

import re
from pathlib import Path

_TESTS = Path(__file__).parents[1]
_SLOW_FOLDERS = {_TESTS / "compat", _TESTS / "released", _TESTS / "scenarios"}
_SLOW_FILE = re.compile(rb"^pytestmark = .*mark\.(slow|cluster)", re.MULTILINE)


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if not collection_path.match("test_*.py"):
        return None
    source = collection_path.read_bytes()
    is_slow = _SLOW_FOLDERS.intersection(collection_path.parents) or _SLOW_FILE.search(source)
    return True if is_slow and b"mark.smoke" not in source else None
