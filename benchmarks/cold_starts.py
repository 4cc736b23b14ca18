"""App starts whose rows are on disk: how much the event loop reads itself, and how long other users' messages wait.

    python -m benchmarks.cold_starts                       this checkout
    python -m benchmarks.cold_starts --against 4b38d538    in turns with an earlier commit
    python -m benchmarks.cold_starts --workers 4           with workers; an earlier commit runs without

It fills the site of benchmarks/day.py, and adds nine copies of its users, chats and messages under other ids. In each
round, a node starts on these 10 million rows, and their files are dropped from the page cache. Then each app starts
once, four at a time, while two users exchange messages. Needs Linux, and a few GB in a temporary folder on a disk.
"""

import argparse
import asyncio
import os
import re
import shutil
import statistics
import tempfile
import time
import urllib.request
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import uvloop

from benchmarks.cpu_time import CpuMeter
from benchmarks.day import Apps
from benchmarks.day_site import Clients, PushBackEnd, Site, run_jobs
from benchmarks.figures import format_figures, format_names, medians
from benchmarks.servers import Server, compared_servers, serving
from wukong.channel.schema import row_keys
from wukong.constants import PERSON
from wukong.store.generations import META_PREFIX
from wukong.store.rocks import RocksStore

APPS_AT_ONCE = 4
MESSAGE_PAUSE_S = 0.002
_ID = re.compile(rb"[0-9a-f]{32}")
_DIGITS = b"0123456789abcdef"


def multiply_rows(path: Path, copies: int) -> None:
    """Add copies of all rows that have an id in their key. Other ids spread them between the site's own rows."""
    tables = [bytes.maketrans(_DIGITS, _DIGITS[shift:] + _DIGITS[:shift]) for shift in range(1, copies + 1)]
    with closing(RocksStore(path)) as store, closing(store.snapshot(META_PREFIX)) as original:
        start = b""
        while rows := original.scan(start, META_PREFIX, limit=10_000):
            start, batch = rows[-1][0] + b"\0", dict[bytes, bytes | None]()
            for key, value in rows:
                if (found := _ID.search(key)) and not key.startswith(row_keys.SESSION, len(META_PREFIX)):
                    before, after = key[: found.start()], key[found.end() :]
                    batch |= {before + found[0].translate(table) + after: value for table in tables}
            store.write(batch)
        store.compact(b"", META_PREFIX)
        print(f"the store has about {store.stats()['estimated_keys']:,.0f} rows", flush=True)


def drop_from_page_cache(folder: Path, *, syncs: bool = True) -> None:
    for path in folder.rglob("*.sst"):
        with path.open("rb") as file:
            if syncs:
                os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def read_kib(task: str) -> float:
    """How much a process or thread has read from disks. task: its folder below /proc."""
    counters = dict(line.split(": ") for line in Path("/proc", task, "io").read_text().splitlines())
    return int(counters["read_bytes"]) / 1024


def upgrade_log_format(server: Server, data: Path, back_end: PushBackEnd) -> None:
    """Workers may need a newer format than an earlier commit has left."""
    with serving(server, 1, f"tokenAuthOn: true\n{back_end.config}", data, workers=0) as node:
        headers = {"token": next(data.rglob("operator.token")).read_text().strip()}
        urllib.request.urlopen(urllib.request.Request(f"{node.urls[0]}/cluster/upgrade", b"{}", headers)).close()


@asynccontextmanager
async def clients_of(server: Server, data: Path, back_end: PushBackEnd, workers: int = 0) -> AsyncIterator[Clients]:
    with serving(server, 1, f"tokenAuthOn: true\n{back_end.config}", data, workers=workers) as target:
        async with Clients(target, back_end) as clients:
            yield clients


async def measure(site: Site, clients: Clients, apps: Apps) -> dict[str, float]:
    waits_ms: list[float] = []
    starts_ms: list[float] = []
    pids = [*clients.nodes.pids, *clients.nodes.worker_pids()]

    def counters() -> list[float]:
        return [sum(read_kib(str(pid)) for pid in pids), sum(read_kib(f"{pid}/task/{pid}") for pid in pids)]

    async def start(uid: str) -> None:
        started = time.monotonic()
        await apps.start(uid)
        starts_ms.append(1e3 * (time.monotonic() - started))

    with closing(await clients.connect(site.online[0])) as sender, closing(await clients.connect(site.online[1])):
        before, meter = counters(), CpuMeter(clients.nodes)
        starting = asyncio.ensure_future(run_jobs((partial(start, uid) for uid in site.peers), APPS_AT_ONCE))
        while not starting.done():
            sent = time.monotonic()
            await clients.send(sender, site.online[1], PERSON, is_pushed=False)
            waits_ms.append(1e3 * (time.monotonic() - sent))
            await asyncio.sleep(MESSAGE_PAUSE_S)
        await starting
        all_kib, loop_kib = ((now - then) / len(starts_ms) for now, then in zip(counters(), before, strict=True))
        cpu = meter.read()
    waits_ms.sort()
    return {
        "KiB read for a start": all_kib,
        "  by event loops": loop_kib,
        "core's CPU with messages, µs": 1e6 * max(cpu.cores_s) / len(starts_ms),
        "busiest worker's, µs": 1e6 * max(cpu.workers_s, default=0.0) / len(starts_ms),
        "start, median, µs": 1e3 * statistics.median(starts_ms),
        "message, median, µs": 1e3 * statistics.median(waits_ms),
        "message, p99, µs": 1e3 * waits_ms[len(waits_ms) * 99 // 100],
    }


async def compare(servers: list[Server], folder: Path, back_end: PushBackEnd, options: argparse.Namespace) -> None:
    site, filled, used = Site(options.scale), folder / "filled", folder / "used"
    filled.mkdir()
    print("filling the site, which takes a few minutes", flush=True)
    # By the earlier commit, because both can open its data.
    async with clients_of(servers[-1], filled, back_end) as clients:
        await clients.fill(site)
        apps = Apps(site, clients)
        await run_jobs(partial(apps.remember, uid) for uid in site.peers)
    multiply_rows(next(filled.rglob("CURRENT")).parent, options.copies)

    async def measure_copy(server: Server) -> dict[str, float]:
        shutil.copytree(filled, used)
        workers = options.workers if server is servers[0] else 0
        if workers:
            upgrade_log_format(server, used, back_end)
        async with clients_of(server, used, back_end, workers) as apps.clients:
            drop_from_page_cache(used)
            figures = await measure(site, apps.clients, apps)
        shutil.rmtree(used)
        return figures

    rounds = [[await measure_copy(server) for server in servers] for _ in range(options.rounds)]
    print(f"{'':28}{format_names([server.name for server in servers])}")
    for name in rounds[0][0]:
        print(f"{name:28}{format_figures(medians([run[name] for run in runs] for runs in rounds))}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", help="an earlier commit of this repository")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--workers", type=int, default=0, help="of this checkout's node")
    parser.add_argument("--scale", type=float, default=1, help="below 1: fewer apps, groups and messages")
    parser.add_argument("--copies", type=int, default=9, choices=range(16), metavar="0..15", help="of the site's rows")
    options = parser.parse_args()
    if not 0 < options.scale <= 1:
        parser.error("--scale is above 0, and at most 1")
    with (
        compared_servers(options.against) as servers,
        tempfile.TemporaryDirectory(prefix="wukong-cold-") as folder,
        PushBackEnd() as back_end,
    ):
        uvloop.run(compare(servers, Path(folder), back_end, options))


if __name__ == "__main__":
    main()
