"""The busiest hour of a site on a slow disk: its reads, and how long users wait."""

import argparse
import asyncio
import itertools
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import NamedTuple

from benchmarks.cpu_time import CpuMeter
from benchmarks.day import PEAK_HOUR_SHARE
from benchmarks.day_mix import DAY
from benchmarks.figures import format_figures, format_names, medians
from benchmarks.large_site.client import Client
from benchmarks.large_site.folder import Site, compared_sites
from benchmarks.large_site.slow_site import SlowSite, describe, run_on_slow_disks
from benchmarks.large_site.timings import BYSTANDER, Timings, in_background, log_in_bystander, send_as_bystander
from benchmarks.large_site.trace import Trace
from benchmarks.servers import Nodes, Server
from wukong.cli.common.raw_connection import RawConnection
from wukong.constants import PERSON

# This site has no users with 200 chats and no groups of 10,000, so their operations go to the next smaller size.
_OPERATIONS_OF_DAY = {
    "start": ("start_50", "start_200"),
    "first_start": ("first_sync_50", "first_sync_200"),
    "history": ("history",),
    "clear_unread": ("clear_unread",),
    "send": ("send_online", "send_offline"),
    "http_send": ("http_send",),
    "group_20": ("group_20",),
    "group_200": ("group_200",),
    "group_2000": ("group_2000", "group_10000"),
    "token": ("token",),
    "add_member": ("subscriber_add",),
}
_PER_DAY = {name: sum(DAY[each].per_day for each in names) for name, names in _OPERATIONS_OF_DAY.items()}
_TIMED = {BYSTANDER: "bystander's SENDACK", "start": "app start", "history": "history"}
_READS, _LOOP_WAITS = "reads per second", "loop's waits per second"
_LEAD_IN_S = 1.0
_SHOWN_FAILURES_COUNT = 3


class Phase(NamedTuple):
    """The measurements of one server in one round, with one number of daily users."""

    figures: dict[str, float]
    failures: Counter[str]
    new_terms: int
    trace: Trace


async def start_operations(site: SlowSite, timings: Timings, daily_users: int, seconds: float, seed: str) -> None:
    """Start the operations of the busiest hour at random times."""
    rng, rate = random.Random(seed), daily_users * PEAK_HOUR_SHARE / 3_600 * sum(_PER_DAY.values())
    due = time.monotonic()
    end = due + seconds
    while (due := due + rng.expovariate(rate)) < end:
        if due > time.monotonic():
            await asyncio.sleep(due - time.monotonic())
        (name,) = rng.choices(list(_PER_DAY), list(_PER_DAY.values()))
        timings.start(name, site.apps.operation(name))
    await asyncio.sleep(end - time.monotonic())


async def maintain(client: Client, task: str | None) -> None:
    """Keep the task of --beside running. Nothing is deleted, so that all operations still find their messages."""
    if task == "erase":
        for number in itertools.count():
            await client.post_until_done("/user/erase", uid=f"nobody-{number}")
    elif task == "retention":
        await client.post_as_operator("/retention/default/set", channel_type=PERSON, days=400)


async def measure_phase(site: SlowSite, bystander: RawConnection, daily_users: int, seconds: float, seed: str) -> Phase:
    node, disk = site.client.first_node, site.disks[0]
    lead_in, timings = Timings(), Timings()
    terms_before = await site.client.sum_terms()
    await start_operations(site, lead_in, daily_users, _LEAD_IN_S, f"{seed} lead-in")

    meter = CpuMeter(Nodes([node.url], [node.config.tcp_port], [node.process.pid]))
    counts_before, trace_before, started = disk.counts(), Trace.load(node.home), time.monotonic()
    async with in_background(send_as_bystander(site.client, bystander, timings)):
        await start_operations(site, timings, daily_users, seconds, seed)
    counts, trace = disk.counts().since(counts_before), Trace.load(node.home).since(trace_before)
    cpu, seconds = meter.read(), time.monotonic() - started
    await asyncio.gather(lead_in.finish(), timings.finish())

    figures = {_READS: counts.reads / seconds, _LOOP_WAITS: counts.loop_waits / seconds}
    for name, label in _TIMED.items():
        figures[f"{label}, median, ms"] = timings.percentile_ms(name, 50)
        figures[f"{label}, p99, ms"] = timings.percentile_ms(name, 99)
    figures["CPU, % of a core"] = 100 * sum(cpu.threads_s) / seconds
    figures["  of the main thread"] = 100 * cpu.cores_s[0] / seconds
    return Phase(figures, timings.failures, await site.client.sum_terms() - terms_before, trace)


async def measure_round(options: argparse.Namespace, site: SlowSite) -> list[Phase]:
    phases = []
    with closing(await log_in_bystander(site.client)) as bystander:
        async with in_background(maintain(site.client, options.beside)):
            for number, daily_users in enumerate(options.daily):
                phase = await measure_phase(site, bystander, daily_users, options.seconds, f"{options.seed} {number}")
                reads, waits = phase.figures[_READS], phase.figures[_LOOP_WAITS]
                print(
                    f"  {daily_users:,} daily users: {reads:.0f} reads and {waits:.0f} waits a second", file=sys.stderr
                )
                phases.append(phase)
    return phases


def show(title: str, servers: list[Server], rounds: list[list[Phase]], options: argparse.Namespace) -> None:
    """Print the table for one number of daily users. rounds: each has a phase for every server."""
    print(f"\n{title:34}{format_names([server.name for server in servers])}")
    for name in rounds[0][0].figures:
        print(f"{name:34}{format_figures(medians([each.figures[name] for each in phases] for phases in rounds), 1)}")
    by_server: list[Sequence[Phase]] = list(zip(*rounds, strict=True))
    failures = [sum((each.failures for each in phases), Counter[str]()) for phases in by_server]
    print(f"{'failed operations in all rounds':34}{''.join(f'{each.total():12,}' for each in failures)}")
    if options.nodes > 1:
        new_terms = [sum(each.new_terms for each in phases) for phases in by_server]
        print(f"{'new terms in all rounds':34}{''.join(f'{count:12,}' for count in new_terms)}")
    for server, failed in zip(servers, failures, strict=True):
        for error, count in failed.most_common(_SHOWN_FAILURES_COUNT):
            print(f"  {server.name}: {count} times {error}")
    for server, phase in zip(servers, rounds[-1], strict=True):
        phase.trace.show(f"{server.name}, per second in the last round", options.seconds)


def run(site: Site, options: argparse.Namespace) -> None:
    print(f"{describe(site, options)}; medians of {options.rounds} round(s) of {options.seconds:g} s", flush=True)

    def run_round(number: int, site: Site, server: Server) -> list[Phase]:
        print(f"round {number + 1}, {server.name}; load of the machine: {os.getloadavg()[0]:.1f}", file=sys.stderr)
        return run_on_slow_disks(site, server, options, partial(measure_round, options))

    with compared_sites(site, options) as compared:
        rounds = [[run_round(number, *each) for each in compared] for number in range(options.rounds)]
    servers = [server for _, server in compared]
    for index, daily_users in enumerate(options.daily):
        show(f"{daily_users:,} daily users", servers, [[phases[index] for phases in each] for each in rounds], options)
