import asyncio
from collections.abc import AsyncIterator

import msgspec
import pytest

from tests.cli.cluster.fake_clusters import healthy_cluster, node_status
from tests.support.clock import FakeClock
from tests.support.fake_server import Answer, FakeServer, Request
from tests.support.waiting import run_pending
from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.common.api_clients import DIRECT_CALLS_LIMIT
from wukong.cli.top.poller import Poller
from wukong.cli.top.samples import NodeMetrics, parse_metrics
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
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
async def apis(clock: FakeClock) -> AsyncIterator[list[FakeMetricsApi]]:
    """Three nodes. The event loop uses `clock`, so that a pause of this process can't make them time out."""
    running = [FakeMetricsApi(number) for number in (1001, 1002, 1003)]
    for api in running:
        await api.start()
    nodes = [node_status(api.number, api_url=f"{api.url}/") for api in running]
    for api in running:
        api.status = msgspec.structs.replace(healthy_cluster(), nodes=nodes)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "time", clock.monotonic)
        yield running
    for api in running:
        await api.stop()


async def test_other_nodes_are_discovered(apis: list[FakeMetricsApi]) -> None:
    async with Poller([apis[0].url], "") as poller:
        await poller.poll()
        rows, _ = await poller.poll()
    assert [(row.node, row.state, row.version) for row in rows] == [(n, "ok", "1") for n in (1001, 1002, 1003)]


@pytest.mark.slow
async def test_events_of_a_node_that_stops_and_returns(apis: list[FakeMetricsApi]) -> None:
    async with Poller([api.url for api in apis], "") as poller:
        await poller.poll()
        apis[2].is_up = False
        rows, events = await poller.poll()
        assert rows[2].state == "down"
        assert events == ["node 1003: down: 503 stopping"]
        apis[2].is_up = True
        assert (await poller.poll())[1] == ["node 1003: ok, was down"]


@pytest.mark.slow
@pytest.mark.parametrize("earlier_polls", [1, DIRECT_CALLS_LIMIT], ids=["plain socket", "aiohttp"])
async def test_a_silent_node_is_down_after_two_seconds(
    apis: list[FakeMetricsApi], clock: FakeClock, monkeypatch: pytest.MonkeyPatch, earlier_polls: int
) -> None:
    answered = asyncio.Semaphore(0)

    def parse_and_count(text: str, now_s: float) -> NodeMetrics:
        answered.release()
        return parse_metrics(text, now_s)

    async with Poller([api.url for api in apis], "") as poller:
        for _ in range(earlier_polls):
            await poller.poll()
        monkeypatch.setattr("wukong.cli.top.poller.parse_metrics", parse_and_count)
        apis[2].delay_s = 60
        polling = asyncio.create_task(poller.poll())
        # The other two nodes must have answered before time passes.
        for _ in range(2):
            await answered.acquire()
        clock.advance(1.999)
        await run_pending()
        assert not polling.done()
        clock.advance(0.001)
        await run_pending()
        assert polling.done()
    rows, events = polling.result()
    assert [(row.state, row.send_per_s) for row in rows] == [("ok", 0), ("ok", 0), ("down", None)]
    assert events == ["node 1003: down: no response within 2 s"]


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


async def test_a_removed_node_leaves_the_screen(apis: list[FakeMetricsApi]) -> None:
    async with Poller([apis[0].url], "") as poller:
        await poller.poll()
        apis[2].is_up = False
        for api in apis:
            api.status = msgspec.structs.replace(api.status, nodes=api.status.nodes[:2])
        await poller.poll()
        rows, events = await poller.poll()
    assert ([row.node for row in rows], events) == ([1001, 1002], ["node 1003 left the cluster"])


async def test_a_starting_node_does_not_hide_the_nodes_that_are_down(apis: list[FakeMetricsApi]) -> None:
    async with Poller([apis[0].url], "") as poller:
        await poller.poll()
        apis[1].is_up = apis[2].is_up = False
        apis[0].status = ClusterStatus("", 1001, [node_status(1001, state="unknown")], [], awaits="other nodes")
        await poller.poll()
        rows, _ = await poller.poll()
    assert [row.state for row in rows] == ["ok", "down", "down"]
