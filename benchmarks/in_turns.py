"""Two servers under the same load, in turns: what does each do, and what is the ratio?

    python -m benchmarks.in_turns                      this checkout alone
    python -m benchmarks.in_turns --against 02b94c1    beside another commit
    python -m benchmarks.in_turns --against /usr/local/bin/wukongim --nodes 3
    python -m benchmarks.in_turns --against /usr/local/bin/wukongim --nodes 3 --readme
    python -m benchmarks.in_turns --against 9b45add7 --workers 2 --only "in flight"

Figures of two hours differ by more than half on one machine, so only the ratios of one run say something. Each case of
each round has a fresh server (or a cluster of three, with --nodes 3) on an empty folder, first one, then the other, and
the generator of this checkout, which shares the machine. Messages are encrypted, stored and synced. A row shows the
medians of the rounds, their ratio, and the lowest and highest ratio of a round. A program can be WuKongIM v2 or v3.

With --readme, the result is the Markdown table of results.md, which the README quotes. This checkout then runs both
with the default number of slots and with one slot, and all cases of a round share a server.

In the cases with a webhook, each message causes a `msg.offline` request, because without `tokenAuthOn` no user counts
as online. Their CPU per message is that of all processes of the server, until the back end has got the last request.
A slow answer takes 5 s, and a large one has 1 MiB. With WuKongIM v3, these cases are skipped.

With --workers, both servers run that many on each node. The pairs then also show the CPU time per message of the core's
main thread and of the busiest thread of any process, and compare this checkout's busiest thread with the other's core.
"""

import argparse
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from typing import NamedTuple

import uvloop

from benchmarks import api_loads
from benchmarks.cpu_time import CpuMeter
from benchmarks.figures import format_figures, format_names, format_range, medians, ratios
from benchmarks.servers import ROOT, BackEnd, Nodes, Server, compared_servers, serving
from wukong.cli.bench.metrics import ServerProcesses
from wukong.limits import MIB


class Case(NamedTuple):
    """load: the arguments of `wukong bench`, or a function of api_loads. figures: what is shown of its result."""

    name: str
    load: str | Callable[[Nodes], Coroutine[None, None, dict[str, float]]]
    figures: tuple[str, ...]
    back_end: Callable[[], BackEnd] | None = None


FLOOD_FIGURES = ("acked_per_s", "ack_p50_ms", "server_us_per_msg")
STEADY = "closed --pairs 10 --rate 100"
CORE, BUSIEST = "core_us_per_msg", "busiest_thread_us_per_msg"
FAILURE_FIGURES = ("refused", "never_acked", "never_received", "no_connack")
LOGIN_FIGURES = ("logins_per_s", "server_us_per_login")
CASES = (
    Case("add, then send", api_loads.add_and_send, ("missed_pushes", "not_in_history", "add_p50_ms")),
    Case("100 pairs, 1 in flight", "closed --pairs 100 --window 1", FLOOD_FIGURES),
    Case("100 pairs, 10 in flight", "closed --pairs 100 --window 10", FLOOD_FIGURES),
    Case("API sends, 16 at a time", partial(api_loads.send_through_api, concurrency=16), ("sends_per_s",)),
    Case("API sends, 64 at a time", partial(api_loads.send_through_api, concurrency=64), ("sends_per_s",)),
    Case("logins, 50 at a time", "storm --connections 2000 --concurrency 50", LOGIN_FIGURES),
    Case("logins, 500 at a time", "storm --connections 2000 --concurrency 500", LOGIN_FIGURES),
    Case("webhook, 100 pairs", "closed --pairs 100 --window 1", (*FLOOD_FIGURES, "webhooks_per_s"), BackEnd),
    Case("webhook, 100 messages/s", STEADY, ("ack_p50_ms", "ack_p99_ms", "server_us_per_msg"), BackEnd),
    Case("webhook, slow answers", STEADY, ("ack_p50_ms", "ack_p99_ms"), partial(BackEnd, delay_s=5)),
    Case("webhook, large answers", STEADY, ("ack_p50_ms", "ack_p99_ms"), partial(BackEnd, answer_bytes=MIB)),
    Case("20 messages/s", "latency --rate 20", ("ack_p50_ms", "recv_p50_ms", "recv_p99_ms")),
    Case("group of 1000", "fanout --members 1000 --rate 10", ("ack_p50_ms", "recv_p50_ms", "server_us_per_recv")),
    Case("10000 idle", "idle --connections 10000 --seconds 15", ("server_kib_per_connection", "server_cpu_pct")),
)
# The title of each row, and its case and figure.
README_ROWS = {
    f"Missed pushes to a new subscriber, of {api_loads.ADDS_COUNT}": ("add, then send", "missed_pushes"),
    "Of these, messages that are not in the history either": ("add, then send", "not_in_history"),
    "Time to add a subscriber, in ms": ("add, then send", "add_p50_ms"),
    "One-to-one messages per second, 1 in flight per sender": ("100 pairs, 1 in flight", "acked_per_s"),
    "The same with 10 in flight": ("100 pairs, 10 in flight", "acked_per_s"),
    "API sends per second, 16 concurrent requests": ("API sends, 16 at a time", "sends_per_s"),
    "The same with 64 concurrent requests": ("API sends, 64 at a time", "sends_per_s"),
    "Logins per second, 50 concurrent logins": ("logins, 50 at a time", "logins_per_s"),
    "The same with 500 concurrent logins": ("logins, 500 at a time", "logins_per_s"),
}


def generate_load(case: Case, server: Server, target: Nodes) -> dict[str, float]:
    if not isinstance(case.load, str):
        return uvloop.run(case.load(target))
    command = [sys.executable, "-m", "wukong", "bench", *shlex.split(case.load), "--json", *target.bench_options()]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"the load on {server.name} failed: {shlex.join(command)}\n{done.stderr}")
    found = json.loads(done.stdout)["median"]
    for name in FAILURE_FIGURES:
        if found.get(name):
            print(f"warning: {server.name}, {case.name}: {name} is {found[name]:g}", file=sys.stderr)
    return found


def measure_with_webhook(
    case: Case, back_end: BackEnd, server: Server, options: argparse.Namespace
) -> dict[str, float]:
    """The generator's figures, with the CPU time until the back end has got all messages."""
    with back_end, serving(server, options.nodes, back_end.config, workers=options.workers) as target:
        processes = ServerProcesses(target.pids)
        before_s = processes.cpu_s()
        found = generate_load(case, server, target)
        if back_end.delay_s:
            return found
        # Before it measures, the generator sends one message for each pair.
        arguments = shlex.split(str(case.load))
        count = int(found["acked"]) + int(arguments[arguments.index("--pairs") + 1])
        back_end.wait_for(count)
        cpu_us, seconds = 1e6 * (processes.cpu_s() - before_s), back_end.last_at - back_end.first_at
        return found | {"server_us_per_msg": cpu_us / count, "webhooks_per_s": count / seconds}


def measure(case: Case, server: Server, options: argparse.Namespace) -> dict[str, float]:
    if case.back_end is not None:
        return measure_with_webhook(case, case.back_end(), server, options)
    with serving(server, options.nodes, workers=options.workers) as target:
        if options.workers is None or case.figures != FLOOD_FIGURES:
            return generate_load(case, server, target)
        meter = CpuMeter(target)
        found, cpu = generate_load(case, server, target), meter.read()
    return found | {CORE: 1e6 * max(cpu.cores_s) / found["acked"], BUSIEST: 1e6 * max(cpu.threads_s) / found["acked"]}


def show_row(case: Case, name: str, values: list[list[float]]) -> None:
    row = f"{case.name:24} {name:26}{format_figures(medians(values), 1)}"
    if len(values[0]) == 2 and (found := ratios(values)):
        row += f"   {found[0]:.2f} to {found[-1]:.2f}"
    print(row, flush=True)


def show(case: Case, rounds: list[list[dict[str, float]]]) -> None:
    has_threads = CORE in rounds[0][0]
    for figure in (*case.figures, CORE, BUSIEST) if has_threads else case.figures:
        show_row(case, figure, [[run.get(figure) or 0.0 for run in runs] for runs in rounds])
    if has_threads and len(rounds[0]) == 2:
        show_row(case, "busiest, to other's core", [[this[BUSIEST], other[CORE]] for this, other in rounds])


def measure_readme_rows(server: Server, config: str, options: argparse.Namespace) -> list[float]:
    """Return the figure of each of README_ROWS, from one fresh server."""
    names = {name for name, _ in README_ROWS.values()}
    with serving(server, options.nodes, config) as target:
        found = {case.name: generate_load(case, server, target) for case in CASES if case.name in names}
    return [found[name][figure] for name, figure in README_ROWS.values()]


def print_readme_table(this: Server, other: Server, options: argparse.Namespace) -> None:
    columns = {"Wukong": (this, ""), "Wukong, 1 slot": (this, "wukong: {slotCount: 1}\n"), other.name: (other, "")}
    rounds: dict[str, list[list[float]]] = {title: [] for title in columns}
    for number in range(1, options.rounds + 1):
        for title, (server, config) in columns.items():
            print(f"round {number} of {options.rounds}: {title}", file=sys.stderr, flush=True)
            rounds[title].append(measure_readme_rows(server, config, options))
    headings = ["Measurement", *columns, "Ratio", "Ratio, 1 slot"]
    rows = [headings, ["---"] * len(headings)]
    for at, title in enumerate(README_ROWS):
        *ours, theirs = values = [[figures[at] for figures in column] for column in rounds.values()]
        quotients = [ratios(zip(each, theirs, strict=True)) for each in ours]
        rows.append([title, *map(format_range, values + quotients)])
    print("\n".join(f"| {' | '.join(row)} |" for row in rows))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="SERVER", help="a commit, or the program of another server")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--warm-up", action="store_true", help="begin each case with a round that doesn't count")
    parser.add_argument("--workers", type=int, help="of each node of both servers, which must be Wukong")
    parser.add_argument("--only", default="", help="parts of cases' names, separated by commas")
    parser.add_argument("--readme", action="store_true", help="run the README's cases, and print a Markdown table")
    options = parser.parse_args()
    if options.readme and (not options.against or options.only or options.warm_up or options.workers is not None):
        parser.error("--readme needs --against, and can't be combined with --only, --warm-up or --workers")
    words = options.only.split(",")
    with compared_servers(options.against) as servers:
        print(f"{options.nodes} node(s), {options.rounds} rounds; load of the machine before: {os.getloadavg()[0]:.1f}")
        if options.readme:
            print_readme_table(servers[0], servers[1], options)
            return
        names = format_names([server.name for server in servers])
        print(f"{'':51}{names}{'   of the rounds' if options.against else ''}")
        for case in CASES:
            if not any(word in case.name for word in words):
                continue
            if case.back_end and servers[-1].is_v3:
                print(f"{case.name:24} skipped: WuKongIM v3 sends no msg.offline for connected users")
            else:
                count = options.warm_up + options.rounds
                rounds = [[measure(case, server, options) for server in servers] for _ in range(count)]
                show(case, rounds[options.warm_up :])


if __name__ == "__main__":
    main()
