"""Access control and routes of the manager port."""

import re
from collections.abc import AsyncIterator
from itertools import product

import pytest

from tests.api.accounts import TOKEN, ManagerApi, signed
from tests.api.calls import FORBIDDEN, OK, OWN_TOKEN, Api
from tests.api.fake_cluster import FakeAdmin
from tests.support.http import ApiResponse
from tests.support.stack import Stack
from wukong.api.monitoring.metrics_history import SERIES, MetricsHistory, MetricsReading
from wukong.console.manager import FOREIGN_PAGE, OPERATORS_CHANGE_CLUSTER
from wukong.util.metrics import Histogram

WITH_TOKEN = {"token": TOKEN}
JSON = {"Content-Type": "application/json"}
KICK = {"uid": "u", "conn_id": 1}


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with ManagerApi(cluster=FakeAdmin()) as api:
        yield api


def login_headers(username: str, **more: str) -> dict[str, str]:
    """Headers of an account's login, as the console sends them."""
    return {"Authorization": f"Bearer {signed(username=username)}", **JSON, **more}


def is_login_required(answer: ApiResponse) -> bool:
    return answer.status == 401 and answer.body.keys() == {"error"}


@pytest.mark.parametrize("token", [TOKEN, ""])
@pytest.mark.parametrize("headers", [{}, {"token": ""}, {"token": "wrong"}, {"Authorization": "Bearer a.b.c"}])
async def test_all_but_the_public_routes_need_a_token_or_a_login(token: str, headers: dict[str, str]) -> None:
    async with ManagerApi(token=token, cluster=FakeAdmin()) as api:
        unknown = product(("GET", "POST", "OPTIONS", "PUT"), ("/connz", "/nope", "/", "/metricsx", "/webx", "/manager"))
        for method, path in (*api.routes(), *unknown):
            answer = await api.call(method, path, headers={**headers, "Origin": "http://page.example"})
            is_public = re.match(r"/(manager/login|health|healthz|readyz)\b", path) is not None
            assert (is_login_required(answer), answer.allows_other_origins) == (not is_public, False), path
        for client, status in (("10.0.0.5", 200), ("203.0.113.9", 401)):
            assert (await api.call("GET", "/metrics", headers={"X-Forwarded-For": client})).status == status


async def test_login_metrics_and_health_are_public_and_web_is_reserved_for_the_console(api: Api) -> None:
    assert await api.get("/health") == await api.get("/healthz") == {"status": "ok"}
    assert await api.get("/readyz") == {"ready": True}
    assert (await api.call("GET", "/metrics")).status == 200
    for name in ("app", "cluster", "system"):
        assert await api.get(f"/metrics/{name}") == []
    found = await api.post("/manager/login", {"username": "boss", "password": "b-password"})
    header = {"Authorization": f"Bearer {found['token']}"}
    assert (await api.call("GET", "/connz", headers=header)).status == 200
    for path in ("/web", "/web/index.html", "/metrics/other"):
        assert (await api.call("GET", path)).status == 404


@pytest.mark.parametrize(
    "headers", [WITH_TOKEN, login_headers("boss"), login_headers("guest")], ids=["token", "boss", "guest"]
)
async def test_every_login_can_read_what_operators_can_read(api: Api, headers: dict[str, str]) -> None:
    for path in ("/connz", "/varz", "/varz/setting", "/tags", "/cluster/channels", "/cluster/users", "/plugins"):
        answer = await api.call("GET", path, headers={**headers, "Origin": "http://page.example"})
        assert (answer.status, answer.allows_other_origins) == (200, False), path
    for path in ("/route", "/user/systemuids", "/docs", "/channel/whitelist"):
        answer = await api.call("GET", path, headers={**headers, "Origin": "http://page.example"})
        assert (answer.status, answer.allows_other_origins) == (404, False), path
    for path in ("/message/send", "/channel", "/user/token"):
        assert (await api.call("POST", path, {}, headers=login_headers("boss"))).status == 404, path


async def test_a_read_only_login_cannot_change_anything(api: Api) -> None:
    await api.stack.connect("u", 1)
    for path in ("/conn/kick", "/conn/remove", "/tag/remove"):
        answer = await api.call("POST", path, KICK, headers=login_headers("guest"))
        assert (answer.status, answer.v2_body) == (400, FORBIDDEN)
    assert api.stack.connections.calls == []
    for headers in (WITH_TOKEN, login_headers("boss"), login_headers("clerk")):
        assert (await api.call("POST", "/conn/kick", KICK, headers=headers)).body == OK
    assert len(api.stack.connections.calls) == 3
    # This POST only reads.
    status = await api.call("POST", "/cluster/channel/status", {"channels": []}, headers=login_headers("guest"))
    assert status.body == []


@pytest.mark.parametrize(
    "more",
    [
        {"Content-Type": "text/plain"},
        {"Content-Type": "application/x-www-form-urlencoded"},
        {"Origin": "http://page.example"},
        {"Origin": "null"},
        {"Origin": "http://["},
    ],
)
async def test_a_page_of_another_origin_changes_nothing_with_a_login(api: Api, more: dict[str, str]) -> None:
    await api.stack.connect("u", 1)
    answer = await api.call("POST", "/conn/kick", KICK, headers={**login_headers("boss"), **more})
    ending = "proxy_set_header Host $http_host;" if "Origin" in more else FOREIGN_PAGE
    assert (answer.status, answer.body["msg"].endswith(ending)) == (403, True)
    assert api.stack.connections.calls == []
    own = {"Host": "console.example:5300", "Origin": "http://console.example:5300"}
    assert (await api.call("POST", "/conn/kick", KICK, headers={**login_headers("boss"), **own})).body == OK


@pytest.mark.parametrize(
    ("path", "resource_owner"), [("/cluster/slots/0/election", "clerk"), ("/cluster/channels/g/2/stop", "")]
)
async def test_the_manager_token_permits_everything_and_a_login_what_its_account_permits(
    api: Api, path: str, resource_owner: str
) -> None:
    for headers, permitted in (
        (WITH_TOKEN, True),
        (login_headers("boss"), True),
        (login_headers("clerk"), resource_owner == "clerk"),
    ):
        answer = await api.call("POST", path, {}, headers=headers)
        assert answer.status == 400
        assert (answer.v2_body != FORBIDDEN) == permitted, answer


MEMBERS = ("/cluster/member/remove", {"node": 3})


async def test_accounts_cannot_change_the_cluster_even_from_localhost() -> None:
    admin = FakeAdmin()
    async with ManagerApi(cluster=admin, remote_address="127.0.0.1") as api:
        assert (await api.call("POST", *MEMBERS, headers=login_headers("guest"))).v2_body == FORBIDDEN
        for user in ("boss", "clerk"):
            answer = await api.call("POST", *MEMBERS, headers=login_headers(user))
            assert (answer.status, answer.body["msg"]) == (403, OPERATORS_CHANGE_CLUSTER)
        assert admin.requests == []
        for token in (TOKEN, OWN_TOKEN):
            assert (await api.call("POST", *MEMBERS, headers={"token": token})).body == OK
    assert admin.requests == [("remove", 3)] * 2


async def test_the_metrics_history_needs_a_login(stack: Stack) -> None:
    latencies = dict.fromkeys(("ack", "recv", "fsync"), Histogram)
    history = MetricsHistory(lambda: MetricsReading(0, 0, 2, 0, 0.5, 0), latencies, stack.clock)
    stack.clock.ms += 5_000
    history.sample()
    async with ManagerApi(stack, history=history) as api:
        assert is_login_required(await api.call("GET", "/history"))
        for headers in (WITH_TOKEN, login_headers("guest")):
            answer = await api.call("GET", "/history", headers=headers)
            assert answer.status == 200
            assert (answer.body["interval_s"], answer.body["now_ms"]) == (5, stack.clock.ms)
            assert set(answer.body["series"]) == set(SERIES)
            assert answer.body["series"]["sessions"] == [2]
            assert answer.body["series"]["ack_p99_ms"] == [None]
