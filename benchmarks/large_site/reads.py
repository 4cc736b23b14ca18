"""The reads from disk that each operation causes when it runs alone."""

import argparse
import asyncio
import sys
from functools import partial
from typing import NamedTuple

from benchmarks.figures import format_figures, format_names
from benchmarks.large_site.disk import Counts
from benchmarks.large_site.folder import Site, compared_sites
from benchmarks.large_site.slow_site import SlowSite, describe, run_on_slow_disks
from benchmarks.large_site.trace import Trace

_REPEATS = 30
_REPEATS_OF_COSTLY = {"first_start": 6, "group_2000": 6, "add_200_members": 3}
_WARM_UP_STARTS_COUNT = 8
_SETTLE_S = 1.0
"""Time for the work that follows an operation, such as webhooks."""


class Reads(NamedTuple):
    """The totals of all repeats of an operation."""

    repeats: int
    counts: Counts
    trace: Trace


async def measure_operation(site: SlowSite, name: str) -> Reads:
    print(f"  {name}", file=sys.stderr)
    disk, home = site.disks[0], site.client.first_node.home
    repeats = _REPEATS_OF_COSTLY.get(name, _REPEATS)
    # Without other traffic, a series of cheap operations would make the node regard its store as warm.
    await site.warm_up(_WARM_UP_STARTS_COUNT)
    await asyncio.sleep(_SETTLE_S)
    counts_before, trace_before = disk.counts(), Trace.load(home)
    for _ in range(repeats):
        await site.apps.operation(name)()
    await asyncio.sleep(_SETTLE_S)
    return Reads(repeats, disk.counts().since(counts_before), Trace.load(home).since(trace_before))


async def measure(names: list[str], site: SlowSite) -> dict[str, Reads]:
    return {name: await measure_operation(site, name) for name in names}


def run(site: Site, options: argparse.Namespace) -> None:
    print(describe(site, options), flush=True)
    results = []
    with compared_sites(site, options) as compared:
        for own_site, server in compared:
            print(f"measuring {server.name}", file=sys.stderr)
            results.append(run_on_slow_disks(own_site, server, options, partial(measure, options.only)))
    servers = [server for _, server in compared]
    names = format_names([server.name for server in servers])
    titles = "".join(f"{title:>{len(names)}}" for title in ("reads", "loop waits", "KiB"))
    print(f"\n{'for one operation':18}{titles}\n{'':18}{names * 3}")
    for name in options.only:
        found = [result[name] for result in results]
        reads = [each.counts.reads / each.repeats for each in found]
        loop_waits = [each.counts.loop_waits / each.repeats for each in found]
        kib = [each.counts.read_bytes / 1024 / each.repeats for each in found]
        print(f"{name:18}{format_figures(reads, 1)}{format_figures(loop_waits, 1)}{format_figures(kib)}")
    for name in options.only:
        for server, result in zip(servers, results, strict=True):
            result[name].trace.show(f"{server.name}, for one {name}", result[name].repeats)
