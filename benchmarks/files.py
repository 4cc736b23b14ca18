"""What do parallel transfers of files cost a node, and how long do texts wait meanwhile?

    python -m benchmarks.files [--mib 25] [--times 1 10] [--transfers 20] [--stores directory bucket] [--workers 0]

For each store and size, a fresh node takes all uploads at once, and then serves all downloads at once. The bucket is a
SeaweedFS on this machine (scripts/install-s3-stores). The defaults need 6 GB in TMPDIR, which should be on a disk.

memory   the peak of the node's processes, less what they had before the first file. It includes the texts that
         were stored meanwhile. The target is at most 64 MiB
p99      of the time from a text's SEND to its SENDACK, during the transfers and before them (idle). Texts are sent at a
         fixed rate by a process of their own, and the process that transfers the files has a lower priority

Needs Linux.
"""

import argparse
import asyncio
import json
import math
import multiprocessing
import os
import random
import re
import tempfile
import time
from collections.abc import AsyncIterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import uvloop

from benchmarks.servers import ROOT, SERVE, Nodes, Server, serving
from tests.support.files import file_settings, reserve
from tests.support.http import open_api
from tests.support.seaweed import find_weed, running_seaweed
from tests.support.wire import Client, Kind
from wukong.channel.permissions import SUCCESS
from wukong.limits import KIB, MIB

TEXTS_PER_S = 200
WRITERS = [f"writer{number}" for number in range(20)]
BLOCK = random.randbytes(256 * KIB)
GROUP = "files"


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=float, default=25, help="size of a file")
    parser.add_argument("--times", type=int, nargs="+", default=[1, 10], help="multiples of that size")
    parser.add_argument("--transfers", type=int, default=20)
    parser.add_argument("--stores", nargs="+", choices=["directory", "bucket"], default=["directory", "bucket"])
    parser.add_argument("--workers", type=int, default=0)
    parser.add_argument("--idle-s", type=float, default=5)
    options = parser.parse_args()
    print(
        f"{'store':<10}{'file MiB':>9}  {'':<10}{'memory MiB':>11}{'MiB/s':>8}{'p99 ms':>9}{'idle ms':>9}{'texts':>8}"
    )
    for store in options.stores:
        if store == "bucket" and find_weed() is None:
            print("bucket: skipped; run scripts/install-s3-stores")
            continue
        with tempfile.TemporaryDirectory(prefix="wukong-bench-") as folder, ExitStack() as stack:
            seaweed = stack.enter_context(running_seaweed(Path(folder))) if store == "bucket" else None
            for times in options.times:
                size_bytes = int(options.mib * times * MIB)
                files = file_settings(maxBytes=max(KIB, size_bytes), dailyBytes="1024GiB")
                files |= {"s3": seaweed.s3_settings(f"times-{times}")} if seaweed else {}
                config = f"wukong: {json.dumps({'files': files, 'workers': options.workers})}\n"
                with serving(Server("this", SERVE, ROOT), 1, config) as nodes:
                    try:
                        uvloop.run(measure(store, nodes, size_bytes, options))
                    except TransferFailed as error:
                        log = Path(f"/proc/{nodes.pids[0]}/fd/1").read_text(errors="replace")
                        raise SystemExit(f"a transfer has failed: {error}\n{log[-2000:]}") from None


if __name__ == "__main__":
    main()
