"""What do transfers of files cost a node, and how long do texts and other files wait meanwhile?

    python -m benchmarks.files [--mib 25] [--times 1 10] [--transfers 20] [--stores directory bucket] [--workers 0]
    python -m benchmarks.files --slow 512 [--readers 1000]     slow clients, directly and through deploy/nginx.conf
    python -m benchmarks.files --against 2b934920              CPU time of a transfer, in turns with another commit

For each store and size, a fresh node takes all uploads at once, and then serves all downloads at once. The bucket is a
SeaweedFS on this machine (scripts/install-s3-stores). The defaults need 6 GB in TMPDIR, which should be on a disk.

With --slow, one address holds that many slow downloads of a large file, and all uploads. Meanwhile another
user loads a picture of 200 KiB 20 times, and uploads one. Then all the readers load it at once.

memory   the peak of the node's processes, less what they had before the first file. It includes the texts that
         were stored meanwhile. The target is at most 64 MiB
p99      of the time from a text's SEND to its SENDACK, during the transfers and before them (idle). Texts are sent at a
         fixed rate by a process of their own, and the process that transfers the files has a lower priority
sockets  what the system holds for the node's sockets beside that memory, before the readers come
picture  the longest of its loads. The target is at most a second

Needs Linux.
"""

import argparse
import asyncio
import itertools
import json
import math
import multiprocessing
import os
import random
import re
import resource
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import psutil
import uvloop

from benchmarks.figures import format_figures, format_names, medians
from benchmarks.servers import ROOT, SERVE, Nodes, Server, compared_servers, serving
from benchmarks.slow_clients import SlowClients, socket_buffers_mib
from tests.support.files import file_settings, reserve, send_file
from tests.support.http import open_api
from tests.support.nginx import running_nginx, unchecked_tls
from tests.support.ports import free_ports
from tests.support.seaweed import Seaweed, find_weed, running_seaweed
from tests.support.wire import Client, Kind
from wukong.channel.permissions import SUCCESS
from wukong.config.keys import FilesConfig
from wukong.limits import KIB, MAX_UPLOADS_PER_USER, MIB
from wukong.util.tasks import cancel_and_wait

TEXTS_PER_S = 200
WRITERS = [f"writer{number}" for number in range(20)]
BLOCK = random.randbytes(256 * KIB)
GROUP = "files"
PICTURE = BLOCK[: 200 * KIB]
TRANSFERS = FilesConfig().transfers
THIS = Server("this", SERVE, ROOT)


class Phase(NamedTuple):
    """An interval of the clock `time.monotonic`, which all processes share."""

    start_s: float
    end_s: float


class TransferFailed(Exception):
    """Stands for an error of aiohttp, which cannot be sent to another process."""


# -- in the process of the transfers --


async def transfer_all(direction: str, targets: list[dict[str, Any]], size_bytes: int) -> Phase:
    async def blocks() -> AsyncIterator[bytes]:
        for start in range(0, size_bytes, len(BLOCK)):
            yield BLOCK[: size_bytes - start]

    async def upload(target: dict[str, Any]) -> None:
        async with session.put(target["uploadUrl"], data=blocks(), headers={"Content-Length": str(size_bytes)}):
            pass

    async def download(target: dict[str, Any]) -> None:
        async with session.get(target["url"]) as response:
            assert sum([len(chunk) async for chunk in response.content.iter_any()]) == size_bytes

    connector, timeout = aiohttp.TCPConnector(limit=0), aiohttp.ClientTimeout()
    async with aiohttp.ClientSession(connector=connector, timeout=timeout, raise_for_status=True) as session:
        start_s = time.monotonic()
        await asyncio.gather(*map(upload if direction == "upload" else download, targets))
        return Phase(start_s, time.monotonic())


def run_transfers(direction: str, targets: list[dict[str, Any]], size_bytes: int) -> Phase:
    os.setpriority(os.PRIO_PROCESS, 0, 5)
    try:
        return uvloop.run(transfer_all(direction, targets, size_bytes))
    except aiohttp.ClientError as error:
        raise TransferFailed(str(error)) from None


# -- in the main process --


class Texts:
    """Sends texts without waiting for earlier ones, so that a pause of the node counts for each text that it delays."""

    def __init__(self) -> None:
        self._waits: list[tuple[float, asyncio.Task[float]]] = []

    async def run(self, clients: list[Client]) -> None:
        while True:
            for client in clients:
                now_s = time.monotonic()
                self._waits.append((now_s, asyncio.create_task(self._send(client, now_s))))
                await asyncio.sleep(1 / TEXTS_PER_S)

    async def _send(self, client: Client, start_s: float) -> float:
        assert (await client.send(client.uid, b"a text")).reason_code == SUCCESS
        return time.monotonic() - start_s

    async def waits_ms(self, phase: Phase) -> list[float]:
        """Of the texts that were sent in a phase, in ascending order."""
        waits = [wait for start_s, wait in self._waits if phase.start_s <= start_s <= phase.end_s]
        return sorted(1000 * wait_s for wait_s in await asyncio.gather(*waits))


def p99(ascending: list[float]) -> float:
    return ascending[math.ceil(0.99 * len(ascending)) - 1] if ascending else math.nan


def memory_mib(pids: list[int], field: str) -> float:
    """field: VmRSS for the present, or VmHWM for the peak since `reset_peaks`."""
    texts = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(int(re.findall(rf"{field}:\s*(\d+) kB", text)[0]) for text in texts) / KIB


def reset_peaks(pids: list[int]) -> None:
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")


async def measure(name: str, nodes: Nodes, size_bytes: int, options: argparse.Namespace) -> None:
    pids, loop, texts = nodes.pids + nodes.worker_pids(), asyncio.get_running_loop(), Texts()
    senders = [f"sender{number}" for number in range(options.transfers)]
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        # Starts the process now, so that its imports delay no text.
        await loop.run_in_executor(pool, run_transfers, "upload", [], 0)
        async with open_api(nodes.urls[0]) as api:
            await api.create(GROUP, senders)
            # Each writer is alone in a group, so that no RECVs keep this process busy.
            for writer in WRITERS:
                await api.create(writer, [writer])
            targets = [await reserve(api, sender, GROUP, size_bytes) for sender in senders]
            clients = [await Client(writer, Kind.TCP).open("127.0.0.1", nodes.ports[0]) for writer in WRITERS]
            writing = asyncio.create_task(texts.run(clients))
            # The first half warms the node up.
            await asyncio.sleep(2 * options.idle_s)
            idle_ms = p99(await texts.waits_ms(Phase(time.monotonic() - options.idle_s, time.monotonic())))
            idle_mib = memory_mib(pids, "VmRSS")
            for direction in ("upload", "download"):
                reset_peaks(pids)
                phase = await loop.run_in_executor(pool, run_transfers, direction, targets, size_bytes)
                growth_mib, waits_ms = memory_mib(pids, "VmHWM") - idle_mib, await texts.waits_ms(phase)
                mib_per_s = len(targets) * size_bytes / MIB / (phase.end_s - phase.start_s)
                print(
                    f"{name:<10}{size_bytes / MIB:>9.4g}  {direction:<10}{growth_mib:>+11.1f}{mib_per_s:>8.0f}"
                    f"{p99(waits_ms):>9.1f}{idle_ms:>9.1f}{len(waits_ms):>8}",
                    flush=True,
                )
                for sender, target in zip(senders, targets, strict=True) if direction == "upload" else ():
                    await api.send(sender, GROUP, target["url"].encode())
            writing.cancel()
            await texts.waits_ms(Phase(0, math.inf))
            await asyncio.gather(*(client.close() for client in clients))


async def measure_slow_clients(name: str, nodes: Nodes, direct: str, site: str, options: argparse.Namespace) -> None:
    """direct, site: the URL of the files' port, and the one that the clients use."""
    pids, size_bytes, crowd = nodes.pids + nodes.worker_pids(), int(options.mib * MIB), SlowClients()
    connector = aiohttp.TCPConnector(limit=0, force_close=True, ssl=unchecked_tls())

    async def timed_ms(method: str, url: str, data: bytes | None = None) -> float:
        """Infinite after a failure."""
        start_s = time.monotonic()
        async with session.request(method, url.replace(direct, site), data=data) as response:
            is_right = response.status == 200 and (data is not None or await response.read() == PICTURE)
        return 1000 * (time.monotonic() - start_s) if is_right else math.inf

    async with open_api(nodes.urls[0]) as api, aiohttp.ClientSession(connector=connector) as session:
        await api.create(GROUP, ["ann"])
        video, _ = await send_file(api, "ann", GROUP, bytes(size_bytes))
        picture, _ = await send_file(api, "ann", GROUP, PICTURE)
        own = await reserve(api, "ann", GROUP, len(PICTURE))
        uids = [f"slow{number // MAX_UPLOADS_PER_USER}" for number in range(options.slow_uploads)]
        urls = [(await reserve(api, uid, GROUP, size_bytes))["uploadUrl"].replace(direct, site) for uid in uids]
        idle_mib, running = memory_mib(pids, "VmRSS"), asyncio.create_task(crowd.run())
        reset_peaks(pids)
        await asyncio.to_thread(crowd.open_downloads, video.replace(direct, site), options.slow)
        await asyncio.to_thread(crowd.open_uploads, urls, size_bytes)
        async with asyncio.timeout(120):
            begun_count = 0
            while begun_count < min(options.slow_uploads, TRANSFERS):
                await asyncio.sleep(0.5)
                begun_count = (await api.get("/file/status"))["totals"]["receiving"]["files"]
        await asyncio.sleep(options.idle_s)
        picture_ms = max([await timed_ms("GET", picture) for _ in range(20)])
        upload_ms = await timed_ms("PUT", own["uploadUrl"], PICTURE)
        growth_mib, sockets_mib = memory_mib(pids, "VmHWM") - idle_mib, socket_buffers_mib(pids)
        loads = await asyncio.gather(
            *(timed_ms("GET", picture) for _ in range(options.readers)), return_exceptions=True
        )
        served_count = sum(isinstance(each, float) and each < math.inf for each in loads)
        print(
            f"{name:<20}{growth_mib:>+11.1f}{sockets_mib:>13.1f}{picture_ms:>12.0f}{upload_ms:>11.0f}"
            f"{f'{served_count} of {len(loads)}':>16}",
            flush=True,
        )
        await cancel_and_wait([running])


async def measure_cpu_ms(nodes: Nodes, options: argparse.Namespace) -> tuple[float, float]:
    """The node's CPU time for one upload, and for one download."""
    processes, size_bytes = [psutil.Process(pid) for pid in nodes.pids + nodes.worker_pids()], int(options.mib * MIB)

    async def cpu_ms_of(direction: str) -> float:
        before_s = sum(sum(each.cpu_times()[:2]) for each in processes)
        await transfer_all(direction, targets, size_bytes)
        return 1000 * (sum(sum(each.cpu_times()[:2]) for each in processes) - before_s) / len(targets)

    async with open_api(nodes.urls[0]) as api:
        await api.create(GROUP, ["ann"])
        targets = [await reserve(api, "ann", GROUP, size_bytes) for _ in range(4)]
        upload_ms = await cpu_ms_of("upload")
        await api.send("ann", GROUP, " ".join(each["url"] for each in targets).encode())
        return upload_ms, await cpu_ms_of("download")


@contextmanager
def serving_files(
    server: Server, seaweed: Seaweed | None, size_bytes: int, options: argparse.Namespace
) -> Iterator[tuple[Nodes, str]]:
    """Run a fresh node with an empty file store. Yields it with the URL of its files' port."""
    files = file_settings(maxBytes=max(MIB, size_bytes), dailyBytes="1024GiB")
    files |= {"s3": seaweed.s3_settings(f"run-{time.monotonic_ns()}")} if seaweed else {}
    with serving(server, 1, f"wukong: {json.dumps({'files': files, 'workers': options.workers})}\n") as nodes:
        try:
            yield nodes, files["url"]
        except TransferFailed as error:
            log = Path(f"/proc/{nodes.pids[0]}/fd/1").read_text(errors="replace")
            raise SystemExit(f"a transfer has failed: {error}\n{log[-2000:]}") from None


def report_transfers(stores: dict[str, Seaweed | None], options: argparse.Namespace) -> None:
    print(
        f"{'store':<10}{'file MiB':>9}  {'':<10}{'memory MiB':>11}{'MiB/s':>8}{'p99 ms':>9}{'idle ms':>9}{'texts':>8}"
    )
    for (store, seaweed), times in itertools.product(stores.items(), options.times):
        size_bytes = int(options.mib * times * MIB)
        with serving_files(THIS, seaweed, size_bytes, options) as (nodes, _):
            uvloop.run(measure(store, nodes, size_bytes, options))


def report_slow_clients(stores: dict[str, Seaweed | None], options: argparse.Namespace) -> None:
    print(
        f"{'store':<20}{'memory MiB':>11}{'sockets MiB':>13}{'picture ms':>12}{'upload ms':>11}{'readers served':>16}"
    )
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for (store, seaweed), way in itertools.product(stores.items(), ("direct", "nginx")):
        with serving_files(THIS, seaweed, int(options.mib * MIB), options) as (nodes, direct), ExitStack() as stack:
            site = direct
            if way == "nginx":
                folder, (https, tcp) = Path(stack.enter_context(tempfile.TemporaryDirectory())), free_ports(2)
                stack.enter_context(running_nginx(folder, https, tcp, {5400: int(direct.rpartition(":")[2])}))
                site = f"https://127.0.0.1:{https}"
            uvloop.run(measure_slow_clients(f"{store}, {way}", nodes, direct, site, options))


def report_cpu(stores: dict[str, Seaweed | None], options: argparse.Namespace) -> None:
    with compared_servers(options.against) as servers:
        print(f"{f'CPU ms for {options.mib:g} MiB':<24}{format_names([each.name for each in servers])}")
        for store, seaweed in stores.items():
            with ExitStack() as stack:
                size_bytes = int(options.mib * MIB)
                nodes = [stack.enter_context(serving_files(each, seaweed, size_bytes, options))[0] for each in servers]
                rounds = [[uvloop.run(measure_cpu_ms(each, options)) for each in nodes] for _ in range(options.rounds)]
            for at, direction in enumerate(("upload", "download")):
                figures = medians([each[at] for each in found] for found in rounds)
                print(f"{f'{store}, {direction}':<24}{format_figures(figures, 1)}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=float, default=25, help="size of a file")
    parser.add_argument("--times", type=int, nargs="+", default=[1, 10], help="multiples of that size")
    parser.add_argument("--transfers", type=int, default=20)
    parser.add_argument("--stores", nargs="+", choices=["directory", "bucket"], default=["directory", "bucket"])
    parser.add_argument("--workers", type=int, default=0)
    parser.add_argument("--idle-s", type=float, default=5)
    parser.add_argument("--slow", type=int, default=0, help="number of slow downloads")
    parser.add_argument("--slow-uploads", type=int, default=TRANSFERS, help="beside them; one user can hold 32")
    parser.add_argument("--readers", type=int, default=1000)
    parser.add_argument("--against", metavar="COMMIT")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="wukong-bench-") as folder, ExitStack() as stack:
        stores: dict[str, Seaweed | None] = {"directory": None} if "directory" in options.stores else {}
        if "bucket" in options.stores and find_weed() is None:
            print("bucket: skipped; run scripts/install-s3-stores")
        elif "bucket" in options.stores:
            stores["bucket"] = stack.enter_context(running_seaweed(Path(folder)))
        if options.slow:
            report_slow_clients(stores, options)
        if options.against:
            report_cpu(stores, options)
        if not options.slow and not options.against:
            report_transfers(stores, options)


if __name__ == "__main__":
    main()
