"""The figures in the repository: records them, and compares this checkout with them."""

import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import msgspec
from wukong.protocol.native import CODEC_KIND

from benchmarks.counts.plan import Plan, Results
from benchmarks.counts.report import format_details
from benchmarks.counts.runner import RunError, measure, measure_commit
from benchmarks.servers import ROOT

FOLDER = Path(__file__).with_name("figures")
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
"""Without the patch release, which changes a case by about 0.2 %."""
CODECS = sorted({CODEC_KIND, "plain"})
"""The codecs that this installation can run."""
TOLERANCE = 0.02
DETAILS_COUNT = 8
RECORD_COMMAND = '.venv/bin/python -m benchmarks.counts --record "REASON"'
CHANGED_STATUS, NO_FIGURES_STATUS = 1, 3

Figures = dict[str, float]
"""By case and unit, with a space between them."""


class Record(msgspec.Struct):
    """The file of one Python version and codec. reason: why it has last changed."""

    reason: str
    figures: Figures


def record(reason: str) -> None:
    """Write the figures of this Python, for each codec that it can run."""
    for codec, results in _measure_codecs().items():
        text = msgspec.json.format(msgspec.json.encode(Record(reason, _figures_of(results))))
        _path_of(codec).write_bytes(text + b"\n")
        print(f"Wrote {_path_of(codec)}. Commit it with the change.")
    if "compiled" not in CODECS:
        print("The compiled codec's figures are not updated. That needs a .venv made with cargo, and no WUKONG_PLAIN.")


def check() -> int:
    """Compare each codec's figures with the recorded ones, and print the outcome. Returns the exit status."""
    if missing := [codec for codec in CODECS if not _path_of(codec).exists()]:
        known = ", ".join(sorted(path.stem for path in FOLDER.glob("*.json"))) or "none"
        print(f"Costs are not compared: Python {PYTHON} with the {missing[0]} codec has no figures (found: {known}).")
        print(f"Make .venv with a Python that has figures, or add them:\n    {RECORD_COMMAND}")
        return NO_FIGURES_STATUS
    has_changed = False
    for codec, results in _measure_codecs().items():
        old, new = msgspec.json.decode(_path_of(codec).read_bytes(), type=Record).figures, _figures_of(results)
        changes = find_changes(old, new)
        print(f"Python {PYTHON}, {codec} codec: {len(changes)} of {len(new)} costs changed by over {TOLERANCE:.0%}.")
        for name, change in changes.items():
            print(f"    {name}: {change}", flush=True)
        # The causes take another run, and are mostly the same for both codecs.
        if changes and not has_changed:
            print(*_explain(list(changes), results, codec), sep="\n")
            has_changed = True
    if has_changed:
        print(f"If that is intended, record the new figures with the reason, and commit them:\n    {RECORD_COMMAND}")
    return CHANGED_STATUS if has_changed else 0


def find_changes(old: Figures, new: Figures) -> dict[str, str]:
    """Describe each figure that is new, gone, or has changed in either direction by more than the tolerance."""
    changes = dict.fromkeys(sorted(old.keys() - new.keys()), "no longer measured")
    for name, value in new.items():
        if (before := old.get(name)) is None:
            changes[name] = "not recorded"
        elif abs(value - before) > TOLERANCE * before:
            changes[name] = f"{before:,.2f} -> {value:,.2f}" + (f" ({value / before - 1:+.1%})" if before else "")
    return changes


def _explain(names: list[str], results: Results, codec: str) -> Iterator[str]:
    """Name the functions and rows behind changed figures. The files would be too large with them, so this measures."""
    try:
        commit = _find_last_commit(_path_of(codec))
        before = measure_commit(Plan(), commit, codec)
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


def _measure_codecs() -> dict[str, Results]:
    with ThreadPoolExecutor() as threads:
        return dict(zip(CODECS, threads.map(partial(measure, Plan(), ROOT), CODECS), strict=True))


def _figures_of(results: Results) -> Figures:
    return {f"{case} {unit}": round(cost.value, 5) for case, costs in results.items() for unit, cost in costs.items()}


def _path_of(codec: str) -> Path:
    return FOLDER / f"{PYTHON}-{codec}.json"
