"""Memory, idle CPU time, disk space and the time to start."""

import asyncio
import random
import time
from contextlib import suppress
from functools import partial

import psutil

from benchmarks.in_turns.checks import check
from benchmarks.in_turns.clients import JsonRpcClient, TcpClient
from benchmarks.in_turns.measuring import Result
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import PAIRS_COUNT, Site, for_each, text
from benchmarks.in_turns.stages import DISK, MEMORY
from wukong.limits import KIB, MIB


def processes_of(site: Site) -> list[psutil.Process]:
    nodes = map(psutil.Process, site.installation.nodes.pids)
    return [process for node in nodes for process in (node, *node.children(recursive=True))]


def memory_bytes(site: Site) -> int:
    """Of all nodes. Shared pages count once."""
    return sum(process.memory_full_info().pss for process in processes_of(site))


def disk_bytes(site: Site) -> int:
    """Of all nodes, without space that is only reserved."""
    total = 0
    for node in site.installation.configs:
        for path in node.path.with_name("data").rglob("*"):
            with suppress(FileNotFoundError):
                total += min((status := path.stat()).st_size, status.st_blocks * 512)
    return total


@scenario(
    "CPU of an idle node",
    "Memory of an idle node",
    "Memory per idle TCP connection, of 4,000",
    "Memory per idle WebSocket connection, of 2,000",
    "CPU of a node with 6,000 idle connections in all",
    stage=MEMORY,
)
async def memory(site: Site) -> Rows:
    nodes_count = len(site.installation.configs)

    async def watch_cpu() -> Result:
        return Result(100 * await site.meter.watch_share(2 * site.seconds) / nodes_count, "% of a core")

    yield watch_cpu
    yield Result(memory_bytes(site) / nodes_count / MIB, "MiB")
    for kind, count in ((TcpClient, 4_000), (JsonRpcClient, 2_000)):
        before = memory_bytes(site)
        clients = await site.connect(site.new_uids(count), kind)
        await site.meter.wait_until_quiet()
        check(not any(client.is_lost for client in clients), "connections have ended")
        yield Result((memory_bytes(site) - before) / count / KIB, "KiB")
    yield watch_cpu


async def restart(site: Site) -> Result:
    """Measure the time from the start until the server accepts a write."""
    installation = site.installation
    await site.disconnect()
    await asyncio.to_thread(installation.stop)
    started = time.monotonic()
    await asyncio.to_thread(installation.start)
    await site.set_token(site.new_id())
    took_s, cpu_s = time.monotonic() - started, sum(sum(each.cpu_times()[:2]) for each in processes_of(site))
    if len(installation.configs) > 1:
        await asyncio.to_thread(installation.settle)
    return Result(1000 * took_s, "ms", cpu_us=1e6 * cpu_s)


@scenario(
    "Start, without data",
    "Disk per message, 64 bytes of text",
    "Disk per message, 1 KiB of random bytes",
    "Start, with 15,000 messages",
    stage=DISK,
)
async def disk(site: Site) -> Rows:
    """Sizes are taken after a restart, and include logs that a server would shorten later."""
    yield await restart(site)
    for payload, count in ((text, 10_000), (partial(random.randbytes, KIB), 5_000)):
        before = disk_bytes(site)
        await for_each(range(count), await site.connect_pairs(payload=payload), at_once=4 * PAIRS_COUNT)
        start = await restart(site)
        yield Result((disk_bytes(site) - before) / count / len(site.installation.configs), "bytes")
    yield start
