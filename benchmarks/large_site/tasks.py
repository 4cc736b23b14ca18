"""The tasks of an operator that maintenance.py measures."""

import asyncio
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from benchmarks.large_site.client import Client, Rejected
from benchmarks.large_site.folder import DATA, STORE
from benchmarks.large_site.nodes import TOKEN_AUTH, Node
from benchmarks.large_site.shape import uid_of, word_of
from benchmarks.large_site.slow_site import SlowDisks
from benchmarks.servers import Server, stop, write_joining_config
from wukong.constants import GROUP, PERSON

_WUKONG = [sys.executable, "-m", "wukong"]
_IDLE_S = 3.0
_POLL_S = 0.25
_LONGEST_WAIT_S = 4 * 3_600.0
_SEARCHES_COUNT = 200


class Cluster(NamedTuple):
    """The running nodes of one server, and what a new node needs."""

    server: Server
    nodes: list[Node]
    more_config: str
    disks: SlowDisks | None
    """None for the real disk."""
    can_copy_data: bool

    def create_disk(self, folder: Path) -> dict[str, str]:
        """Return the environment variables that give a process a disk of its own."""
        return self.disks.create(folder).environ if self.disks else {}


def has_copy_data(server: Server) -> bool:
    command = [*_WUKONG, "cluster", "copy-data", "--help"]
    return subprocess.run(command, cwd=server.cwd, capture_output=True, check=False).returncode == 0


def folder_bytes(folder: Path) -> int:
    size_bytes = 0
    for path in folder.iterdir():
        with suppress(FileNotFoundError):
            size_bytes += path.stat().st_size
    return size_bytes


async def has_search_result(client: Client, query: dict[str, str]) -> bool:
    try:
        found = await client.get_as_operator("/message/search", text=word_of(0), **query)
    except Rejected as error:
        if error.status != 503:
            raise
        return False
    return bool(json.loads(found)["messages"])


async def is_index_complete(client: Client) -> bool:
    found = re.search(rb"\nwukong_search_complete_ratio (\S+)", await client.get_as_operator("/metrics"))
    return found is not None and float(found[1]) == 1


class Tasks:
    """Runs one task on the first node of a cluster. cleanup: for what must happen after the measurement."""

    def __init__(self, cluster: Cluster, client: Client, cleanup: AsyncExitStack) -> None:
        self._cluster, self._client, self._node, self._cleanup = cluster, client, client.first_node, cleanup
        self._backups = str(self._node.home / "backups")
        self._api_options = ["--api", self._node.url, f"--token={self._node.read_operator_token()}"]
        self.other_pids: list[int] = []
        """The task's command and its new node."""
        self.figures: dict[str, float] = {}
        """The task's own measurements, such as the seconds of its parts."""
        self.new_terms: dict[str, int] = {}
        """The Raft terms that began during parts of the task."""

    async def stay_idle(self) -> None:
        await asyncio.sleep(_IDLE_S)

    async def build_index(self) -> None:
        """The first search starts the build."""
        await self._wait_for_index(self._client)

    async def search(self) -> None:
        durations_ms = []
        for number in range(_SEARCHES_COUNT):
            started = time.monotonic()
            await self._client.get_as_operator("/message/search", text=word_of(number % 3), uid=uid_of(100 + number))
            durations_ms.append(1e3 * (time.monotonic() - started))
        self.figures[f"median of {_SEARCHES_COUNT} searches, ms"] = statistics.median(durations_ms)

    async def erase(self) -> None:
        await self._client.post_until_done("/user/erase", uid=uid_of(77))

    async def purge(self) -> None:
        await self._run_command("purge", "--yes", *self._api_options)

    async def run_retention(self) -> None:
        """The site's messages cover a year, so none is due."""
        for channel_type in (PERSON, GROUP):
            await self._client.post_as_operator("/retention/default/set", channel_type=channel_type, days=400)
        await self._client.post_until_done("/retention/run")

    async def restart(self) -> None:
        """Start the stopped node. If there is a search index, this lasts until the end of its scan."""
        self._node.start()
        await self._wait_until_healthy(self._node)
        if (self._node.root_dir / DATA / "search").exists():
            await self._wait_for_index(self._client, uid=uid_of(5))

    async def back_up(self) -> None:
        await self._run_command("backup", self._backups, *self._api_options)

    async def verify(self) -> None:
        await self._run_command("backup", "verify", self._backups)

    async def restore(self) -> None:
        (home := self._node.home / "restored").mkdir()
        self._cleanup.callback(shutil.rmtree, home)
        words = ["restore", self._backups, "--data-dir", str(home / DATA), *self._api_options]
        await self._run_command(*words, environ=self._cluster.create_disk(home))

    async def join(self) -> None:
        await self._start_new_node(self._create_new_node())

    async def copy(self) -> None:
        """Add a node with a complete search index. Without `copy-data`, the node joins and then builds its index."""
        node = self._create_new_node()
        if self._cluster.can_copy_data:
            words = ["cluster", "copy-data", "--config", str(node.config.path), *self._api_options]
            terms_before = await self._client.sum_terms()
            with self._timing("  copy-data"):
                await self._run_command(*words, environ=node.environ)
            # Leaders move to the node once it has joined, which also begins new terms.
            self.new_terms["  during copy-data"] = await self._client.sum_terms() - terms_before
        await self._start_new_node(node)
        async with Client([node]) as client:
            await self._wait_for_index(client)

    def _create_new_node(self) -> Node:
        config = write_joining_config(self._cluster.nodes[-1].config, TOKEN_AUTH + self._cluster.more_config)
        node = Node(self._cluster.server, config)
        node.environ = self._cluster.create_disk(node.home)
        return node

    async def _start_new_node(self, node: Node) -> None:
        node.start()
        self.other_pids.append(node.process.pid)
        # Not earlier, because the bystander's messages may need this node from now on.
        self._cleanup.callback(stop, node.process)
        await self._wait_until_healthy(node)
        self.figures["the new node's store, MB"] = folder_bytes(node.root_dir / STORE) / 1e6

    async def _wait_until_healthy(self, node: Node) -> None:
        with self._timing("  start, until healthy"):
            await asyncio.to_thread(node.wait_until_healthy, _LONGEST_WAIT_S)

    async def _wait_for_index(self, client: Client, **query: str) -> None:
        """Wait until a search for the most common word has a result, and then until the index is complete."""
        async with asyncio.timeout(_LONGEST_WAIT_S):
            with self._timing("  index, until a result"):
                while not await has_search_result(client, query):  # noqa: ASYNC110 - the server announces nothing
                    await asyncio.sleep(_POLL_S)
            with self._timing("  rest of the index"):
                while not await is_index_complete(client):  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)

    @contextmanager
    def _timing(self, part: str) -> Iterator[None]:
        started = time.monotonic()
        yield
        self.figures[part] = time.monotonic() - started

    async def _run_command(self, *words: str, environ: Mapping[str, str] | None = None) -> None:
        """Run the `wukong` command of the cluster's checkout."""
        process = await asyncio.create_subprocess_exec(
            *_WUKONG,
            *words,
            cwd=self._cluster.server.cwd,
            env={**os.environ, **(environ or {})},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        self.other_pids.append(process.pid)
        output, _ = await process.communicate()
        if process.returncode:
            raise SystemExit(f"wukong {words[0]} of {self._cluster.server.name} failed:\n{output.decode()[-2000:]}")


TASKS: dict[str, Callable[[Tasks], Awaitable[None]]] = {
    "idle": Tasks.stay_idle,
    "index": Tasks.build_index,
    "search": Tasks.search,
    "erase": Tasks.erase,
    "purge": Tasks.purge,
    "retention": Tasks.run_retention,
    "restart": Tasks.restart,
    "backup": Tasks.back_up,
    "verify": Tasks.verify,
    "restore": Tasks.restore,
    "join": Tasks.join,
    "copy": Tasks.copy,
}
# A site's rows were never in the Raft log. A new node only gets them in snapshots, after a purge has trimmed the log.
_PREREQUISITES = {
    "search": ["index"],
    "purge": ["erase"],
    "verify": ["backup"],
    "restore": ["backup"],
    "join": ["purge"],
    "copy": ["index", "erase", "purge"],
}


def plan_sequences(chosen: set[str]) -> list[list[str]]:
    """Order the chosen tasks and their prerequisites. Each sequence needs fresh nodes."""
    # Both leave a cluster with a missing node, so each must be the last task of a sequence.
    if {"join", "copy"} <= chosen:
        return plan_sequences(chosen - {"copy"}) + plan_sequences({"copy"})
    needed = chosen.union(*(_PREREQUISITES.get(name, []) for name in chosen))
    return [[name for name in TASKS if name in needed]]
