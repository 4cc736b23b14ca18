"""Measures the time and peak memory of an operator's tasks on a large site, and how long they make a user wait."""

import argparse
import asyncio
import os
import sys
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack, closing, suppress
from typing import NamedTuple

import psutil
import uvloop

from benchmarks.figures import format_figures, format_names, medians, ratios
from benchmarks.large_site.client import Client
from benchmarks.large_site.folder import Site, compared_sites, work_folder
from benchmarks.large_site.nodes import create_nodes, running
from benchmarks.large_site.slow_site import SlowDisks, describe
from benchmarks.large_site.tasks import TASKS, Cluster, Tasks, has_copy_data, plan_sequences
from benchmarks.large_site.timings import (
    BYSTANDER,
    Timings,
    in_background,
    log_in_bystander,
    percentile,
    send_as_bystander,
)
from benchmarks.servers import Server, stop
from benchmarks.settling import wait_for_wukong
from wukong.limits import MIB

_CONFIG = "wukong: {{stopDelay: off, slotCount: {slots}, workers: {workers}{cache}}}\n"
_SAMPLE_INTERVAL_S = 0.1
_LABEL_WIDTH = 34


class Outcome(NamedTuple):
    """The measurements of one task, for one server in one round."""

    figures: dict[str, float]
    new_terms: dict[str, int]
    sendacks_ms: list[float]
    failures: Counter[str]


def with_descendants(pids: Iterable[int]) -> list[psutil.Process]:
    processes = []
    for pid in pids:
        with suppress(psutil.NoSuchProcess):
            processes += [parent := psutil.Process(pid), *parent.children(recursive=True)]
    return processes


def private_mib(processes: Iterable[psutil.Process]) -> float:
    size_bytes = 0
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            memory = process.memory_info()
            size_bytes += memory.rss - memory.shared
    return size_bytes / MIB


async def measure_task(cluster: Cluster, client: Client, name: str) -> Outcome:
    node, cleanup = client.first_node, AsyncExitStack()
    tasks, timings = Tasks(cluster, client, cleanup), Timings()
    node_mib = other_mib = 0.0

    async def watch_memory() -> None:
        nonlocal node_mib, other_mib
        while True:
            # Listed before the pause, because a child that has just been forked reports its parent's memory.
            of_node, others = with_descendants([node.process.pid]), with_descendants(tasks.other_pids)
            await asyncio.sleep(_SAMPLE_INTERVAL_S)
            node_mib, other_mib = max(node_mib, private_mib(of_node)), max(other_mib, private_mib(others))

    if len(cluster.nodes) > 1:
        # A cluster balances its leaders after a start or a restart, which would count as new terms.
        await asyncio.to_thread(wait_for_wukong, [each.url for each in cluster.nodes])
    terms_before = await client.sum_terms()
    async with cleanup, AsyncExitStack() as stack:
        if name == "restart":
            await asyncio.to_thread(stop, node.process)
        else:
            bystander = stack.enter_context(closing(await log_in_bystander(client)))
            stack.push_async_callback(timings.finish)
            await stack.enter_async_context(in_background(send_as_bystander(client, bystander, timings)))
        node_mib = mib_before = private_mib(with_descendants([node.process.pid]))
        await stack.enter_async_context(in_background(watch_memory()))
        started = time.monotonic()
        await TASKS[name](tasks)
        figures = {"seconds": time.monotonic() - started, **tasks.figures}
        new_terms = {"new terms in all rounds": await client.sum_terms() - terms_before, **tasks.new_terms}
    figures["peak memory of the node, MiB"] = node_mib
    figures["  more than before the task"] = node_mib - mib_before
    if tasks.other_pids:
        figures["peak memory of others, MiB"] = other_mib
    return Outcome(figures, new_terms, timings.durations_ms[BYSTANDER], timings.failures)


async def measure_tasks(cluster: Cluster, names: list[str]) -> dict[str, Outcome]:
    outcomes = {}
    async with Client(cluster.nodes) as client:
        for name in names:
            outcomes[name] = await measure_task(cluster, client, name)
            figures = "; ".join(f"{label.strip()}: {value:,.1f}" for label, value in outcomes[name].figures.items())
            print(f"  {name:10}{figures}", file=sys.stderr)
    return outcomes


def run_sequence(site: Site, server: Server, options: argparse.Namespace, names: list[str]) -> dict[str, Outcome]:
    """Start nodes on new copies of the site, and measure these tasks."""
    with work_folder(site.path) as work:
        disks = SlowDisks(site, options, work) if options.slow_disk else None
        cache = f", storeCacheBytes: {disks.store_cache_bytes}" if disks else ""
        config = _CONFIG.format(slots=len(site.prefixes), workers=options.workers, cache=cache)
        nodes = create_nodes(site, server, work, options.nodes, config)
        cluster = Cluster(server, nodes, config, disks, can_copy_data="copy" in names and has_copy_data(server))
        for node in nodes:
            node.environ = cluster.create_disk(node.home)
        with running(nodes, options.workers):
            return uvloop.run(measure_tasks(cluster, names))


def show_counts(label: str, counts: Iterable[int]) -> None:
    print(f"{label:{_LABEL_WIDTH}}{''.join(f'{count:12,}' for count in counts)}")


def show(name: str, servers: list[Server], rounds: list[list[Outcome]]) -> None:
    """Print the table for one task. rounds: each has an outcome for every server."""
    is_comparison = len(servers) == 2
    names = format_names([server.name for server in servers])
    print(f"\n{name:{_LABEL_WIDTH}}{names}{'   of the rounds' if is_comparison else ''}")
    for label in rounds[0][0].figures:
        values = [[each.figures.get(label, 0.0) for each in outcomes] for outcomes in rounds]
        row = f"{label:{_LABEL_WIDTH}}{format_figures(medians(values), 1)}"
        if is_comparison and (found := ratios(values)):
            row += f"   {found[0]:.2f} to {found[-1]:.2f}"
        print(row)

    by_server: list[Sequence[Outcome]] = list(zip(*rounds, strict=True))
    for label in rounds[0][0].new_terms:
        show_counts(label, [sum(each.new_terms.get(label, 0) for each in outcomes) for outcomes in by_server])
    sendacks_ms = [[ms for each in outcomes for ms in each.sendacks_ms] for outcomes in by_server]
    if any(sendacks_ms):
        show_counts("bystander's messages in all rounds", map(len, sendacks_ms))
        for label, percent in (("  SENDACK, median, ms", 50), ("  SENDACK, p99, ms", 99)):
            print(f"{label:{_LABEL_WIDTH}}{format_figures([percentile(each, percent) for each in sendacks_ms], 1)}")
    for server, outcomes in zip(servers, by_server, strict=True):
        for error, count in sum((each.failures for each in outcomes), Counter[str]()).items():
            print(f"  {server.name}: {count} times {error}")


def run(site: Site, options: argparse.Namespace) -> None:
    rounds_count = options.rounds or (3 if options.against else 1)
    print(f"{describe(site, options)}; medians of {rounds_count} round(s)", flush=True)

    def run_round(number: int, site: Site, server: Server) -> dict[str, Outcome]:
        print(f"round {number + 1}, {server.name}; load of the machine: {os.getloadavg()[0]:.1f}", file=sys.stderr)
        outcomes: dict[str, Outcome] = {}
        for names in plan_sequences(set(options.only)):
            # Of a prerequisite that runs twice, the first outcome counts.
            outcomes = run_sequence(site, server, options, names) | outcomes
        return outcomes

    with compared_sites(site, options) as compared:
        rounds = [[run_round(number, *each) for each in compared] for number in range(rounds_count)]
    servers = [server for _, server in compared]
    for name in TASKS:
        if name in rounds[0][0]:
            show(name, servers, [[outcomes[name] for outcomes in each] for each in rounds])
