"""The seeds of random tests, which are the same in each run unless a variable selects others.

WUKONG_SEED=any-text  gives all random tests new seeds, as the weekly workflow does
SEEDS=1-20,35         runs exactly these seeds of the tests that take a seed as their parameter
"""

import os
from collections.abc import Iterable
from zlib import crc32

import pytest

RUN_SEED = os.environ.get("WUKONG_SEED", "")
OFFSET = crc32(RUN_SEED.encode()) % 1_000_000 * 1_000
"""Added to the usual seeds; 0 by default. It keeps their last digits, by which some tests choose a browser."""


def parse_seeds(text: str) -> list[int]:
    """Return the seeds of a text such as `1-20,35`."""
    ranges = [each.split("-") for each in text.split(",")]
    return [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]


def seeds(usual: Iterable[int]) -> list[int]:
    """Return the seeds for a test that must pass with any seed."""
    if chosen := os.environ.get("SEEDS"):
        return parse_seeds(chosen)
    return [OFFSET + seed for seed in usual]


def few_quick(count: int, cases: Iterable[object]) -> list[object]:
    """Return the seeds or other parameters of a test, of which all but the first `count` are marked as slow."""
    values = (case if isinstance(case, tuple) else (case,) for case in cases)
    return [
        pytest.param(*each, marks=pytest.mark.slow if number >= count else ()) for number, each in enumerate(values)
    ]
