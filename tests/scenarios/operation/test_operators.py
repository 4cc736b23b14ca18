"""Operator routes cover the whole cluster: any node shows, kicks and removes the connections of any other."""

import asyncio
import time

import pytest

from tests.scenarios.conftest import Clients
from tests.support.cluster import ClusterProcesses
from tests.support.http import ApiError, open_api
from tests.support.wire import Kind, unique

GOOD = {"status": 200}


@pytest.mark.parametrize(("asked", "home"), [(1, 2), (3, 1)])
async def test_a_connection_is_shown_kicked_and_removed_by_any_node(
    cluster: ClusterProcesses, own_clients: Clients, asked: int, home: int
) -> None:
    kicked, removed = [
        await own_clients.connect(unique("u"), kind, to=cluster[home], device_flag=1) for kind in (Kind.TCP, Kind.WS)
    ]
    kicked.leaving = removed.leaving = True
    async with open_api(cluster[asked].http_url) as api:
        rows = []
        for client in (kicked, removed):
            [row] = (await api.get("/connz", node_id=home, uid=client.uid))["connections"]
            rows.append(row)
            assert (row["uid"], row["node_id"], row["ip"], row["device"]) == (client.uid, home, "127.0.0.1", "Web(从)")
            assert (await api.get("/connz", node_id=home % 3 + 1, uid=client.uid))["connections"] == []
        varz = await api.get("/varz", node_id=home, show="conn", conn_limit=1000)
        assert (varz["server_id"], varz["tcp_addr"]) == (str(home), f"127.0.0.1:{cluster[home].tcp_port}")
        assert kicked.uid in {row["uid"] for row in varz["conns"]}
        with pytest.raises(ApiError, match="节点不存在"):
            await api.get("/connz", node_id=9)

        # Another user's connection with that id stays open.
        body = {"uid": kicked.uid, "conn_id": rows[0]["id"], "node_id": home}
        assert await api.post("/conn/kick", {**body, "uid": removed.uid}) == GOOD
        began = time.monotonic()
        assert await api.post("/conn/kick", body) == GOOD
        await asyncio.wait_for(kicked.closed.wait(), 60)
        assert kicked.kicked is not None
        assert (kicked.kicked.reason_code, kicked.kicked.reason) == (12, "server kick")
        assert kicked.closed_at - began >= 1.5
        assert not removed.closed.is_set()
        body = {"uid": removed.uid, "conn_id": rows[1]["id"], "op_node_id": home}
        assert await api.post("/conn/remove", body) == GOOD
        await asyncio.wait_for(removed.closed.wait(), 60)
        assert removed.kicked is None
        # Both connections are gone once the log records it. A missing connection is no error, but an unknown node is.
        async with asyncio.timeout(60):
            while await api.online([kicked.uid, removed.uid]):
                await asyncio.sleep(0.02)
        assert await api.post("/conn/kick", body) == GOOD
        with pytest.raises(ApiError, match="node not found"):
            await api.post("/conn/kick", {**body, "op_node_id": 9})


async def test_every_node_shows_the_same_nodes_and_leaders(cluster: ClusterProcesses) -> None:
    for asked in cluster:
        async with open_api(asked.http_url) as api:
            leaders: dict[int, int] = {}
            while leaders != (led := await asyncio.to_thread(cluster.wait_leaders)):  # a leader may move meanwhile
                leaders = led
                nodes = (await api.get("/cluster/nodes"))["data"]
                slots = (await api.get("/cluster/allslot"))["data"]
        assert {slot["id"]: slot["leader_id"] for slot in slots} == leaders
        assert [(node["id"], node["online"], node["api_server_addr"]) for node in nodes] == [
            (node.node_id, 1, node.http_url) for node in cluster
        ]
