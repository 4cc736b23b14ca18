"""Disks that fill up under load: every node keeps responding, deletion frees space, and writes resume automatically.

The tests use small in-memory file systems, which only root may mount.
"""

import asyncio
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.scenarios.conftest import open_clients
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.http import GROUP, Api, ApiError, open_api
from wukong.limits import KIB, MIB

DISK_BYTES = 80 * MIB
SETTINGS = {"wukong": {"slotCount": 16, "walSegmentBytes": "4MiB", "logTrimBytes": "8MiB"}}
GROUPS = 4
CALLERS = 12
PAYLOAD_BYTES = 100 * KIB
WITHIN_S = 90.0


@pytest.fixture(params=[1, 3])
def nodes(starts_cluster: None, request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[NodeProcess]]:
    """Nodes that each have their data on a separate small disk."""
    cluster = ClusterProcesses(tmp_path, request.param, SETTINGS, proxied=False)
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


async def fill(api: Api, sent: dict[str, set[str]]) -> None:
    """Send until every caller has been refused for a while. sent: collects the acknowledged messages by group."""

    async def call(caller: int) -> None:
        refused = 0
        while refused < 8:
            group, name = f"g{caller % GROUPS}", random.randbytes(8).hex()
            try:
                await api.send("alice", group, random.randbytes(PAYLOAD_BYTES), client_msg_no=name)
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
