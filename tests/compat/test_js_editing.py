"""Message editing with the published JavaScript SDK of WuKongIM v3 (js/editing.mjs), also while a leader is killed."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.compat.js_client import HERE, install
from tests.support.cluster import running_cluster
from tests.support.http import open_api, payload_of
from tests.support.server import ServerProcess
from wukong.channel.schema.ids import person_id


def run_sdk(node: ServerProcess, on_step: Callable[[str], None] = lambda line: None) -> None:
    """Let alice and bob chat and edit through a node. on_step: gets each line of the script's output."""
    install()
    addresses = {"API": node.http_url, "WS": f"ws://127.0.0.1:{node.ws_port}"}
    with subprocess.Popen(
        ["node", "editing.mjs"], cwd=HERE, env=os.environ | addresses, stdout=subprocess.PIPE, text=True
    ) as script:
        for line in script.stdout:
            print(line, end="")
            on_step(line)
    assert script.returncode == 0


@pytest.mark.slow
def test_the_sdk_edits_messages_on_one_node(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    server.start()
    try:
        run_sdk(server)
    finally:
        server.kill()
    assert server.complaints() == []


@pytest.mark.cluster
async def test_confirmed_edits_survive_the_death_of_the_chats_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings={"wukong": {"slotCount": 3}}, proxied=False) as cluster:
        leader = cluster[cluster.wait_leaders(balanced=True)[cluster.slot(person_id("alice", "bob"))]]
        run_sdk(
            next(node for node in cluster if node is not leader), lambda line: "alice edits" in line and leader.kill()
        )
        assert not leader.is_running
        leader.start()
        for node in cluster:
            async with open_api(node.http_url) as api:
                first, *_ = await api.history("bob", "alice", kind=1)
            assert (first["version"], payload_of(first)) == ("4", b'{"type":1,"content":"other"}')
