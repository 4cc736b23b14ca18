"""A server's notifications to systemd through NOTIFY_SOCKET."""

import os
import socket
import struct
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.server import READY_TIMEOUT_S, ServerProcess, also_in_workers
from wukong.api.access.secret_files import OPERATOR_TOKEN_FILE

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="systemd runs only on Linux")]


class Systemd:
    """The socket of systemd. lines: all assignments received so far. senders: the ids of their processes."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.lines: list[str] = []
        self.senders: set[int] = set()
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self.socket.bind(address.replace("@", "\0"))

    def launch(self, server: ServerProcess) -> None:
        self.lines.clear()
        self.senders.clear()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("NOTIFY_SOCKET", self.address)
            server.launch()

    def _receive(self, timeout_s: float) -> None:
        self.socket.settimeout(timeout_s)
        message, ((_, _, credentials),), _, _ = self.socket.recvmsg(4096, 64)
        self.lines += message.decode().splitlines()
        self.senders.add(struct.unpack("3i", credentials)[0])

    def wait_for(self, text: str) -> None:
        while not any(text in line for line in self.lines):
            self._receive(READY_TIMEOUT_S)

    def check_failed_start(self, server: ServerProcess, cause: str) -> None:
        self.launch(server)
        self.wait_for("STATUS=failed")
        assert server.wait() != 0
        assert "READY=1" not in self.lines
        assert any(line.startswith("STATUS=failed") and cause in line for line in self.lines), self.lines


@pytest.fixture
def systemd() -> Iterator[Systemd]:
    manager = Systemd(f"@wukong-test-{uuid.uuid4()}")
    with manager.socket:
        yield manager


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    server = ServerProcess(tmp_path)
    yield server
    server.kill()


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[ClusterProcesses]:
    nodes = ClusterProcesses(tmp_path, nodes=2, fronts=1, secret="s" * 32, proxied=False)
    yield nodes
    nodes.close()


def test_a_single_node_is_ready_when_it_serves_and_its_children_have_no_socket(server: ServerProcess) -> None:
    server.settings = {"wukong": {"workers": 1}}
    server.before = also_in_workers("import os; print('inherited:', os.environ.get('NOTIFY_SOCKET'))")
    # The path of a socket has at most 107 bytes.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, (systemd := Systemd(f"{folder}/notify")).socket:
        systemd.launch(server)
        systemd.wait_for("READY=1")
        with server.open("/health", 10) as response:
            assert response.status == 200
        systemd.wait_for("STATUS=serving clients")
        assert server.stop() == 0
        systemd.wait_for("STATUS=stopping")
    assert systemd.senders == {server.pid}
    assert systemd.lines.count("READY=1") == 1
    assert "inherited: None" in server.log_path.read_text()


def test_the_timeout_is_extended_before_a_recovery_blocks_the_process(
    server: ServerProcess, systemd: Systemd, tmp_path: Path
) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    server.before = f"""
from wukong.raft.wal import Wal
open_wal = Wal.open
Wal.open = lambda *arguments, **options: open({str(pipe)!r}).close() or open_wal(*arguments, **options)
"""
    systemd.launch(server)
    systemd.wait_for("STATUS=opening the database and the log")
    name, _, microseconds = systemd.lines[-1].partition("=")
    assert name == "EXTEND_TIMEOUT_USEC" and int(microseconds) >= 3600e6
    pipe.write_text("")
    systemd.wait_for("READY=1")


def test_a_server_runs_although_nothing_listens_on_the_socket(server: ServerProcess, systemd: Systemd) -> None:
    systemd.socket.close()
    systemd.launch(server)
    server.wait_ready()
    assert server.log_path.read_text().count("cannot notify the service manager") == 1
    with (late := Systemd(systemd.address)).socket:
        late.wait_for("READY=1")


def test_a_broken_configuration_is_never_ready(server: ServerProcess, systemd: Systemd) -> None:
    server.settings = {"wukong": {"workers": "many"}}
    systemd.check_failed_start(server, "wukong.workers")


def check_taken_ports(node: NodeProcess, systemd: Systemd) -> None:
    for key, port in (("addr", node.tcp_port), ("wsAddr", node.ws_port), ("httpAddr", node.http_port)):
        with socket.create_server(("127.0.0.1", port)):
            systemd.check_failed_start(node, f"(setting {key})")


@pytest.mark.cluster
def test_a_node_is_ready_before_it_waits_for_others_but_only_with_good_ports_and_data(
    nodes: ClusterProcesses, systemd: Systemd
) -> None:
    first, second = nodes
    check_taken_ports(first, systemd)
    systemd.launch(first)
    systemd.wait_for("READY=1")
    systemd.wait_for("waiting for nodes: 2")
    second.launch()
    systemd.wait_for("STATUS=serving clients")
    assert nodes.stop() == [0, 0]

    systemd.launch(first)
    systemd.wait_for("READY=1")
    systemd.wait_for("has a leader and is applied here; connected nodes: none")
    assert first.stop() == 0

    (token := first.data_dir / OPERATOR_TOKEN_FILE).unlink()
    token.mkdir()
    systemd.check_failed_start(first, OPERATOR_TOKEN_FILE)
    token.rmdir()
    (first.data_dir / "store" / "CURRENT").write_text("damaged")
    systemd.check_failed_start(first, "store")


@pytest.mark.cluster
def test_a_server_that_has_grown_into_a_cluster_is_ready_without_the_others(
    nodes: ClusterProcesses, systemd: Systemd
) -> None:
    first, second = nodes
    del first.settings["cluster"]["initNodes"]
    second.settings["cluster"]["seed"] = second.settings["cluster"].pop("initNodes")[:1]
    first.start()
    second.start()
    nodes.wait_taken_in(second, old_disk="")
    assert nodes.stop() == [0, 0]
    systemd.launch(first)
    systemd.wait_for("READY=1")


@pytest.mark.cluster
def test_a_front_is_ready_without_its_nodes_but_only_with_good_ports(nodes: ClusterProcesses, systemd: Systemd) -> None:
    (front,) = nodes.fronts
    check_taken_ports(front, systemd)
    systemd.launch(front)
    systemd.wait_for("READY=1")
