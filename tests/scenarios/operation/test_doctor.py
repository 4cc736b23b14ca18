"""`wukong doctor` on real nodes. tests/cli/doctor tests the individual checks."""

import json
import shutil
import stat
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.forkserver import run_wukong
from tests.support.ports import free_port
from tests.support.server import ServerProcess, free_ports

SECRET = "one-secret-for-all-nodes"


class Report(NamedTuple):
    exit_code: int
    findings: list[dict[str, str]]
    output: str

    def at(self, level: str, check: str = "") -> list[str]:
        return [each["text"] for each in self.findings if each["level"] == level and check in ("", each["check"])]

    def has_finding(self, level: str, check: str, words: str) -> bool:
        return any(words in text for text in self.at(level, check))


def doctor(config: Path, *arguments: str) -> Report:
    code, out, errors = run_wukong("doctor", "--config", config, "--json", *arguments)
    assert out, errors
    findings = json.loads(out)["findings"]
    assert all(each["advice"] for each in findings if each["level"] == "error"), findings
    return Report(code, findings, out + errors)


def config_of(node: ServerProcess) -> Path:
    return node.directory / "wk.yaml"


# -- one machine


def test_a_running_or_stopped_node_is_healthy_and_a_damaged_log_is_reported_and_left_unchanged(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server()
    server.start()
    running = doctor(config_of(server))
    assert [each for each in running.findings if each["level"] == "error" and each["check"] != "disk"] == []
    assert running.has_finding("ok", "api", "is healthy")
    assert running.has_finding("ok", "ports", "listens on all its ports")
    assert running.has_finding("ok", "clock", "agrees with")
    assert running.has_finding("note", "data", f"process {server.pid} is using")
    assert server.stop() == 0
    stopped = doctor(config_of(server))
    assert stopped.has_finding("ok", "log", "the log is intact")
    assert stopped.has_finding("ok", "ports", f"{server.http_port}")
    assert stopped.has_finding("note", "api", "no server is running")
    assert [each for each in stopped.findings if each["level"] == "error" and each["check"] != "disk"] == []
    segment = max(server.data_dir.glob("wal/*.wal"))
    content = segment.read_bytes()
    middle = len(content) // 2
    damaged = content[:middle] + bytes([content[middle] ^ 0xFF]) + content[middle + 1 :]
    for log, level, words in ((content[:-3], "warning", "torn log"), (damaged, "error", "damaged")):
        segment.write_bytes(log)
        assert doctor(config_of(server)).has_finding(level, "log", words)
        assert segment.read_bytes() == log


def test_the_api_status_top_and_doctor_report_a_dead_webhook_with_the_same_text(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(webhook={"httpAddr": f"http://127.0.0.1:{free_ports(1)[0]}/hook"})
    server.start()
    address = ("--api", server.http_url)
    found: list[dict[str, str]] = []
    while not found:  # until the health check has run
        with server.open("/cluster/status", 10) as answer:
            found = json.load(answer)["troubles"]
    (problem,) = found
    assert (problem["level"], problem["of"], "nothing listens there" in problem["text"]) == ("error", "webhook", True)
    assert problem["text"] in run_wukong("cluster", "status", *address)[1].replace("\n", "")
    assert run_wukong("cluster", "status", "--check", *address)[0] == 1
    assert json.loads(run_wukong("top", "--once", "--json", *address)[1])["troubles"] == found
    assert problem["text"] in doctor(config_of(server)).at("error", "cluster")


# -- a cluster


@pytest.fixture(scope="module")
def nodes(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcesses]:
    directory = tmp_path_factory.mktemp("doctor")
    with running_cluster(directory, settings={"wukong": {"slotCount": 4}}, secret=SECRET, proxied=False) as running:
        yield running


def test_a_healthy_cluster_is_found_healthy(nodes: ClusterProcesses) -> None:
    nodes.wait_healthy()
    report = doctor(config_of(nodes[1]))
    assert [each for each in report.findings if each["level"] == "error" and each["check"] != "disk"] == []
    assert len(report.at("ok", "peers")) == 3
    assert report.has_finding("ok", "cluster", "3 nodes")
    assert len(report.at("ok", "api")) == 3, "the other nodes' APIs are checked too"


def test_a_missing_peer_is_reported_by_a_node_and_from_outside(nodes: ClusterProcesses, tmp_path: Path) -> None:
    nodes[3].kill()
    report = doctor(config_of(nodes[1]))
    assert report.exit_code == 1
    assert report.has_finding("error", "peers", "missing peer: node 3")
    command = [sys.executable, "-m", "wukong", "doctor", "--json", "--api", nodes[1].http_url]
    outside = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=90, check=False)
    nodes[3].start()
    assert outside.returncode == 1
    assert "missing peer: node 3" in outside.stdout


def test_tokens_enabled_in_a_file_are_reported_until_the_cluster_adopts_them(
    nodes: ClusterProcesses,
) -> None:
    node, address = nodes[2], ("--api", nodes[2].http_url)
    assert node.stop() == 0
    node.settings["tokenAuthOn"] = True
    node.start()
    nodes.wait_healthy()
    words = "tokenAuthOn is on in a node's configuration"
    assert words in run_wukong("cluster", "status", *address)[1]
    assert doctor(config_of(node)).has_finding("warning", "cluster", words)
    assert "This node rejects clients without a valid token" in node.log_path.read_text()
    assert run_wukong("cluster", "settings", "adopt", "--yes", *address)[0] == 0
    assert words not in run_wukong("cluster", "status", *address)[1]


def test_a_node_of_another_version_whose_clock_is_ten_minutes_off_is_reported(nodes: ClusterProcesses) -> None:
    odd = nodes[3]
    odd.kill()
    odd.before = """
import time
from wukong.cluster import controller, network
controller.__version__ = network.__version__ = '9.8.7'
_time, _time_ns = time.time, time.time_ns
time.time = lambda: _time() + 600
time.time_ns = lambda: _time_ns() + 600 * 10**9
"""
    odd.start()
    nodes.wait_healthy()
    report = doctor(config_of(nodes[1]))
    assert report.exit_code == 1
    assert any("mixed versions" in text and "9.8.7" in text for text in report.at("warning", "versions"))
    (off,) = [text for text in report.at("error", "clock") if "clock off" in text]
    assert odd.http_url in off
    assert "10 min" in off or "9 min 59 s" in off


def test_a_node_that_was_removed_while_it_was_down_reports_only_its_removal(nodes: ClusterProcesses) -> None:
    gone, words = nodes[3], "node 3 was removed from the cluster on 20"
    gone.kill()
    gone.before = ""
    assert run_wukong("cluster", "remove", "3", "--yes", "--api", nodes[1].http_url)[0] == 0
    gone.launch()
    deadline = time.monotonic() + 60
    while "this node was removed from the cluster on 20" not in gone.log_tail():
        assert time.monotonic() < deadline, gone.log_tail()
        time.sleep(0.05)
    errors = [each for each in doctor(config_of(gone)).findings if each["level"] == "error" and each["check"] != "disk"]
    assert [each["text"][: len(words)] for each in errors] == [words]


# -- the archive


def test_the_bundle_contains_everything_but_the_secrets(
    own_server: Callable[..., ServerProcess], tmp_path: Path
) -> None:
    secrets = {
        "manager": "mgr-token-5f3a",
        "readonly": "look-only-77ab",
        "cluster": "cluster-secret-0123456789",
        "jwt": "jwt-secret-abcdef-0123456789-abcdef",
        "webhook": "webhook-secret-0123456789",
        "console": "console-pass-9",
        "url_password": "url-pass-1",
        "url_query": "url-query-2",
        "datasource": "ds-pass-3",
        "logged_user_token": "user-tok-4",
    }
    manager_port = free_ports(1)[0]
    server = own_server(
        managerToken=secrets["manager"],
        manager={"on": True, "addr": f"127.0.0.1:{manager_port}", "readonlyToken": secrets["readonly"]},
        cluster={"secret": secrets["cluster"], "addr": f"tcp://127.0.0.1:{free_ports(1)[0]}"},
        jwt={"secret": secrets["jwt"]},
        auth={"users": [f"ann:{secrets['console']}:*"]},
        webhook={
            "httpAddr": f"http://ann:{secrets['url_password']}@127.0.0.1:{free_port()}/?key={secrets['url_query']}"
        },
        datasource={"addr": f"http://x:{secrets['datasource']}@127.0.0.1:{free_port()}/"},
        wukong={"webhookSecret": secrets["webhook"]},
    )
    server.start()
    log = tmp_path / "server.log"
    shutil.copy(server.log_path, log)
    with log.open("a") as file:
        file.write(
            "".join(f"INFO someone wrote {name} {value}\n" for name, value in secrets.items() if "user" not in name)
        )
        file.write(f'DEBUG body {{"uid":"u1","token":"{secrets["logged_user_token"]}"}}\n')
        file.write("a harmless last line\n")
    archive = tmp_path / "support.tar.gz"
    report = doctor(config_of(server), "--bundle", str(archive), "--log", str(log))
    assert stat.S_IMODE(archive.stat().st_mode) == 0o600
    with tarfile.open(archive) as opened:
        content = {
            member.name.partition("/")[2]: file.read()
            for member in opened
            if (file := opened.extractfile(member)) is not None
        }
    leaks = [
        (name, where)
        for name, value in secrets.items()
        for where, text in {**content, "stdout": report.output.encode()}.items()
        if value.encode() in text
    ]
    assert leaks == []
    assert {"README.txt", "findings.json", "config.json", "versions.json", "log.txt"} <= content.keys()
    assert json.loads(content["config.json"])["managerToken"] == "***"
    assert json.loads(content["api-1/status.json"])["nodes"]
    assert b"wukong_sessions" in content["api-1/metrics.txt"]
    assert b"a harmless last line" in content["log.txt"]
    assert str(server.http_port).encode() in content["config.json"]
