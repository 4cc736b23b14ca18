"""What do backups, a restore, an erasure and a node's absence cost, with little and with much stored data?

    python -m benchmarks.recovery [--stored-mb 500 5000] [--changed-mb 500] [--message-bytes 16000]

For each size, one node is filled with random words in 1,000 groups, backed up, and restored to three nodes. One of them
is away while the others store --changed-mb. An incremental backup has the same changes. Then a user with 100 messages
in 10 groups is erased and purged. Memory is the peak of anonymous memory: of the command, and of the largest node.
The search is off. TMPDIR needs about six times the stored size.
"""

import argparse
import asyncio
import json
import random
import shutil
import string
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.server import ROOT
from wukong.channel.commands import SendMessage, encode_command, encode_entry, encode_pack
from wukong.channel.schema.ids import ChannelId
from wukong.client import AdminClient
from wukong.constants import GROUP
from wukong.limits import MIB
from wukong.node.archive.files import ArchiveFiles
from wukong.node.archive.log_archive import entry_times

TOKEN = "the-token-of-this-benchmark"
SETTINGS = {"managerToken": TOKEN, "wukong": {"slotCount": 16, "searchOn": False, "snapshotBytesPerSecond": "1GiB"}}
GROUPS = 1_000
SENDERS = 32
LONG_S = 3_600.0


class Texts:
    """Random words, which compress about as well as prose."""

    def __init__(self) -> None:
        rng = self._rng = random.Random(1)
        words = ["".join(rng.choices(string.ascii_lowercase, k=rng.randint(2, 9))) for _ in range(5_000)]
        weights = [1 / rank for rank in range(1, len(words) + 1)]
        self._text = " ".join(rng.choices(words, weights, k=2_000_000)).encode()

    def payload(self, size: int) -> bytes:
        start = self._rng.randrange(len(self._text) - size)
        return b'{"type":1,"content":"%s"}' % self._text[start : start + size]


async def fill(node: NodeProcess, texts: Texts, megabytes: float, message_bytes: int, rare_sender: str) -> None:
    """Store messages in all groups. 100 of them, spread over the time and 10 groups, are from `rare_sender`."""
    count = int(megabytes * 1e6 / message_bytes)
    numbers, step = iter(range(count)), max(1, count // 100)

    async def send() -> None:
        for number in numbers:
            sender, group = ("ann", number % GROUPS) if number % step else (rare_sender, number // step % 10)
            body = {
                "from_uid": sender,
                "payload": texts.payload(message_bytes),
                "client_msg_no": f"{rare_sender}{number}",
            }
            await admin.call("POST", "/message/send", body=body | {"channel_id": f"g{group}", "channel_type": GROUP})

    async with AdminClient(node.http_url, TOKEN) as admin:
        for group in range(min(count, GROUPS)):
            members = {"channel_id": f"g{group}", "channel_type": GROUP, "subscribers": ["ann", rare_sender]}
            await admin.call("POST", "/channel/subscriber_add", body=members)
        await asyncio.gather(*(send() for _ in range(SENDERS)))


def anonymous_mib(pids: Iterable[int]) -> int:
    """The largest anonymous memory among these processes."""
    sizes = [0]
    for pid in pids:
        with suppress(psutil.Error):
            memory = psutil.Process(pid).memory_info()
            sizes.append(memory.rss - memory.shared)
    return max(sizes) // MIB


class Steps:
    """Runs the steps of one size, and prints a line for each."""

    def __init__(self, stored_mb: float) -> None:
        self._stored_mb = stored_mb
        self._commands: set[int] = set()

    @asynccontextmanager
    async def measure(self, step: str, nodes: Iterable[NodeProcess]) -> AsyncIterator[dict[str, Any]]:
        """Measure the time and memory of a block, which can add figures to the line."""
        line: dict[str, Any] = {"stored_mb": self._stored_mb, "step": step, "command_mib": 0, "node_mib": 0}

        async def watch() -> None:
            while True:
                line["command_mib"] = max(line["command_mib"], anonymous_mib(self._commands))
                line["node_mib"] = max(line["node_mib"], anonymous_mib(each.pid for each in nodes if each.is_running))
                await asyncio.sleep(0.1)

        watching, began = asyncio.create_task(watch()), time.monotonic()
        yield line
        watching.cancel()
        print(json.dumps(line | {"seconds": round(time.monotonic() - began, 1)}), flush=True)

    async def wukong(self, node: NodeProcess, *words: object) -> Any:
        """Run a command against a node, and return its JSON."""
        command = ["-m", "wukong", *map(str, words), "--json", "--api", node.http_url, "--token", TOKEN]
        process = await asyncio.create_subprocess_exec(
            sys.executable, *command, cwd=ROOT, stdout=asyncio.subprocess.PIPE
        )
        self._commands.add(process.pid)
        output, _ = await process.communicate()
        self._commands.remove(process.pid)
        if process.returncode:
            raise SystemExit(f"wukong {words[0]} failed: {output.decode()}")
        return json.loads(output)

    async def restore(self, backups: Path, node: NodeProcess) -> None:
        cluster = ("--node-id", node.node_id, "--nodes", "1,2,3", "--cluster-id", "5eed")
        await self.wukong(node, "restore", backups, "--data-dir", node.data_dir, *cluster)


async def run(base: Path, texts: Texts, stored_mb: float, options: argparse.Namespace) -> None:
    steps, backups = Steps(stored_mb), base / "backups"
    single = ClusterProcesses(base / "single", 1, SETTINGS, proxied=False)
    cluster = ClusterProcesses(base / "cluster", 3, SETTINGS, proxied=False)
    try:
        single.start()
        async with steps.measure("fill", single):
            await fill(single[1], texts, stored_mb, options.message_bytes, "erased")
        async with steps.measure("full backup", single) as line:
            line["sent_bytes"] = (await steps.wukong(single[1], "backup", backups))["bytes"]
        single.close()
        shutil.rmtree(single.directory)
        async with steps.measure("restore", ()):
            await steps.restore(backups, cluster[1])
        await asyncio.gather(steps.restore(backups, cluster[2]), steps.restore(backups, cluster[3]))
        shutil.rmtree(backups)
        cluster.start()
        await steps.wukong(cluster[1], "backup", backups)
        cluster[3].stop()
        async with steps.measure("changes", cluster):
            await fill(cluster[1], texts, options.changed_mb, options.message_bytes, "bob")
        await measure_recovery(steps, cluster, backups)
    finally:
        single.close()
        cluster.close()


async def measure_recovery(steps: Steps, cluster: ClusterProcesses, backups: Path) -> None:
    async with steps.measure("incremental backup", cluster) as line:
        backup = await steps.wukong(cluster[1], "backup", backups, "--incremental")
        line |= {"sent_bytes": backup["bytes"], "slots_in_full": backup["slots_in_full"]}
    async with steps.measure("catching up", [cluster[3]]) as line:
        await asyncio.to_thread(cluster[3].start, LONG_S)
        line["log_bytes"] = int(cluster[3].metrics()["wukong_wal_written_bytes_total"])
        for source in ("log_archive", "snapshot"):
            line[f"{source}_bytes"] = int(sum(node.metrics()[f"wukong_{source}_sent_bytes_total"] for node in cluster))
    # The work that the restore and the changes have left must not count for the erasure.
    await steps.wukong(cluster[1], "purge", "--yes")
    process, before = psutil.Process(cluster[1].pid), -MIB
    while (written := process.io_counters().write_chars) > before + MIB // 2:
        before = written
        await asyncio.sleep(1)
    async with steps.measure("erase", cluster):
        await steps.wukong(cluster[1], "erase", "erased", "--yes")
    async with steps.measure("purge", cluster) as line:
        await steps.wukong(cluster[1], "purge", "--yes")
        line["written_bytes"] = process.io_counters().write_chars - written
        line["store_bytes"] = sum(path.stat().st_size for path in cluster[1].data_dir.glob("store/*.sst"))


def measure_archiving(directory: Path, texts: Texts, message_bytes: int, megabytes: float) -> None:
    """Print the CPU time for keeping a MiB of log, with one message in each entry."""
    entries = []
    for index in range(int(megabytes * 1e6 / message_bytes) + 2):
        channel, payload = ChannelId(GROUP, f"g{index % GROUPS}"), texts.payload(message_bytes)
        command = encode_command(SendMessage(channel, False, "ann", payload, random.randbytes(16).hex()))
        entries.append((b"\0" + encode_entry([encode_pack(1, 1, index, index, index, [command])]), index, 1))
    files, began = ArchiveFiles(directory, 1, disk=1), time.process_time()
    files.append(0, entries, entry_times(entries, 0)[0])
    cpu_ms, size = (time.process_time() - began) * 1000, sum(len(entry[0]) for entry in entries)
    figures = {"cpu_ms_per_mib": round(cpu_ms * MIB / size, 1), "stored_share": round(files.size_bytes / size, 2)}
    print(json.dumps({"step": "archive", "message_bytes": message_bytes} | figures), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stored-mb", type=float, nargs="+", default=[500, 5_000])
    parser.add_argument("--changed-mb", type=float, default=500)
    parser.add_argument("--message-bytes", type=int, default=16_000)
    options, texts = parser.parse_args(), Texts()
    for message_bytes in (100, options.message_bytes):
        with tempfile.TemporaryDirectory(prefix="wukong-recovery-") as base:
            measure_archiving(Path(base), texts, message_bytes, min(20, options.changed_mb))
    for stored_mb in options.stored_mb:
        with tempfile.TemporaryDirectory(prefix="wukong-recovery-") as base:
            asyncio.run(run(Path(base), texts, stored_mb, options))


if __name__ == "__main__":
    main()
