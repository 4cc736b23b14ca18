"""The costs of a day's operations, in units that a busy machine does not change.

    python -m benchmarks.counts                               Python calls and store reads for each operation
    python -m benchmarks.counts --against HEAD --details 10   beside a commit, with the functions that differ most
    python -m benchmarks.counts --only day,calls_day --unit stacks --times 10 --details 60     a profile
    python -m benchmarks.counts --check                       compare with the figures in the repository, as CI does
    python -m benchmarks.counts --record "REASON"             replace those figures

The nodes run without workers and the search index. With three nodes, a figure is the sum of all. A case also depends a
little on those before it, so compare only runs with the same options. benchmarks/README.md explains the method.
"""

import argparse
from pathlib import Path
from typing import get_args

import msgspec

from benchmarks.counts import recorded
from benchmarks.counts.plan import CASES, Plan, Unit
from benchmarks.counts.report import format_table
from benchmarks.counts.runner import RunError, measure, measure_commit

UNITS_HELP = "calls: also reads; instructions: needs valgrind; cpu: microseconds; stacks: the same by call stack"


def parse_cases(text: str) -> tuple[str, ...]:
    if unknown := set(text.split(",")).difference(CASES):
        raise argparse.ArgumentTypeError(f"there is no case {min(unknown)!r}; choose from {', '.join(CASES)}")
    return tuple(case for case in CASES if case in text.split(","))


def parse_count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is not a whole number above 0")
    return int(text)


def parse_reason(text: str) -> str:
    if len(text.split()) < 2:
        raise argparse.ArgumentTypeError("say in a sentence why the costs have changed")
    return text


def show_costs(plan: Plan, options: argparse.Namespace) -> None:
    others = {options.against: measure_commit(plan, options.against)} if options.against else {}
    results = measure(plan)
    print(*format_table({"this": results} | others, options.details), sep="\n")
    if options.json:
        options.json.write_bytes(msgspec.json.encode(results))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, usual = parser.add_argument, Plan()
    add("--against", metavar="COMMIT", help="another commit of this repository, from 0.16 on")
    add("--only", type=parse_cases, default=usual.cases, help=f"cases, separated by commas: {', '.join(CASES)}")
    add("--unit", choices=get_args(Unit), default=usual.unit, help=UNITS_HELP)
    add("--nodes", type=int, choices=(1, 3), default=usual.nodes_count)
    add("--cold", action="store_true", help="as on a large site, operations find no chat in the nodes' own caches")
    add("--together", type=parse_count, default=usual.together_count, help="operations that begin together")
    add("--times", type=parse_count, default=usual.times, help="multiplies the operations of each case")
    add("--details", type=parse_count, default=0, metavar="COUNT", help="list this many functions or kinds of rows")
    add("--json", type=Path, metavar="FILE", help="write this checkout's {case: {unit: {value, details}}}")
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--check", action="store_true", help="exit status 1: a cost has changed; 3: no figures")
    action.add_argument("--record", type=parse_reason, metavar="REASON", help="why the costs have changed")
    options = parser.parse_args()
    plan = Plan(options.only, options.unit, options.nodes, options.cold, options.together, options.times)
    if not (options.check or options.record):
        show_costs(plan, options)
    elif plan != usual or options.against or options.details or options.json:
        parser.error("--check and --record take no other options")
    elif options.record:
        recorded.record(options.record)
    else:
        raise SystemExit(recorded.check())


if __name__ == "__main__":
    try:
        main()
    except RunError as error:
        raise SystemExit(str(error)) from None
