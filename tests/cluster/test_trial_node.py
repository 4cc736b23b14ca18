"""An empty trial node, which has no tokens, next to a cluster that has them."""

import asyncio
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import ClusterProcesses, NodeProcess, merged
from tests.support.waiting import until

pytestmark = pytest.mark.cluster

TRIAL = {"wukong": {"trustAllClients": True, "slotCount": 2}}
REFUSAL = "node 1 requires tokens"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcesses]:
    """Two stopped trial nodes. Node 1 founds the cluster, and node 2 joins it."""
    with closing(ClusterProcesses(tmp_path, 2, TRIAL, proxied=False)) as cluster:
        for node in cluster:
            del node.settings["cluster"]["initNodes"][1]
        yield cluster


async def await_outcome(node: NodeProcess) -> str:
    """Wait until a node serves or refuses to join. Returns why it is unhealthy, or ""."""
    await until(lambda: node.is_healthy or REFUSAL in node.why_unhealthy())
    return node.why_unhealthy()


@pytest.mark.parametrize("tokens", [{"managerToken": "a-token"}, {"tokenAuthOn": True}], ids=str)
async def test_a_trial_node_joins_a_site_only_after_it_has_got_the_sites_settings(
    cluster: ClusterProcesses, tokens: dict[str, Any]
) -> None:
    site, trial = cluster
    site.settings = merged(site.settings, tokens)
    trial.launch()
    await asyncio.to_thread(site.start)
    assert "docker compose" in await await_outcome(trial)
    assert not [each for each in site.ask("/cluster/status")["nodes"] if each["state"] != "unknown" and each["id"] == 2]

    trial.kill()
    trial.settings = merged(trial.settings, tokens)
    await asyncio.to_thread(trial.start)


async def test_a_trial_gets_its_token_node_by_node(cluster: ClusterProcesses) -> None:
    await asyncio.to_thread(cluster.start)
    cluster.kill()
    cluster[1].settings["managerToken"] = "a-token"
    await asyncio.to_thread(cluster.start)


async def test_a_token_from_a_reload_keeps_trial_nodes_out(cluster: ClusterProcesses) -> None:
    site, trial = cluster
    await asyncio.to_thread(site.start)
    site.settings["managerToken"] = "a-token"
    site.write_config()
    site.signal(signal.SIGHUP)
    await until(lambda: "configuration reloaded" in site.log_tail())
    trial.launch()
    assert await await_outcome(trial)
