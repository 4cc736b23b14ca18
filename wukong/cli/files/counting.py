"""Progress of a step that goes through many files."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from wukong.cli.common.progress import progress

_BAR_INTERVAL_S: Final = 0.2
_LINE_INTERVAL_S: Final = 10.0


@contextmanager
def counting_files(step: str, expected_count: int) -> Iterator[Callable[[int], None]]:
    """Show the progress of a step. Yields the function to call with each number of finished files."""
    interval_s = _BAR_INTERVAL_S if sys.stderr.isatty() else _LINE_INTERVAL_S
    done_count, shown_at = 0, time.monotonic()

    def add(count: int) -> None:
        nonlocal done_count, shown_at
        done_count += count
        if time.monotonic() - shown_at >= interval_s:
            shown_at, total_count = time.monotonic(), max(done_count, expected_count)
            report(f"{step}: {done_count:,} of {total_count:,} files", done_count, total_count)

    with progress() as report:
        report(step)
        yield add
