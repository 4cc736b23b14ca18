"""A node that waits for its peers reports this on its HTTP ports, and later serves on the same ports."""

import json
import threading
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.forkserver import run_wukong
from tests.support.server import free_ports

pytestmark = pytest.mark.timeout(240)


def fetch(url: str | urllib.request.Request) -> tuple[int, str]:
    """Return the status and body. The status is 0 for a refused connection."""
    try:
        with urllib.request.urlopen(url, timeout=30) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def until_open(node: NodeProcess, manager: str) -> None:
    """The node opens one port after the other."""
    while any(fetch(f"{url}/health")[0] == 0 for url in (node.http_url, manager)):
        assert node.is_running, node.log_tail()


def check_waiting(node: NodeProcess, manager: str, why: str) -> None:
    for url in (node.http_url, manager):
        status, body = fetch(f"{url}/health")
        assert status == 500 and why in json.loads(body)["message"]
        assert (fetch(f"{url}/healthz")[0], fetch(f"{url}/readyz")[0]) == (200, 503)
        assert "wukong_serving 0.0" in fetch(f"{url}/metrics")[1]
    status, body = fetch(f"{node.http_url}/channel/subscribers?channel_id=a&channel_type=2")
    assert status == 503 and why in json.loads(body)["msg"]
    assert node.ask("/cluster/status")["troubles"][0]["name"] == "waiting"
    assert fetch(f"{manager}/cluster/status")[0] == 401
    status, page = fetch(f"{manager}/")
    assert status == 200 and "Node 1 does not serve yet" in page and why in page
    for path in ("/web/", "/web/session", "/manager/login"):
        _, public = fetch(urllib.request.Request(manager + path, headers={"X-Forwarded-For": "203.0.113.7"}))
        assert "does not serve yet" in public and why not in public
    operator = {"X-Forwarded-For": "203.0.113.7", "token": (node.data_dir / "operator.token").read_text()}
    assert why in fetch(urllib.request.Request(f"{node.http_url}/route", headers=operator))[1]
    for command, code in ((["cluster", "status"], 0), (["doctor"], 1), (["top", "--once"], 0)):
        found, out, errors = run_wukong(*command, "--api", node.http_url)
        assert found == code, errors
        assert "node 1 does not serve yet" in out


@pytest.mark.cluster
def test_the_http_ports_are_open_from_the_start_and_stay_open(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    manager = f"http://127.0.0.1:{port}"
    own = {1: {"manager": {"on": True, "addr": f"127.0.0.1:{port}"}}}
    cluster = ClusterProcesses(tmp_path, proxied=False, own_settings=own)
    node, answers = cluster[1], []

    def poll() -> None:
        while not answers or answers[-1] != 200:
            answers.append(fetch(f"{node.http_url}/health")[0])

    try:
        node.launch()
        until_open(node, manager)
        check_waiting(node, manager, "waiting for nodes: 2, 3")
        polling = threading.Thread(target=poll, daemon=True)
        polling.start()
        cluster.start()
        polling.join(30)
        assert set(answers) == {500, 200}
        assert "Node 1 does not serve yet" not in fetch(f"{manager}/")[1]
        cluster.kill()
        node.launch()
        until_open(node, manager)
        check_waiting(node, manager, "waiting until the log of every slot has a leader")
        assert node.stop() == 0
    finally:
        cluster.close()
