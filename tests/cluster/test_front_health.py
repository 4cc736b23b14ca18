"""A front's health check, by which load balancers send clients to it."""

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
