"""What does the backup job cost with many small files?

    python -m benchmarks.file_backups [--files 10000 100000] [--new-files 100] [--file-bytes 1000] [--fetch]

For each number, the rows and bytes of the files are written straight into a stopped node's directories. Three backups
follow:

first    copies all files with --data. With --fetch it requests each from the node, which takes minutes longer
full     the job at night, which rereads and links the earlier copies
hourly   the job an hour later, which fetches --new-files

Each line has the CPU time of the command and of the node, and the command's peak of memory. Each copy is synced, so put
TMPDIR into memory unless you want to measure the disk. The defaults need 1 GB there. Needs Linux.
"""

import argparse
import asyncio
import hashlib
import json
import random
import re
import resource
import subprocess
import sys
import tempfile
import time
from contextlib import closing, suppress
from pathlib import Path

import psutil

from tests.support.files import file_settings, send_file
from tests.support.http import open_api
from tests.support.server import ROOT, ServerProcess
from wukong.backup.manifest import list_backups
from wukong.channel.messages.files.ids import SECRET_BYTES, id_of_token, upload_token
from wukong.channel.messages.files.rows import FileRow, FileState, uploader_digest, write_file
from wukong.channel.schema.ids import ChannelId, slot_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.constants import GROUP
from wukong.files.store import object_name
from wukong.store.generations import current_prefixes
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore

SLOT_COUNT = 16
GROUPS = 1_000


def fill(server: ServerProcess, count: int, size_bytes: int) -> None:
    """Give a stopped node live files. They need no messages, because backups only read their rows."""
    with closing(RocksStore(str(server.data_dir / "store"))) as store:
        overlay = Overlay(store)
        states = [State(slot, overlay.view(prefix)) for slot, prefix in enumerate(current_prefixes(store, SLOT_COUNT))]
        for number in range(count):
            channel, data = ChannelId(GROUP, f"g{number % GROUPS}"), random.randbytes(size_bytes)
            slot, digest = slot_of(channel.id, SLOT_COUNT), hashlib.sha256(data).digest()
            file_id = id_of_token(upload_token(slot, random.randbytes(SECRET_BYTES)))
            owner = channel_part(channel), uploader_digest("ann"), number // GROUPS + 1
            write_file(states[slot], file_id, None, FileRow(FileState.LIVE, 0, *owner, size_bytes, "image/png", digest))
            path = server.directory / "files" / object_name(file_id)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
        overlay.commit()
        store.flush()


async def send_files(server: ServerProcess, count: int, size_bytes: int) -> None:
    """Wait until the node owns its store, and send files as a back end does."""
    async with open_api(server.http_url) as api:
        while (await api.get("/file/status"))["problem"]:  # noqa: ASYNC110 - the node is another process
            await asyncio.sleep(0.05)
        await api.create("lunch", ["ann"])
        for _ in range(count):
            await send_file(api, "ann", "lunch", random.randbytes(size_bytes))


def run_backup(server: ServerProcess, *arguments: object) -> dict[str, float]:
    def read_cpu_s() -> tuple[float, float]:
        node_s = sum(psutil.Process(server.pid).cpu_times()[:2]) if server.is_running else 0
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), node_s

    command = [sys.executable, "-m", "wukong", "backup", *map(str, arguments)]
    before_s, began, peak_kib = read_cpu_s(), time.monotonic(), 0
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL) as job:
        while job.poll() is None:
            # An ended process has no such line.
            with suppress(TypeError):
                peak_kib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{job.pid}/status").read_text())[1])
            time.sleep(0.05)
    if job.returncode:
        raise SystemExit("the backup has failed")
    command_s, node_s = (round(now - then, 1) for now, then in zip(read_cpu_s(), before_s, strict=True))
    seconds = round(time.monotonic() - began, 1)
    return {"command_cpu_s": command_s, "node_cpu_s": node_s, "command_mib": peak_kib // 1024, "seconds": seconds}


def measure(folder: Path, count: int, options: argparse.Namespace) -> None:
    settings = {"slotCount": SLOT_COUNT, "searchOn": False, "files": file_settings()}
    server, backups = ServerProcess(folder, {"wukong": settings}), folder / "backups"

    def report(step: str, *arguments: object) -> None:
        print(json.dumps({"files": count, "step": step} | run_backup(server, *arguments)), flush=True)

    try:
        server.start()
        asyncio.run(send_files(server, 1, options.file_bytes))
        server.stop()
        fill(server, count - 1, options.file_bytes)
        if not options.fetch:
            report("first", backups, "--data", server.data_dir, "--files-dir", folder / "files")
        server.start()
        if options.fetch:
            report("first", backups, "--api", server.http_url)
        report("full", "job", backups, "--api", server.http_url)
        asyncio.run(send_files(server, options.new_files, options.file_bytes))
        report("hourly", "job", backups, "--api", server.http_url)
        counts = [each.backup.manifest.files.count for each in list_backups(backups)]
        assert counts == [count, count, options.new_files], counts
    finally:
        server.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--new-files", type=int, default=100)
    parser.add_argument("--file-bytes", type=int, default=1_000)
    parser.add_argument("--fetch", action="store_true")
    options = parser.parse_args()
    for count in options.files:
        with tempfile.TemporaryDirectory() as folder:
            measure(Path(folder), count, options)


if __name__ == "__main__":
    main()
