"""Draws the screen of `wukong top`. Columns and lines that do not fit the terminal are left out; 80 x 24 is enough."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from rich.console import Group
from rich.table import Table
from rich.text import Text

from wukong.api.monitoring.health_rules import LAG_WARNING_ENTRIES
from wukong.api.monitoring.problem import ERROR, Problem, error
from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.common.output import format_count, make_table
from wukong.cli.top.samples import Row, node_name
from wukong.util.printable import printable

_TEXT_COLUMNS: Final = frozenset({"node", "state", "version", "API"})
_QUIT_HINT: Final = "q quits"
_LEGEND: Final = ("lag: entries", "pause: longest", "disk: slow writes", "queue: commands", "hooks: events")
_UNITS: Final = (("k", 1e3), ("M", 1e6), ("G", 1e9), ("T", 1e12))
# Longer times are highlighted.
SLOW_MS: Final = 50.0


class View(NamedTuple):
    """Everything that one screen of `wukong top` shows: nodes, cluster status and events."""

    rows: Sequence[Row]
    status: ClusterStatus | None
    events: Sequence[tuple[str, str]]
    """Time of day and text, the newest last."""
    time_of_day: str


def render(view: View, width: int, height: int = 0) -> Group:
    """Render the nodes, problems and events for a terminal of this size. height: 0 for as many lines as needed."""
    rows = list(view.rows)
    problem_lines = [
        Text(_truncate(f"! {problem.text}", width), _style(problem.level)) for problem in find_problems(view)
    ]
    events = [Text(_truncate(f"{at}  {text}", width), "yellow") for at, text in view.events]
    if not height:
        legend = Text(_join(_LEGEND, width), "dim")
        return Group(_headline(view, width), Text(), _node_table(rows, width), legend, *problem_lines, *events)
    free_lines = height - 4  # the headline, a blank line, the table's head, the last line
    rows = rows[: max(1, free_lines)]
    problem_lines = problem_lines[: max(0, free_lines - len(rows))]
    free_lines -= len(rows) + len(problem_lines)
    heading = Text("events" if events else "no events yet", "bold")
    events = [Text(), heading, *events[2 - free_lines :]] if free_lines > 2 else []
    blank = [Text()] * max(0, free_lines - len(events))
    legend = Text(_join((_QUIT_HINT, *_LEGEND), width), "dim")
    return Group(_headline(view, width), Text(), _node_table(rows, width), *problem_lines, *events, *blank, legend)


def find_problems(view: View) -> list[Problem]:
    """Return the problems to show in `wukong top`: the cluster's, and nodes that are unreachable or unhealthy."""
    problems = view.status.troubles if view.status is not None else []
    reported = {problem.of for problem in problems}
    unreachable = [error(node_name(row), f"{node_name(row)}: {{why}}", "", why=row.why) for row in view.rows if row.why]
    return [*(problem for problem in unreachable if problem.of not in reported), *problems]


def _style(level: str) -> str:
    return "bold red" if level == ERROR else "yellow"


def _headline(view: View, width: int) -> Text:
    rows, status = view.rows, view.status
    healthy_count = sum(not row.why and row.state != "copying" for row in rows)
    slots = status.slots if status is not None else []
    leaderless_count = sum(not slot.leader for slot in slots)
    parts = [view.time_of_day, f"{healthy_count} of {format_count(len(rows), 'node')} ok"]
    if len(slots) == 1:
        parts.append(f"node {slots[0].leader} leads" if slots[0].leader else "no leader")
    elif slots:
        leaders = (
            f"{leaderless_count} of {len(slots)} slots without leader" if leaderless_count else "all slots have leaders"
        )
        parts.append(leaders)
    parts.append(f"sent/s {_format_rate(_sum(row.send_per_s for row in rows))}")
    parts.append(f"delivered/s {_format_rate(_sum(row.recv_per_s for row in rows))}")
    parts.append(f"sessions {_format_number(_sum(row.sessions for row in rows) or 0)}")
    is_healthy = healthy_count == len(rows) and not leaderless_count
    return Text(_join(parts, width), "bold" if is_healthy else "bold red")


def _sum(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) if known else None


def _node_table(rows: Sequence[Row], width: int) -> Table:
    """Build the table of nodes, without the last columns if the terminal is too narrow."""
    columns: dict[str, list[Text]] = {}
    for name, cell in _COLUMNS.items():
        cells = [cell(row) for row in rows]
        width -= max([len(name) + 1, *(text.cell_len for text in cells)])
        if width < 0 and columns:
            break
        columns[name] = cells
        width -= 1  # the gap
    table = make_table(*columns, numbers=frozenset(columns) - _TEXT_COLUMNS, gap=1)
    for column in table.columns:
        column.no_wrap, column.min_width = True, len(str(column.header)) + 1
    for row, line in zip(rows, zip(*columns.values(), strict=True), strict=True):
        table.add_row(*line, style="red" if row.why else None)
    return table


def _highlight(text: str, value: float | None, limit: float) -> Text:
    return Text(text, "yellow" if (value or 0) >= limit else "")


_COLUMNS: Final[dict[str, Callable[[Row], Text]]] = {
    "node": lambda row: Text(str(row.node or "?")),
    "state": lambda row: Text(row.state[:8]),
    "leads": lambda row: Text(_format_number(row.leads)),
    "sess": lambda row: Text(_format_number(row.sessions)),
    "sent/s": lambda row: Text(_format_rate(row.send_per_s)),
    "delivered/s": lambda row: Text(_format_rate(row.recv_per_s)),
    "lag": lambda row: _highlight(_format_number(row.lag), row.lag, LAG_WARNING_ENTRIES),
    "pause": lambda row: _highlight(_format_ms(row.loop_ms), row.loop_ms, SLOW_MS),
    "disk": lambda row: _highlight(_format_ms(row.fsync_p99_ms), row.fsync_p99_ms, SLOW_MS),
    "queue": lambda row: Text(_format_number(row.queue)),
    "hooks": lambda row: Text(_format_number(row.webhooks)),
    "version": lambda row: Text(printable(row.version)[:12]),
    "API": lambda row: Text(printable(row.url)[:40]),
    "apply": lambda row: Text(
        "-" if row.apply_backlog_bytes is None else f"{_format_number(row.apply_backlog_bytes)}B"
    ),
}


def _join(parts: Sequence[str], width: int) -> str:
    """Join the leading parts of a line that fit the terminal's width, and drop the rest."""
    text = "  ".join(parts)
    return text if len(text) <= width or len(parts) == 1 else _join(parts[:-1], width)


def _truncate(text: str, width: int) -> str:
    text = printable(text)
    return text if len(text) <= width else text[: max(1, width - 1)] + "…"


def _format_rate(value: float | None) -> str:
    return f"{value:.1f}" if value is not None and 0 < value < 10 else _format_number(value)


def _format_ms(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:.1f}ms" if value < 10 else f"{value:.0f}ms" if value < 1_000 else f"{value / 1_000:.0f}s"


def _format_number(value: float | None) -> str:
    """Format a number with at most six characters: 1234567 becomes 1.2M."""
    if value is None:
        return "-"
    if value < 100_000:
        return f"{value:.0f}"
    unit, size = next((unit for unit in _UNITS if value < 1e3 * unit[1]), _UNITS[-1])
    return f"{value / size:.0f}{unit}" if value >= 100 * size else f"{value / size:.1f}{unit}"
