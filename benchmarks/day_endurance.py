"""The endurance mode of day.py: nodes with small caches, and their processes' resources over time. Needs Linux."""

import asyncio
import json
import os
import random
import statistics
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.day_churn import Churn, FailingBackEnd, request_ok
from benchmarks.day_mix import Site
from benchmarks.day_site import Clients, Job, run_jobs
from benchmarks.large_site.folder import STORE
from benchmarks.large_site.nodes import Node, running
from benchmarks.large_site.timings import in_background
from benchmarks.servers import ROOT, SERVE, WORKER_MODULE, Nodes, Server, write_configs
from benchmarks.settling import wait_for_wukong
from tests.support.ports import free_ports
from wukong.constants import GROUP, PERSON
from wukong.limits import MIB

_KEPT_MESSAGES_COUNT = 30
"""Of each chat, so that the live data stays about constant."""
_EVICTION_INTERVAL_S = 0.2
_CYCLES_PER_OUTAGE = 5
"""The nodes are idle for several seconds after an outage of the back end, until they have retried its webhooks."""
_FEWEST_CYCLES_COUNT = 2
_COLUMNS = f"{'memory, MiB':>14}{'descriptors':>14}{'threads':>14}"
_SETTINGS = {
    "stopDelay": "off",
    "userCalls": ["read"],
    "deliveryRecordBytes": "64KiB",
    "logRetainedBytes": "16KiB",
    "logTrimBytes": "1MiB",
    "logArchiveBytes": "16MiB",
    "walSegmentBytes": "1MiB",
    "idempotencyRetention": "1m",
    "retentionInterval": "1m",
}


class Usage(NamedTuple):
    """Of one process. Its resident memory excludes mapped files, which the system can drop at any time."""

    memory_mib: float
    descriptors_count: int
    threads_count: int


class Endurance:
    """Runs cycles on the nodes of `small_nodes`, and reports their resources."""

    def __init__(self, nodes: list[Node], file_ports: list[int], back_end: FailingBackEnd) -> None:
        self._nodes = nodes
        self._file_ports = file_ports
        self.back_end = back_end
        self.target = Nodes(
            [node.url for node in nodes], [node.config.tcp_port for node in nodes], [node.process.pid for node in nodes]
        )
        self._usages: dict[str, dict[int, Usage]] = defaultdict(dict)
        """By process and cycle."""
        self._failures = Counter[str]()

    async def run(
        self,
        site: Site,
        clients: Clients,
        draw_day: Callable[[int, int], list[Job]],
        *,
        user_days: int,
        duration_s: float,
        cycle_s: float,
    ) -> None:
        """draw_day: returns the operations for a number of user-days and a seed. user_days: of each cycle."""
        await self._limit_history()
        tokens = {node.url: node.read_operator_token() for node in self._nodes}
        churn = Churn(site, clients, self._file_ports, tokens)
        await churn.prepare()
        print(f"{'cycle':>5}{'s':>7}  {'process':24}{_COLUMNS}{'MiB read from disk':>20}")
        started, cycle = time.monotonic(), 0
        async with in_background(self._evict_tables()):
            while (cycle_started := time.monotonic()) < started + duration_s or cycle < _FEWEST_CYCLES_COUNT:
                cycle += 1
                jobs = draw_day(user_days, cycle) + churn.mix(user_days)
                random.Random(cycle).shuffle(jobs)
                await run_jobs(partial(self._attempt, job) for job in jobs)
                if cycle % _CYCLES_PER_OUTAGE == 1:
                    await self._attempt(partial(churn.send_during_outage, self.back_end))
                await asyncio.sleep(cycle_started + cycle_s - time.monotonic())
                self._record(cycle, time.monotonic() - started)
        self._show_growth(range(cycle // 2, cycle + 1))
        if self._failures:
            lines = (f"  {count} times {error}" for error, count in self._failures.most_common(5))
            raise SystemExit("\n".join((f"{self._failures.total()} operations have failed:", *lines)))

    async def _limit_history(self) -> None:
        node = self._nodes[0]
        for channel_type in (PERSON, GROUP):
            policy = {"channel_type": channel_type, "count": _KEPT_MESSAGES_COUNT}
            await request_ok("POST", f"{node.url}/retention/default/set", node.read_operator_token(), json=policy)

    async def _attempt(self, job: Job) -> None:
        """Run an operation. Its failure is reported at the end, so that one election doesn't cost a run of hours."""
        try:
            await job()
        except (Exception, SystemExit) as error:
            self._failures[repr(error)] += 1

    async def _evict_tables(self) -> None:
        """Keep dropping the databases from the page cache, so that reads outside a node's own cache need the disk."""
        while True:
            for node in self._nodes:
                for path in (node.root_dir / STORE).glob("*.sst"):
                    with suppress(FileNotFoundError), path.open("rb") as table:
                        os.posix_fadvise(table.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            await asyncio.sleep(_EVICTION_INTERVAL_S)

    def _list_processes(self) -> Iterator[tuple[str, psutil.Process]]:
        for node in self._nodes:
            if node.process.poll() is not None:
                raise SystemExit(f"node {node.config.id} has exited:\n{node.log.read_text(errors='replace')[-2000:]}")
            core = psutil.Process(node.process.pid)
            yield f"{node.config.id} core {core.pid}", core
            for child in core.children():
                with suppress(psutil.NoSuchProcess):
                    role = "worker" if WORKER_MODULE in child.cmdline() else "search"
                    yield f"{node.config.id} {role} {child.pid}", child

    def _record(self, cycle: int, elapsed_s: float) -> None:
        for name, process in self._list_processes():
            with suppress(psutil.NoSuchProcess):
                memory, read_mib = process.memory_info(), process.io_counters().read_bytes / MIB
                usage = Usage((memory.rss - memory.shared) / MIB, process.num_fds(), process.num_threads())
                self._usages[name][cycle] = usage
                cells = f"{usage.memory_mib:14.1f}{usage.descriptors_count:14}{usage.threads_count:14}"
                print(f"{cycle:5}{elapsed_s:7.0f}  {name:24}{cells}{read_mib:20.0f}", flush=True)

    def _show_growth(self, cycles: range) -> None:
        """Print the rise of a line that is fitted to the samples, because buffers keep filling and emptying."""
        print(f"\n{f'growth from cycle {cycles[0]} to {cycles[-1]}':38}{_COLUMNS}")
        for name, usages in self._usages.items():
            if all(cycle in usages for cycle in cycles):
                columns = zip(*(usages[cycle] for cycle in cycles), strict=True)
                slopes = (statistics.linear_regression(cycles, column).slope for column in columns)
                print(f"{name:38}{''.join(f'{slope * (len(cycles) - 1):+14.1f}' for slope in slopes)}")
            else:
                print(f"{name:38}ran only from cycle {min(usages)} to {max(usages)}")


@contextmanager
def small_nodes(count: int, workers_count: int) -> Iterator[Endurance]:
    """Run fresh nodes of this checkout with small caches, a file store, webhooks and a pre-send hook."""
    with tempfile.TemporaryDirectory(prefix="wukong-bench-") as folder, FailingBackEnd() as back_end:
        file_ports = free_ports(count)
        settings = _SETTINGS | {
            "workers": workers_count,
            "storeCacheBytes": (1 + workers_count) * MIB,
            "beforeSend": [{"url": back_end.url, "channelTypes": [GROUP], "from": "all", "onFailure": "store"}],
            "files": {"url": f"http://127.0.0.1:{file_ports[0]}", "dir": f"{folder}/files", "dailyBytes": "1024GiB"},
        }
        config = f"tokenAuthOn: true\n{back_end.config}wukong: {json.dumps(settings)}\n"
        nodes = [Node(Server("this", SERVE, ROOT), each) for each in write_configs(Path(folder), count, config)]
        for node, port in zip(nodes, file_ports, strict=True):
            paths = os.pathsep.join((str(ROOT / "benchmarks/small_caches"), str(ROOT)))
            node.environ = {"PYTHONPATH": paths, "WK_WUKONG_FILES_ADDR": f"127.0.0.1:{port}"}
        with running(nodes, workers_count):
            wait_for_wukong([node.url for node in nodes])
            yield Endurance(nodes, file_ports, back_end)
