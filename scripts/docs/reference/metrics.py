"""The tables of metrics. A metric's description is its HELP line.

No single process has all metrics, so they come from the calls of `gauge`, `counter` and `histogram` in the source.
"""

import ast
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from scripts.docs.reference.common import ROOT, CannotGenerate, markdown_table
from wukong.util.metrics import COUNTER, GAUGE, HISTOGRAM

# The functions that define metrics have the names of their kinds.
KINDS = (COUNTER, GAUGE, HISTOGRAM)
HEADINGS = {"en": ("Metric", "Type", "Labels", "Description"), "zh": ("指标", "类型", "标签", "说明")}


class Metric(NamedTuple):
    name: str
    """As in /metrics, where that of a counter ends in `_total`."""
    kind: str
    labels: tuple[str, ...]
    help: str


def metrics_in(source: str, file_name: str) -> Iterator[Metric]:
    """Find the metrics that a module defines."""
    if not any(f"{kind}(" in source for kind in KINDS):
        return  # parsing all modules would take seconds
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(kind), args=arguments) if kind in KINDS:
                try:
                    name, help_text, *labels = map(ast.literal_eval, [*arguments[:2], *arguments[3:]])
                except ValueError:
                    problem = "write the metric's name, help text and labels as plain strings in the call"
                    raise CannotGenerate(f"{file_name}:{node.lineno}: {problem}") from None
                yield Metric(f"{name}_total" if kind == COUNTER else name, kind, tuple(labels), help_text)


@cache
def find_metrics() -> dict[str, Metric]:
    """Return all metrics of nodes and fronts by name."""
    found: dict[str, Metric] = {}
    for path in sorted((ROOT / "wukong").rglob("*.py")):
        file_name = path.relative_to(ROOT).as_posix()
        for metric in metrics_in(path.read_text(encoding="utf-8"), file_name):
            if found.setdefault(metric.name, metric) != metric:
                raise CannotGenerate(
                    f"{file_name}: the metric {metric.name} has a different definition elsewhere; make both "
                    "definitions identical"
                )
    return found


def descriptions() -> dict[str, str]:
    return {name: metric.help for name, metric in find_metrics().items()}


def format_table(names: list[str], texts: dict[str, str], language: str) -> str:
    rows = []
    for metric in (find_metrics()[name] for name in names):
        labels = ", ".join(f"`{label}`" for label in metric.labels)
        rows.append((f"`{metric.name}`", metric.kind, labels, texts[metric.name]))
    return markdown_table(HEADINGS[language], rows)
