"""A founder whose configuration lists no other node gets a new disk while the other nodes are down."""

import asyncio
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.scenarios.operation.manual import blocks_under, run_on
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.http import open_api, payload_of
from tests.support.pages import contains_lines
from tests.support.server import ROOT, ServerFailed, ServerProcess
from wukong.store.datadir import SECOND_CLUSTER_FILE

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(200)]
WAIT = "until wukong cluster status --check; do sleep 5; done"


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[ClusterProcesses]:
    """Three stopped nodes, of which the first has the configuration of a single server."""
    made = ClusterProcesses(tmp_path, settings={"wukong": {"slotCount": 2}}, proxied=False)
    own = made[1].settings["cluster"]
    del own["initNodes"]
    own["serverAddr"] = f"127.0.0.1:{made[1].cluster_port}"
    yield made
    made.close()


def run_in_shell(commands: str, folder: Path, data_dir: Path) -> None:
    script = f'wukong() {{ "$PYTHON" -m wukong "$@"; }}\n{commands}'
    variables = {"PYTHON": sys.executable, "PYTHONPATH": str(ROOT), "DATA": str(data_dir)}
    subprocess.run(["bash", "-ec", script], cwd=folder, env=variables, check=True)


async def send(node: NodeProcess, payload: bytes) -> None:
    async with open_api(node.http_url) as api:
        await api.send("alice", "bob", payload, kind=1)


async def history(node: ServerProcess) -> list[bytes]:
    async with open_api(node.http_url) as api:
        return [payload_of(each) for each in await api.history("bob", "alice", kind=1)]


async def test_a_second_cluster_stops_when_the_first_dials_it_and_its_messages_can_be_recovered(
    nodes: ClusterProcesses, own_server: Callable[..., ServerProcess], tmp_path: Path
) -> None:
    reason, save, restore = blocks_under("Recover from a second cluster")
    founder, *others = nodes
    await asyncio.to_thread(nodes.start)
    assert "3 vote" in await asyncio.to_thread(run_on, others[1], WAIT)
    await send(founder, b"to the first cluster")
    nodes.kill()
    shutil.rmtree(founder.data_dir)
    await asyncio.to_thread(founder.start)
    await send(founder, b"to the second cluster")

    for node in others:
        node.launch()
    assert await asyncio.to_thread(founder.wait) != 0
    marker = (founder.data_dir / SECOND_CLUSTER_FILE).read_text()
    expected = reason.replace("1002 at 10.0.0.2:11110", "…")
    assert contains_lines((expected,), marker)
    with pytest.raises(ServerFailed, match="created a second cluster"):
        await asyncio.to_thread(founder.start)

    await asyncio.to_thread(run_in_shell, save, tmp_path, founder.data_dir)
    # Its configuration still lists no other node, so only being dialed leads it back.
    founder.listens_first = True
    founder.launch()
    assert "3 vote" in await asyncio.to_thread(run_on, founder, WAIT)
    assert await history(founder) == [b"to the first cluster"]

    await asyncio.to_thread(run_in_shell, restore, tmp_path, founder.data_dir)
    restored = own_server("wukongdata")
    await asyncio.to_thread(restored.start)
    assert await history(restored) == [b"to the second cluster"]
