"""Runs the same operations on several servers in turns, and prints their speed and CPU time as Markdown tables.

    python -m benchmarks.in_turns --list
    python -m benchmarks.in_turns --only reads                     this checkout alone
    python -m benchmarks.in_turns --against 02b94c1 --only "20 chats" Edit
    python -m benchmarks.in_turns --against /usr/local/bin/wukongim --against 02b94c1 --nodes 3 --only basics

Figures of two hours differ by more than half on one machine, so only the ratios of one run say something. Each result
is checked. If a row fails, the others still run, and the exit status is 1. Needs Linux. benchmarks/README.md describes
the method.
"""

import argparse
import os
import signal
import sys
import time
from contextlib import ExitStack

import uvloop

from benchmarks.in_turns.report import Report
from benchmarks.in_turns.rows import SCENARIOS
from benchmarks.in_turns.scenarios import GROUPS
from benchmarks.in_turns.turns import Turns
from benchmarks.servers import ROOT, SERVE, Server, server_of
from wukong.util.process import raise_file_limit


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    against = "a commit, the folder of a checkout, or the executable of WuKongIM; can be repeated"
    parser.add_argument("--against", action="append", default=[], metavar="SERVER", help=against)
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--workers", type=int, help="of each node of Wukong")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.0, help="of each row in each round (default: %(default)s)")
    only = f"parts of rows' titles, or groups: {', '.join(GROUPS)}"
    parser.add_argument("--only", nargs="+", default=GROUPS, metavar="ROWS", help=only)
    parser.add_argument("--list", action="store_true", help="print the selected rows instead of running them")
    options = parser.parse_args()
    for word in options.only:
        if not any(scenario.select([word]) for scenario in SCENARIOS):
            parser.error(f"no group is named {word!r}, and no title contains it; --list shows all rows")
    return options


def main() -> None:
    options = parse_options()
    scenarios = [scenario for scenario in SCENARIOS if scenario.select(options.only)]
    groups: dict[str, list[str]] = {}
    for scenario in scenarios:
        groups.setdefault(scenario.group, []).extend(scenario.select(options.only))
    if options.list:
        print("\n".join(f"{group:10} {title}" for group, titles in groups.items() for title in titles))
        return
    raise_file_limit()
    # Like Ctrl-C, which stops the servers and prints the finished rows.
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    with ExitStack() as stack:
        servers = [Server("Wukong", SERVE, ROOT), *(stack.enter_context(server_of(each)) for each in options.against)]
        if len({server.name for server in servers}) < len(servers):
            raise SystemExit("two servers have the same name; rename one of the files or folders")
        report, load, started = Report(servers, groups), os.getloadavg()[0], time.monotonic()
        try:
            uvloop.run(Turns(report, options).run(scenarios, servers))
        finally:
            shape = f"{options.nodes} node(s) with {options.workers or 0} worker(s), {options.rounds} round(s)"
            print(f"{shape}, {time.monotonic() - started:.0f} s in all. The machine's load was {load:.1f} before.")
            print(report.format())
    sys.exit(1 if report.failures else 0)


if __name__ == "__main__":
    main()
