"""Disks that fill up under load: every node keeps responding, deletion frees space, and writes resume automatically.

The tests use small in-memory file systems, which only root may mount.
"""

import asyncio
import random
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.conftest import open_clients
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.http import GROUP, Api, ApiError, open_api
from tests.support.ports import free_port
from wukong.limits import KIB, MIB

DISK_BYTES = 80 * MIB
SETTINGS = {"wukong": {"slotCount": 16, "walSegmentBytes": "4MiB", "logTrimBytes": "8MiB"}}
GROUPS = 4
CALLERS = 12
PAYLOAD_BYTES = 100 * KIB
WITHIN_S = 90.0


@pytest.fixture(params=[1, 3])
def nodes(starts_cluster: None, request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[NodeProcess]]:
    yield from run_on_small_disks(ClusterProcesses(tmp_path, request.param, SETTINGS, proxied=False))


@pytest.fixture
def node_with_dead_webhook(starts_cluster: None, tmp_path: Path) -> Iterator[NodeProcess]:
    settings = SETTINGS | {"webhook": {"httpAddr": f"http://127.0.0.1:{free_port()}/"}}
    with closing(run_on_small_disks(ClusterProcesses(tmp_path, 1, settings, proxied=False))) as running:
        yield next(running)[0]


def run_on_small_disks(cluster: ClusterProcesses) -> Generator[list[NodeProcess]]:
    """Run nodes that each have their data on a separate small disk."""
    mounted = []
    try:
        for node in cluster:
            node.data_dir.mkdir(parents=True)
            mount = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(node.data_dir)],
                check=False,
                capture_output=True,
            )
            if mount.returncode:
                pytest.skip(f"this user cannot mount a file system: {mount.stderr.decode().strip()}")
            mounted.append(node.data_dir)
        cluster.start()
        yield list(cluster)
    finally:
        cluster.close()
        for directory in mounted:
            subprocess.run(["umount", "--lazy", str(directory)], check=True)


def refuses(node: NodeProcess) -> bool:
    return node.metrics()["wukong_storing_refused"] == 1


async def fill(api: Api, sent: dict[str, set[str]], *, no_persist: bool = False) -> None:
    """Send until every caller has been refused for a while. sent: collects the acknowledged messages by group."""

    async def call(caller: int) -> None:
        refused = 0
        while refused < 8:
            group, name = f"g{caller % GROUPS}", random.randbytes(8).hex()
            try:
                await api.send(
                    "alice", group, random.randbytes(PAYLOAD_BYTES), client_msg_no=name, no_persist=no_persist
                )
            except ApiError as refusal:
                assert refusal.status == 503, refusal
                refused += 1
                await asyncio.sleep(0.25)
            else:
                refused = 0
                sent[group].add(name)

    await asyncio.gather(*(call(caller) for caller in range(CALLERS)))


async def test_a_full_disk_causes_no_outage_and_writes_resume_when_old_messages_are_deleted(
    nodes: list[NodeProcess],
) -> None:
    async with open_api(*(node.http_url for node in nodes)) as api, open_clients(*nodes) as clients:
        for number in range(GROUPS):
            await api.create(f"g{number}", ["alice", "bob", "carol"])
        sent: dict[str, set[str]] = {f"g{number}": set() for number in range(GROUPS)}
        await fill(api, sent)
        assert [node.is_running for node in nodes] == [True] * len(nodes)
        assert all([await asyncio.to_thread(refuses, node) for node in nodes])
        with pytest.raises(ApiError, match="purge --all"):
            await api.add("g0", ["dave"])

        # A restart has space for the files it rewrites and may free some. If only one node is full, its clients are
        # disconnected.
        await asyncio.to_thread(nodes[-1].kill)
        await asyncio.to_thread(nodes[-1].start)
        await fill(api, sent)
        assert all([await asyncio.to_thread(refuses, node) for node in nodes])

        # Users can read, connect and disconnect. Their messages wait.
        for group, names in sent.items():
            assert names <= {message["client_msg_no"] for message in await api.history("alice", group)}
        await api.remove("g0", ["carol"])
        alice, bob = await clients.connect("alice"), await clients.connect("bob")
        waiting = bob.send("g0", b"late")
        bob.ping()
        await bob.until(lambda: bob.pongs == 1)
        assert not waiting.done()

        await api.post("/retention/default/set", {"channel_type": GROUP, "count": 5})
        answer = await api.post("/retention/run", {})
        while answer["cursor"]:
            answer = await api.post("/retention/run", {"cursor": answer["cursor"]})
        assert (await asyncio.wait_for(waiting, WITHIN_S)).reason_code == 1
        await alice.until(lambda: any(message.payload == b"late" for message in alice.of("g0")))
        for node in nodes:
            while await asyncio.to_thread(refuses, node):
                await asyncio.sleep(0.1)
        await api.send("alice", "g1", b"more")


async def test_a_backlog_that_has_filled_the_disk_is_reported_and_one_command_frees_its_space(
    node_with_dead_webhook: NodeProcess,
) -> None:
    node = node_with_dead_webhook
    async with open_api(node.http_url) as api:

        async def problems() -> set[str]:
            return {each["name"] for each in (await api.get("/cluster/status"))["troubles"]}

        await api.post("/bot", {"uid": "helper", "url": f"http://127.0.0.1:{free_port()}/"})
        for number in range(GROUPS):
            await api.create(f"g{number}", ["alice", "bob", "helper"])
        # Only the queues keep messages that are not stored.
        for _ in range(30):
            await api.send("alice", "g0", random.randbytes(PAYLOAD_BYTES), no_persist=True)
        while "backlog" not in await problems():
            await asyncio.sleep(0.1)
        assert not await asyncio.to_thread(refuses, node)

        await fill(api, {f"g{number}": set() for number in range(GROUPS)}, no_persist=True)
        assert await asyncio.to_thread(refuses, node)
        command = [sys.executable, "-m", "wukong", "backlog", "discard", "--all", "--yes", "--api", node.http_url]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=True)
        assert "discarding webhook" in done.stderr and "bot:helper: " in done.stdout
        while await asyncio.to_thread(refuses, node) or "backlog" in await problems():
            await asyncio.sleep(0.1)
        await api.send("alice", "g1", b"more")
