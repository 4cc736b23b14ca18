"""Fewer seeds of long random tests in `scripts/test`."""

from collections.abc import Iterable

import pytest


def few_quick(count: int, cases: Iterable[object]) -> list[object]:
    """Return the seeds or other parameters of a test, of which all but the first `count` are marked as slow."""
    values = (case if isinstance(case, tuple) else (case,) for case in cases)
    return [
        pytest.param(*each, marks=pytest.mark.slow if number >= count else ()) for number, each in enumerate(values)
    ]
