"""Rotation of a cluster's secrets, tokens and addresses, following docs/security.md and docs/nodes.md.

Meanwhile a back end sends 50 messages a second to connected clients. No request fails, and a client is disconnected
only when its node restarts.
"""

import asyncio
import contextlib
import signal
import time
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.cluster import ClusterProcesses, NodeProcess, merged, running_cluster
from tests.support.server import free_ports
from tests.support.wire import Client, Kind

OLD, NEW = "the-old-secret-of-the-test", "the-new-secret-of-the-test"
PER_SECOND = 50
ROOM = {"channel_id": "all", "channel_type": 2}
RELOADED = "configuration reloaded: "


class BackEnd:
    """A back end that sends through the nodes in turn. taken_s: the duration of each request."""

    def __init__(self, nodes: Iterable[NodeProcess], token: str) -> None:
        self.nodes = list(nodes)
        self.token = token
        self.taken_s: list[float] = []
        self.failed: list[str] = []

    async def call(self, node: NodeProcess, path: str, body: Any) -> None:
        began = time.monotonic()
        try:
            async with self._http.post(node.http_url + path, json=body, headers={"token": self.token}) as answer:
                if answer.status != 200:
                    self.failed.append(f"node {node.node_id}: {answer.status} {await answer.text()}")
        except (aiohttp.ClientError, TimeoutError) as error:
            self.failed.append(f"node {node.node_id}: {error!r}")
        self.taken_s.append(time.monotonic() - began)

    @contextlib.asynccontextmanager
    async def sending(self) -> AsyncIterator[None]:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=30)) as self._http:
            await self.call(self.nodes[0], "/channel", {**ROOM, "subscribers": ["u1", "u2", "u3"]})
            self.taken_s.clear()
            sending = asyncio.create_task(self._send())
            try:
                yield
            finally:
                self._is_over = True
                await sending

    async def _send(self) -> None:
        self._is_over = False
        began = time.monotonic()
        async with asyncio.TaskGroup() as group:
            number = 0
            while not self._is_over:
                body = {**ROOM, "from_uid": "back end", "payload": "aGk="}
                group.create_task(self.call(self.nodes[number % len(self.nodes)], "/message/send", body))
                number += 1
                await asyncio.sleep(max(0.0, began + number / PER_SECOND - time.monotonic()))


async def reload(cluster: ClusterProcesses, changes: dict[str, Any]) -> None:
    for node in cluster:
        node.settings = merged(node.settings, changes)
        node.write_config()
        before = node.log_path.read_text().count(RELOADED)
        node.signal(signal.SIGHUP)
        async with asyncio.timeout(30):
            while node.log_path.read_text().count(RELOADED) == before:
                await asyncio.sleep(0.01)


async def move(node: NodeProcess) -> None:
    """Move a node to another port, changing only its own configuration file."""
    assert await asyncio.to_thread(node.stop) == 0
    (node.cluster_port,) = free_ports(1)
    address = f"127.0.0.1:{node.cluster_port}"
    node.settings = merged(node.settings, {"cluster": {"addr": f"tcp://{address}", "serverAddr": address}})
    await asyncio.to_thread(node.start)


@pytest.mark.cluster
@pytest.mark.timeout(300)
async def test_secrets_tokens_and_addresses_change_without_interrupting_traffic(tmp_path: Path) -> None:
    settings = {"managerToken": OLD, "wukong": {"slotCount": 4}}
    with running_cluster(tmp_path, settings=settings, secret=OLD, proxied=False) as cluster:
        await asyncio.to_thread(cluster.wait_leaders, balanced=True)
        people = [Client(f"u{node.node_id}", Kind.TCP) for node in cluster]
        for person, node in zip(people, cluster, strict=True):
            await person.open("127.0.0.1", node.tcp_port)
        back_end = BackEnd(cluster, OLD)
        async with back_end.sending():
            new = {"managerToken": NEW, "cluster": {"secret": NEW}}
            await reload(cluster, merged(new, {"oldManagerToken": OLD, "cluster": {"oldSecret": OLD}}))
            back_end.token = NEW
            await reload(cluster, {"oldManagerToken": "", "cluster": {"oldSecret": ""}})
            assert not any(person.closed.is_set() for person in people)
            back_end.nodes.remove(cluster[3])
            await asyncio.sleep(0.2)  # let its last requests finish
            await move(cluster[3])
            await asyncio.to_thread(cluster.wait_healthy)
        calls = len(back_end.taken_s)
        print(f"{calls} calls, {len(back_end.failed)} failed, the longest took {max(back_end.taken_s):.2f} s")
        assert back_end.failed == []
        assert [person.closed.is_set() for person in people] == [False, False, True]
        for person in people[:2]:
            await person.until_received(calls)
            assert len({message.message_seq for message in person.received}) == len(person.received) == calls
        # The files of the other nodes are unchanged and still contain the old address.
        await asyncio.to_thread(cluster[1].stop)
        await asyncio.to_thread(cluster[1].start)
        await asyncio.to_thread(cluster.wait_healthy)
        assert [node.metrics()["wukong_nodes_connected"] for node in cluster] == [2, 2, 2]
        for person in people:
            await person.close()
