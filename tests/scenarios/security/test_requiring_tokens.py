"""The procedure of docs/nodes.md for a cluster that was first tried without tokens."""

import asyncio
from itertools import product
from pathlib import Path

import pytest

from tests.scenarios.conftest import open_clients
from tests.scenarios.operation.manual import run_on
from tests.support.cluster import ClusterProcesses, merged, running_cluster
from tests.support.http import open_api
from tests.support.wire import CallFailed, Kind, LoginRefused
from wukong.client import sign_token

SECRET = "a secret that signs the tokens of this test"
PRODUCTION = {
    "tokenAuthOn": True,
    "customerService": {"visitorsOn": True, "visitorsSuffix": "-guest"},
    "wukong": {"tokenSecret": SECRET, "userCalls": ["read"]},
}
WARNING = "may accept clients without a valid token"


async def check_logins(cluster: ClusterProcesses) -> None:
    async with open_clients() as clients:
        for server, kind in product([*cluster.running, *cluster.fronts], Kind):
            with pytest.raises(LoginRefused, match=r"reason 2$"):
                await clients.connect("ann", kind, to=server, token="made up")
            stored = await clients.connect("ann", kind, to=server, token="stored")
            signed = await clients.connect("ann", kind, to=server, token=sign_token(SECRET, "ann"))
            visitor = await clients.connect("a-guest", kind, to=server)
            if kind is Kind.JSON:
                assert (await stored.call("sync"))["chats"] == (await signed.call("sync"))["chats"] == []
                with pytest.raises(CallFailed, match="log in again with a signed token"):
                    await visitor.call("sync")


@pytest.mark.cluster
async def test_nodes_workers_and_fronts_check_tokens_before_and_after_the_adoption(tmp_path: Path) -> None:
    settings = {"wukong": {"slotCount": 2, "searchOn": False}}
    with running_cluster(tmp_path, 3, settings, secret=SECRET, fronts=1, proxied=False) as cluster:
        async with open_api(cluster.http_url) as api:
            await api.post("/user/token", {"uid": "ann", "token": "stored"})
        cluster.kill()
        for node in cluster:
            node.settings = merged(merged(node.settings, PRODUCTION), {"wukong": {"workers": int(node.node_id == 2)}})
        # The cluster adopts nothing while node 3 is down.
        for process in (started := [cluster[1], cluster[2], *cluster.fronts]):
            process.launch()
        await asyncio.to_thread(cluster.wait_healthy, nodes=started)
        await asyncio.to_thread(cluster[2].wait_workers)
        await check_logins(cluster)
        async with open_api(cluster.http_url) as api:
            assert (await api.post("/import/tokens", {"tokens": []}))["checked"]
        status = await asyncio.to_thread(run_on, cluster[1], "wukong cluster status")
        assert (WARNING in status, "as any user" in status) == (True, False)
        for text in (status, cluster[1].log_path.read_text()):
            assert "issue tokens to your users" in text and "or set tokenAuthOn: false" in text

        await asyncio.to_thread(cluster.start)
        assert cluster[3].ask("/cluster/status")["settings_differ"] == []
        await check_logins(cluster)
    assert cluster.complaints() == []
