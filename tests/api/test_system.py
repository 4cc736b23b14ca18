"""Health, client addresses and process statistics over HTTP."""

import asyncio
from typing import Any

import pytest
from yarl import URL

from tests.api.calls import Api
from tests.support.stack import NODE_ID
from wukong.api.access.auth import OperatorTokens
from wukong.api.options import Addresses, ApiOptions
from wukong.cli.cluster.probe import ask
from wukong.cli.common.api_clients import LocalAdminClient
from wukong.client import AdminClient

ADDRESSES = Addresses("203.0.113.7:5100", "ws://203.0.113.7:5200", "", "10.0.0.7:5100", "http://203.0.113.7:5001", "")
OUTSIDE = {"tcp_addr": "203.0.113.7:5100", "ws_addr": "ws://203.0.113.7:5200", "wss_addr": ""}
INSIDE = {"tcp_addr": "10.0.0.7:5100", "ws_addr": "", "wss_addr": ""}


def serving(**options: Any) -> Api:
    return Api(options=ApiOptions(addresses=ADDRESSES, **options))


async def test_a_node_that_does_not_serve_returns_500_with_the_reason() -> None:
    async with serving(health=lambda by_balancer: "slot leader not found") as api:
        answer = await api.call("GET", "/health")
        assert (answer.status, answer.body) == (500, {"message": "slot leader not found", "status": "error"})


async def test_probes_need_no_token_and_only_readiness_fails_on_a_node_that_does_not_serve() -> None:
    problem, calls = "", list[bool]()

    def health(by_balancer: bool) -> str:
        calls.append(by_balancer)
        return problem

    async with serving(health=health, operators=OperatorTokens("s3cret")) as api:
        assert await api.get("/readyz") == {"ready": True}
        problem = "waiting for node 10.0.0.2"
        answer = await api.call("GET", "/readyz")
        assert (answer.status, answer.body["ready"]) == (503, False)
        assert problem not in answer.body["reason"]
        assert await api.get("/healthz") == {"status": "ok"}
    assert calls == [True, True], "a stopping node waits for readiness probes, but not for liveness probes"


async def test_a_node_with_too_many_requests_is_alive() -> None:
    async with serving(requests_limit=0) as api:
        assert [(await api.call("GET", path)).status for path in ("/healthz", "/readyz")] == [200, 503]


async def test_the_servers_own_tools_do_not_count_as_load_balancers() -> None:
    """A stopping node waits for load balancers to notice, but not for tools."""
    calls: list[bool] = []

    def health(by_balancer: bool) -> str:
        calls.append(by_balancer)
        return ""

    async with serving(health=health) as api, AdminClient(api.url("")) as admin:
        await api.get("/health")
        await admin.health()
        assert (await LocalAdminClient(api.url("").rstrip("/")).exchange("GET", "/health")).status == 200
        port = URL(api.url("")).port
        assert port is not None
        assert await asyncio.to_thread(ask, "127.0.0.1", port) == ""
    assert calls == [True, False, False, False]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "addresses"),
    [("", OUTSIDE), ("?uid=u", OUTSIDE), ("?intranet=0", OUTSIDE), ("?intranet=x", OUTSIDE), ("?intranet=1", INSIDE)],
)
async def test_clients_are_sent_to_the_configured_addresses(query: str, addresses: dict[str, str]) -> None:
    async with serving() as api:
        assert await api.get(f"/route{query}") == addresses
        assert await api.post(f"/route/batch{query}", ["u1", "u2"]) == [{**addresses, "uids": ["u1", "u2"]}]


@pytest.mark.parametrize(("raw", "uids"), [(b"[]", []), (b"null", None)])
async def test_a_batch_without_uids_returns_them_as_sent(raw: bytes, uids: list[str] | None) -> None:
    async with serving() as api:
        assert await api.post("/route/batch", raw=raw) == [{**OUTSIDE, "uids": uids}]


async def test_fixed_responses_of_wukongim(api: Api) -> None:
    assert await api.get("/health") == {"status": "ok"}
    assert await api.get("/migrate/result") == {"status": "running", "step": "", "last_err": None, "try_count": 0}
    assert await api.get("/varz/setting") == {
        "logger": {"trace_on": 0, "loki_on": 0},
        "prometheus_on": 0,
        "stress_on": 0,
    }


async def test_varz_contains_the_configuration() -> None:
    async with serving(manager_on=True, manager_uid="boss") as api:
        found = await api.get("/varz")
        assert (found["server_id"], found["server_name"]) == (str(NODE_ID), "WuKongIM")
        assert (found["manager_on"], found["manager_uid"], found["manager_token_on"]) == (1, "boss", 0)
        assert (found["tcp_addr"], found["api_url"]) == ("203.0.113.7:5100", "http://203.0.113.7:5001")


async def test_varz_describes_the_process(api: Api) -> None:
    for number, uid in enumerate(("a", "b", "a"), start=1):
        await api.stack.connect(uid, number)
    api.stack.clock.ms += 3_723_000
    found = await api.get("/varz")
    assert (found["user_handler_count"], found["user_handler_conn_count"], found["connections"]) == (2, 3, 4)
    assert (found["uptime"], found["in_msgs"], found["out_bytes"]) == ("1h2m3s", 11, 14)
    assert found["mem"] > 10**6 and found["cpu"] >= 0


async def test_varz_has_the_cpu_load_since_the_previous_request(api: Api) -> None:
    api.stack.child_usage.cpu_s = 5_000
    await api.get("/varz")
    api.stack.clock.advance(10_000)
    api.stack.child_usage.cpu_s += 2_500
    assert (await api.get("/varz"))["cpu"] == 25


async def test_varz_can_show_connections(api: Api) -> None:
    await api.stack.connect("u", 1)
    await api.stack.connect("v", 2)
    assert len((await api.get("/varz?show=conn"))["conns"]) == 2
    assert len((await api.get("/varz?show=conn&conn_limit=1"))["conns"]) == 1


@pytest.mark.parametrize(("path", "text"), [("/varz", "node not found"), ("/connz", "节点不存在！")])
async def test_an_unknown_node_is_refused(api: Api, path: str, text: str) -> None:
    assert await api.refused(f"{path}?node_id=7", method="GET") == text
    for same in (str(NODE_ID), "0", "x"):
        await api.get(f"{path}?node_id={same}")
