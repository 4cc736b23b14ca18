"""Nodes and commands for the tests of `wukong cluster copy-data`."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import psutil

from tests.scenarios.backups import wukong
from tests.support.cluster import NodeProcess, merged
from tests.support.forkserver import ROOT, Forked, forkserver
from tests.support.http import open_api
from tests.support.waiting import TIMEOUT_S, until

_PAUSE_AFTER_FIRST_FILE = """
import os, signal
from wukong.cli.cluster import data_download
read_frames = data_download.read_frames
async def read_and_pause(*arguments):
    data_download.read_frames = read_frames
    async for data in read_frames(*arguments):
        yield data
    os.kill(os.getpid(), signal.SIGSTOP)
data_download.read_frames = read_and_pause
"""


class Nodes:
    """A factory of stopped nodes whose cluster has two slots. `close` kills them."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._made: list[NodeProcess] = []

    def make(self, node_id: int, *peers: NodeProcess, **settings: Any) -> NodeProcess:
        """Make a node that joins its peers, or founds a cluster if it has none."""
        node = NodeProcess(self._directory / f"process-{len(self._made)}-node-{node_id}", node_id)
        cluster = {"nodeId": node_id, "addr": f"tcp://127.0.0.1:{node.cluster_port}", "apiUrl": node.http_url}
        node.settings = merged({"wukong": {} if peers else {"slotCount": 2}, "cluster": cluster}, settings)
        set_init_nodes(node, *peers)
        self._made.append(node)
        return node

    async def start(self, node_id: int = 1, **settings: Any) -> NodeProcess:
        """Start a single node that has a message."""
        node = self.make(node_id, **settings)
        await asyncio.to_thread(node.start)
        if "managerToken" not in settings:
            await send(node, b"first")
        return node

    def close(self) -> None:
        for node in self._made:
            node.kill()


def set_init_nodes(node: NodeProcess, *listed: NodeProcess) -> None:
    node.settings["cluster"]["initNodes"] = [f"{each.node_id}@127.0.0.1:{each.cluster_port}" for each in listed]


async def send(node: NodeProcess, *payloads: bytes) -> None:
    """Send messages to the group "room"."""
    async with open_api(node.http_url) as api:
        await api.create("room", ["ann"])
        for payload in payloads:
            await api.send("ann", "room", payload)


async def read_seqs(node: NodeProcess) -> list[int]:
    """Return the seqs of the messages in the group "room"."""
    async with open_api(node.http_url) as api:
        return [each["message_seq"] for each in await api.history("ann", "room")]


def node_json(node: NodeProcess) -> dict[str, Any]:
    fields: dict[str, Any] = json.loads((node.data_dir / "node.json").read_text())
    return fields


def copy_arguments(node: NodeProcess, peer: NodeProcess) -> list[str]:
    return ["cluster", "copy-data", "--config", str(node.write_config()), "--api", peer.http_url]


async def copy_data(node: NodeProcess, peer: NodeProcess) -> Any:
    return await wukong(*copy_arguments(node, peer))


@contextmanager
def running_command(arguments: list[str], output: Path, before: str = "") -> Iterator[Forked]:
    """before: Python code that the command runs first."""
    output.unlink(missing_ok=True)
    # The command would inherit an ignored SIGHUP from a test run under nohup.
    before = f"import signal; signal.signal(signal.SIGHUP, signal.SIG_DFL)\n{before}"
    command = forkserver(ROOT).start(arguments, output, before)
    try:
        yield command
    finally:
        command.kill()
        command.wait()


async def run_command(arguments: list[str], *, before: str = "", fails: bool = False) -> str:
    """Run a command, and return its output as one line."""
    with running_command(arguments, output := Path.cwd() / "command.log", before) as command:
        status = await asyncio.to_thread(command.wait, TIMEOUT_S)
    text = " ".join(output.read_text().split())
    assert bool(status) == fails and "Traceback" not in text, text
    return text


@asynccontextmanager
async def paused_copy(node: NodeProcess, peer: NodeProcess) -> AsyncIterator[Forked]:
    """Yield a command that has stopped after its first file, until it gets SIGCONT. It is killed after the block."""
    output = node.directory / "copy.log"
    with running_command(copy_arguments(node, peer), output, _PAUSE_AFTER_FIRST_FILE) as command:
        process = psutil.Process(command.pid)
        await until(lambda: process.status() in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE))
        assert command.poll() is None, output.read_text()
        yield command


async def end_abandoned_copy(peer: NodeProcess) -> None:
    """End the last backup, without waiting for its timeout."""
    async with open_api(peer.http_url) as api:
        await api.post("/backup/end", {"id": re.findall(r"backup (\w+): started", peer.log_path.read_text())[-1]})


async def until_released(peer: NodeProcess) -> None:
    await until(lambda: not any(peer.data_dir.glob("store/scratch/*")))


async def until_waiting(node: NodeProcess, reason: str) -> None:
    """Wait until a starting node gives a reason for not serving. Fails if it serves instead."""
    await until(lambda: node.is_healthy or not node.is_running or reason in node.why_unhealthy())
    assert node.is_running and not node.is_healthy, node.log_tail()


async def search(node: NodeProcess, text: str) -> list[int]:
    """Return the seqs of the messages with a text."""
    async with open_api(node.http_url) as api, asyncio.timeout(TIMEOUT_S):
        while (answer := await api.call("GET", f"/message/search?text={text}")).status == 503:
            await asyncio.sleep(0.1)
    return [each["message_seq"] for each in answer.body["messages"]]


async def build_index(node: NodeProcess) -> None:
    """Build a node's search index, and wait until it is committed."""

    def is_built() -> bool:
        state = json.loads((node.data_dir / "search" / "wukong.json").read_text())
        return bool(state["since"]) and state["build"] is None

    await search(node, "anything")
    await until(is_built)


def text_payload(text: str) -> bytes:
    return json.dumps({"type": 1, "content": text}).encode()
