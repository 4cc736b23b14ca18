"""Collects the results of all rounds, and formats them as Markdown tables."""

import statistics
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from benchmarks.figures import ratios
from benchmarks.in_turns.measuring import RATE, Result
from benchmarks.servers import Server

LEGEND = (
    "Figures are medians, with the range of the rounds in parentheses. Above a ratio of 1, {name} is better. CPU time "
    "is for one operation. The load generator may have limited a rate with \\*."
)


class Report:
    """servers: the first is compared with each of the others. groups: the titles of each group's rows, in order."""

    def __init__(self, servers: Sequence[Server], groups: Mapping[str, Sequence[str]]) -> None:
        self._servers, self._groups = servers, groups
        self._rounds: defaultdict[tuple[str, str], list[Result]] = defaultdict(list)
        self.failures: dict[tuple[str, str], str] = {}
        """By the row's title and the server's name."""

    def add(self, title: str, server: Server, result: Result) -> None:
        self._rounds[title, server.name].append(result)

    def add_failure(self, title: str, server: Server, problem: str) -> None:
        self.failures[title, server.name] = problem

    def has_failed(self, title: str, server: Server) -> bool:
        return (title, server.name) in self.failures

    def format(self) -> str:
        """Tables for each of the other servers, and then for the rows that none of them has run."""
        ours, *others = (server.name for server in self._servers)
        parts = [LEGEND.format(name=ours)]
        for other in others:
            parts += self._format_groups([ours, other], lambda title, other=other: self._has_run(title, other))
        parts += self._format_groups([ours], lambda title: not any(self._has_run(title, other) for other in others))
        parts += [f"{name} has failed in “{title}”: {problem}" for (title, name), problem in self.failures.items()]
        return "\n\n".join(parts)

    def _has_run(self, title: str, name: str) -> bool:
        return bool(self._rounds[title, name]) or (title, name) in self.failures

    def _format_groups(self, names: Sequence[str], is_shown: Callable[[str], bool]) -> Iterator[str]:
        for group, titles in self._groups.items():
            shown = [title for title in titles if self._has_run(title, names[0]) and is_shown(title)]
            if shown:
                yield f"### {' and '.join(names)}: {group}"
                yield _format_table(names, [row for title in shown for row in self._rows(title, names)])

    def _rows(self, title: str, names: Sequence[str]) -> Iterator[list[str]]:
        """The row of a title, and a row for each of its further CPU times."""
        keys = [(title, name) for name in names]
        rounds = [[] if key in self.failures else self._rounds[key] for key in keys]
        values = [[result.value for result in each] for each in rounds]
        cells = [_format_results(each) if each else "failed" for each in rounds]
        is_rate = any(result.unit == RATE for each in rounds for result in each)
        cpu_us = [[result.cpu_us for result in each if result.cpu_us is not None] for each in rounds]
        yield [title, *cells, *_ratio_cells(values if is_rate else values[::-1]), *_cpu_cells(cpu_us)]
        for name in rounds[0][0].more_cpu_us if rounds[0] else ():
            cpu_us = [[result.more_cpu_us[name] for result in each if name in result.more_cpu_us] for each in rounds]
            cells = _cpu_cells(cpu_us)
            yield [f"The same, CPU time of {name}", *[""] * len(cells), *cells]


def _format_table(names: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    ratio = ["Ratio"] * (len(names) - 1)
    headings = ["Operation", *names, *ratio, *(f"CPU, {name}" for name in names), *ratio]
    return "\n".join(f"| {' | '.join(row)} |" for row in (headings, ["---"] * len(headings), *rows))


def _format_results(rounds: Sequence[Result]) -> str:
    mark = "\\*" if any(result.is_generator_bound for result in rounds) else ""
    return _format_range([result.value for result in rounds], f" {rounds[0].unit}".rstrip() + mark)


def _cpu_cells(cpu_us: Sequence[Sequence[float]]) -> list[str]:
    cells = [f"{_format_number(statistics.median(each))} µs" if each else "" for each in cpu_us]
    return cells + _ratio_cells(cpu_us[::-1])


def _ratio_cells(columns: Sequence[Sequence[float]]) -> list[str]:
    """A cell with the first column divided by the second in the same round, or no cell for a single column."""
    return [_format_range(ratios(zip(*columns, strict=False)))] if len(columns) == 2 else []


def _format_range(figures: Sequence[float], suffix: str = "") -> str:
    """The median and the range, such as "1,810 /s (1,700 to 2,130)"."""
    if not figures:
        return ""
    low, median, high = (_format_number(pick(figures)) for pick in (min, statistics.median, max))
    return median + suffix + ("" if low == high else f" ({low} to {high})")


def _format_number(figure: float) -> str:
    """With three significant digits."""
    return f"{float(f'{figure:.3g}'):,.12g}"
