"""Turns the rounds of a benchmark into medians and ratios.

In a round, each subject is measured once, in turns, so that a slow minute of the machine affects all of them.
"""

import math
import statistics
from collections.abc import Iterable, Sequence


def medians(rounds: Iterable[Sequence[float]]) -> list[float]:
    """The median of each subject."""
    return [statistics.median(figures) for figures in zip(*rounds, strict=True)]


def ratios(rounds: Iterable[Sequence[float]]) -> list[float]:
    """The ratio of two subjects in each round that has one, in ascending order."""
    return sorted(one / other for one, other in rounds if other)


def format_names(names: Sequence[str]) -> str:
    """The heading above `format_figures`."""
    return "".join(f"{name[:11]:>12}" for name in names) + (f"{'ratio':>8}" if len(names) == 2 else "")


def format_figures(figures: Sequence[float], decimals: int = 0) -> str:
    """A column for each subject, and one for the ratio of two."""
    cells = "".join(f"{figure:>12,.{decimals}f}" for figure in figures)
    if len(figures) == 2:
        cells += f"{figures[0] / figures[1] if figures[1] else math.nan:>8.2f}"
    return cells
