"""A front's health check, by which load balancers send clients to it."""

import asyncio
import socket
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.cluster import ClusterProcesses
from tests.support.waiting import until
from tests.support.wire import unique


@pytest.mark.cluster
async def test_a_front_is_healthy_only_when_its_client_ports_are_open(tmp_path: Path) -> None:
    with closing(ClusterProcesses(tmp_path, 1, {}, secret=unique("a-secret"), fronts=1, proxied=False)) as cluster:
        node, front = cluster.all
        front.launch()
        await until(lambda: "this front cannot serve clients" in front.log_tail())
        with socket.create_server(("127.0.0.1", front.tcp_port)):
            node.start()
            await until(lambda: "clients are served for node" in front.log_tail())
            assert not front.is_healthy
        await until(lambda: front.is_healthy)
        socket.create_connection(("127.0.0.1", front.tcp_port)).close()


@pytest.mark.cluster
async def test_a_front_leaves_a_node_that_is_cut_off_and_fails_its_health_check_without_a_majority(
    tmp_path: Path,
) -> None:
    with closing(ClusterProcesses(tmp_path, 3, {}, secret=unique("a-secret"), fronts=1)) as cluster:
        await asyncio.to_thread(cluster.start)
        (front,) = cluster.fronts
        # Front 901 prefers the second seed.
        cluster.links.block([(1, 2), (2, 1), (2, 3), (3, 2)])
        await until(lambda: "clients are served for node 3" in front.log_tail())
        await asyncio.to_thread(cluster[1].kill)
        await until(lambda: "node 3 does not serve clients" in front.why_unhealthy())
        socket.create_connection(("127.0.0.1", front.tcp_port)).close()
