"""The steps of docs/cluster.md that turn an installed server into a cluster, with the test's addresses."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import aiohttp
import pytest
import yaml

from tests.support.cluster import merged
from tests.support.http import Api
from tests.support.pages import DOCS, blocks_of
from tests.support.server import ROOT, ServerProcess, free_ports
from wukong.client import connect, sign_token, text_payload
from wukong.config import load_config

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(200)]
CHANGES, STATUS = (each.text for each in blocks_of((DOCS / "cluster.md").read_text())[:2])


def run_command(folder: Path, *arguments: str) -> str:
    command = [sys.executable, "-m", "wukong", *arguments]
    return subprocess.run(
        command, cwd=folder, env={"PYTHONPATH": str(ROOT)}, capture_output=True, text=True, check=False
    ).stdout


@pytest.fixture
def installed(tmp_path: Path) -> dict:
    """The configuration of docs/install.md."""
    run_command(tmp_path, "config", "init", "--app", "--domain", "im.example.com")
    return yaml.safe_load((tmp_path / "wk.yaml").read_text())


def test_the_changed_configuration_causes_no_warning(installed: dict, tmp_path: Path) -> None:
    (tmp_path / "wk.yaml").write_text(yaml.safe_dump(merged(installed, yaml.safe_load(CHANGES))))
    assert load_config(tmp_path / "wk.yaml", {}, local_defaults=False)[1] == []


async def test_two_added_nodes_get_the_data_of_the_first_and_outlive_it(
    installed: dict, own_server: Callable[..., ServerProcess], tmp_path: Path
) -> None:
    secret, token = installed["wukong"]["tokenSecret"], installed["managerToken"]
    shared = {"managerToken": token, "tokenAuthOn": True, "wukong": {"tokenSecret": secret}}
    ports = free_ports(3)

    def cluster_keys(number: int) -> dict:
        text = json.dumps(yaml.safe_load(CHANGES)["cluster"])
        for other, port in enumerate(ports, 1):
            text = text.replace(f"10.0.0.{other}:11110", f"127.0.0.1:{port}")
        address = f"127.0.0.1:{ports[number - 1]}"
        own = {"nodeId": 1000 + number, "serverAddr": address, "addr": f"tcp://{address}", "apiUrl": ""}
        return installed["cluster"] | json.loads(text) | own

    first = own_server("first", **shared, cluster=installed["cluster"] | {"addr": f"tcp://127.0.0.1:{ports[0]}"})
    first.start()
    async with connect(first.ws_url, "alice", token=sign_token(secret, "alice")) as alice:
        await alice.send("bob", 1, text_payload("before"))
    first.stop()
    first.settings["cluster"] = cluster_keys(1)
    first.start()
    second, third = (own_server(f"node{number}", **shared, cluster=cluster_keys(number)) for number in (2, 3))
    second.start()
    third.start()
    while STATUS.strip() not in run_command(tmp_path, "cluster", "status", "--api", third.http_url, "--token", token):
        await asyncio.sleep(0.5)

    first.stop()
    # A load balancer passes the path on.
    async with connect(f"{second.ws_url}/ws", "alice", token=sign_token(secret, "alice")) as alice:
        await alice.send("bob", 1, text_payload("after"))
    async with aiohttp.ClientSession(headers={"token": token}) as session:
        query = {"login_uid": "bob", "channel_id": "alice", "channel_type": 1, "limit": 10}
        page = await Api(third.http_url, session).post("/channel/messagesync", query)
    assert [each["message_seq"] for each in page["messages"]] == [1, 2]
