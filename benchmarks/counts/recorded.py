"""The figures in the repository: records them, and compares this checkout with them."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec

from benchmarks.counts.plan import Plan, Results
from benchmarks.counts.report import format_details
from benchmarks.counts.runner import RunError, measure, measure_commit
from benchmarks.servers import ROOT

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
"""Without the patch release, which changes a case by about 0.2 %."""
FIGURES_PATH = Path(__file__).with_name("figures") / f"{PYTHON}.json"
TOLERANCE = 0.02
DETAILS_COUNT = 8
RECORD_COMMAND = '.venv/bin/python -m benchmarks.counts --record "REASON"'
CHANGED_STATUS, NO_FIGURES_STATUS = 1, 3

Figures = dict[str, float]
"""By case and unit, with a space between them."""


class Record(msgspec.Struct):
    """The file of one Python version. reason: why it has last changed."""

    reason: str
    figures: Figures


def record(reason: str) -> None:
    """Write the figures of this Python."""
    text = msgspec.json.format(msgspec.json.encode(Record(reason, _figures_of(measure(Plan())))))
    FIGURES_PATH.write_bytes(text + b"\n")
    print(f"Wrote {FIGURES_PATH}. Commit it with the change.")


def check() -> int:
    """Compare this checkout's figures with the recorded ones, and print the outcome. Returns the exit status."""
    if not FIGURES_PATH.exists():
        known = ", ".join(sorted(path.stem for path in FIGURES_PATH.parent.glob("*.json"))) or "none"
        print(f"Costs are not compared: Python {PYTHON} has no figures (found: {known}).")
        print(f"Make .venv with a Python that has figures, or add them:\n    {RECORD_COMMAND}")
        return NO_FIGURES_STATUS
    results = measure(Plan())
    old, new = msgspec.json.decode(FIGURES_PATH.read_bytes(), type=Record).figures, _figures_of(results)
    changes = find_changes(old, new)
    print(f"Python {PYTHON}: {len(changes)} of {len(new)} costs changed by over {TOLERANCE:.0%}.")
    if not changes:
        return 0
    for name, change in changes.items():
        print(f"    {name}: {change}", flush=True)
    print(*_explain(list(changes), results), sep="\n")
    print(f"If that is intended, record the new figures with the reason, and commit them:\n    {RECORD_COMMAND}")
    return CHANGED_STATUS


def find_changes(old: Figures, new: Figures) -> dict[str, str]:
    """Describe each figure that is new, gone, or has changed in either direction by more than the tolerance."""
    changes = dict.fromkeys(sorted(old.keys() - new.keys()), "no longer measured")
    for name, value in new.items():
        if (before := old.get(name)) is None:
            changes[name] = "not recorded"
        elif abs(value - before) > TOLERANCE * before:
            changes[name] = f"{before:,.2f} -> {value:,.2f}" + (f" ({value / before - 1:+.1%})" if before else "")
    return changes


def _explain(names: list[str], results: Results) -> Iterator[str]:
    """Name the functions and rows behind changed figures. The files would be too large with them, so this measures."""
    try:
        commit = _find_last_commit(FIGURES_PATH)
        before = measure_commit(Plan(), commit)
    except RunError as error:
        yield f"Cannot name the functions that changed: {error}"
        return
    for case, unit in map(str.split, names):
        if case in results:
            yield f"{case} {unit}, compared with {commit}, which recorded the figures:"
            lines = format_details(results[case][unit], before[case][unit])[:DETAILS_COUNT]
            yield from lines or ["    The same. A library or the benchmark has changed, or that commit was rebased."]


def _find_last_commit(path: Path) -> str:
    command = ["git", "log", "-1", "--format=%h", "--", str(path)]
    if not (commit := subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()):
        raise RunError(f"no commit has {path.name}")
    return commit


def _figures_of(results: Results) -> Figures:
    return {f"{case} {unit}": round(cost.value, 5) for case, costs in results.items() for unit, cost in costs.items()}
