from collections.abc import AsyncIterator

import msgspec
import pytest

from tests.cli.cluster.fake_clusters import healthy_cluster, node_status
from tests.support.fake_server import Answer, FakeServer, Request
from tests.support.waiting import TIMEOUT_S
from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.top.poller import Poller
from wukong.client.errors import ApiRefused, ApiUnavailable


class FakeMetricsApi(FakeServer):
    """HTTP API of a node that returns metrics if `is_up`, else status 503."""

    def __init__(self, number: int) -> None:
        super().__init__({"/metrics": self._metrics, "/cluster/status": self._status})
        self.number = number
        self.status: ClusterStatus = healthy_cluster()
        self.is_up = True

    def _metrics(self, request: Request) -> Answer:
        text = f'wukong_info{{node_id="{self.number}",version="1"}} 1\nwukong_serving 1\nwukong_sends_total 5\n'
        return (200, text) if self.is_up else (503, {"msg": "stopping"})

    def _status(self, request: Request) -> Answer:
        return (200, msgspec.to_builtins(self.status)) if self.is_up else (503, {"msg": "stopping"})


@pytest.fixture
async def apis(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[FakeMetricsApi]]:
    # A busy machine may halt this process for longer than the usual limit.
    monkeypatch.setattr("wukong.cli.top.poller.TIMEOUT_S", TIMEOUT_S)
    running = [FakeMetricsApi(number) for number in (1001, 1002, 1003)]
    for api in running:
        await api.start()
    nodes = [node_status(api.number, api_url=f"{api.url}/") for api in running]
    for api in running:
        api.status = msgspec.structs.replace(healthy_cluster(), nodes=nodes)
    yield running
    for api in running:
        await api.stop()


async def test_other_nodes_are_discovered(apis: list[FakeMetricsApi]) -> None:
    async with Poller([apis[0].url], "") as poller:
        await poller.poll()
        rows, _ = await poller.poll()
    assert [(row.node, row.state, row.version) for row in rows] == [(n, "ok", "1") for n in (1001, 1002, 1003)]


async def test_events_of_a_node_that_stops_and_returns(apis: list[FakeMetricsApi]) -> None:
    async with Poller([api.url for api in apis], "") as poller:
        await poller.poll()
        apis[2].is_up = False
        rows, events = await poller.poll()
        assert rows[2].state == "down"
        assert events == ["node 1003: down: 503 stopping"]
        apis[2].is_up = True
        assert (await poller.poll())[1] == ["node 1003: ok, was down"]


async def test_first_node_may_fail_later(apis: list[FakeMetricsApi]) -> None:
    async with Poller([apis[0].url], "") as poller:
        await poller.poll()
        apis[0].is_up = False
        rows, _ = await poller.poll()
        assert [row.state for row in rows] == ["down", "ok", "ok"]
        for api in apis:
            api.is_up = False
        assert [row.state for row in (await poller.poll())[0]] == ["down"] * 3


async def test_missing_address_server_or_token_is_an_error(apis: list[FakeMetricsApi]) -> None:
    with pytest.raises(ValueError):
        Poller([], "")
    for api in apis:
        api.is_up = False
    async with Poller([apis[0].url], "") as poller:
        with pytest.raises(ApiUnavailable):
            await poller.poll()
    apis[1].token = "t"
    apis[1].is_up = True
    async with Poller([apis[1].url], "") as poller:
        with pytest.raises(ApiRefused):
            await poller.poll()
    async with Poller([apis[1].url], "t") as poller:
        await poller.poll()


async def test_status_with_most_connected_nodes_is_used(apis: list[FakeMetricsApi]) -> None:
    alone = [node_status(1001), node_status(1002, connected=False), node_status(1003, connected=False)]
    apis[0].status = msgspec.structs.replace(healthy_cluster(), node=1001, nodes=alone)
    async with Poller([api.url for api in apis], "") as poller:
        await poller.poll()
        assert poller.status is not None
        assert all(each.connected for each in poller.status.nodes)
