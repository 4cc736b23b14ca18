"""Access rules for moderators: their routes, their name on bans and mutes, and the messages that they may erase."""

import json
import re
from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web

from tests.api.accounts import KEY, MODERATOR, TOKEN, logins, signed
from tests.api.calls import Api
from tests.api.fake_cluster import FakeAdmin
from tests.console.test_server import OURS, ConsoleVisit
from wukong.api.access import audit_log
from wukong.api.access.auth import OperatorTokens
from wukong.api.options import ApiOptions
from wukong.api.users.reports import ReportBody
from wukong.console import server as server_module
from wukong.console.moderators import MODERATION_ONLY

MIA = {"username": MODERATOR.username, "password": MODERATOR.password}
MESSAGE = {"channel_id": "a@b", "channel_type": 1}
OPEN_PATHS = {
    *("/", "/web", "/web/", "/web/static/x", "/web/session", "/web/login", "/web/logout"),
    *("/message/reported", "/message/reports", "/message/report/context", "/message/report/close", "/message/erase"),
    *("/user/restricted", "/user/ban", "/user/unban", "/user/mute", "/user/unmute"),
    "/file/reported",
}


@pytest.fixture
async def visit() -> AsyncIterator[ConsoleVisit]:
    async with ConsoleVisit() as visit:
        assert await visit.login(**MIA) == 200
        yield visit


def requests_of(app: web.Application) -> list[tuple[str, str]]:
    """Method and path of a request for each route."""
    routes = app.router.routes()
    return [(each.method, re.sub(r"\{\w+\}", "x", each.resource.canonical)) for each in routes if each.resource]


async def test_every_route_of_the_manager_port_but_those_of_moderation_is_refused(visit: ConsoleVisit) -> None:
    reached, entries_count = set(), len(visit.stack.log.entries)
    for method, path in sorted(requests_of(visit.app), key=lambda request: request[1] == "/web/logout"):
        if method != "HEAD":
            await visit.status(method, path, {} if method == "POST" else None, **OURS)
            if MODERATION_ONLY.encode() not in visit.body:
                reached.add(path)
        elif path not in OPEN_PATHS:
            assert await visit.status(method, path) == 403, path
    assert reached == OPEN_PATHS, "if moderators really need the route, add its path to OPEN_PATHS"
    assert (visit.admin.requests, len(visit.stack.log.entries)) == ([], entries_count)


async def test_a_moderator_has_no_token_and_the_api_port_treats_them_as_a_stranger(visit: ConsoleVisit) -> None:
    cookie, bearer = f"{visit.cookie.key}={visit.cookie.value}", f"Bearer {signed(username=MODERATOR.username)}"
    options = ApiOptions(operators=OperatorTokens(TOKEN))
    async with Api(options=options, cluster=FakeAdmin(), logins=logins(), remote_address="192.0.2.9") as api:
        headers = {"Cookie": cookie, "Authorization": bearer, "token": MODERATOR.password, **OURS}
        for method, path in requests_of(api.app):
            is_public = re.fullmatch(r"/|/healthz|/readyz|/docs(?!/openapi).*", path)
            assert is_public or (await api.call(method, path, headers=headers)).status == 401, path
    visit.client.session.cookie_jar.clear()
    assert await visit.status("POST", "/manager/login", MIA) == 400
    assert await visit.status("GET", "/cluster/messages", Authorization=bearer) == 401


async def test_a_moderator_acts_under_their_own_name_and_erases_only_reported_messages(visit: ConsoleVisit) -> None:
    async def change(path: str, **body: Any) -> int:
        return await visit.status("POST", path, body, **OURS)

    use_cases = visit.stack.use_cases
    for _ in range(3):
        await use_cases.messages.send(channel_id="b", channel_type=1, from_uid="a", payload=b"hello", flags=0)
    for seq in (1, 2):
        await use_cases.reports.report(ReportBody(channel_id="a@b", channel_type=1, message_seq=seq, uid="b"))
    assert await change("/message/report/close", **MESSAGE, message_seq=2) == 200
    assert [await change("/message/erase", **MESSAGE, message_seq=seq) for seq in (1, 2, 3, -1)] == [200, 403, 403, 403]
    for path in ("/user/ban", "/user/mute"):
        assert [await change(path, uid="a", by=by) for by in ("boss", "", "mia")] == [403, 403, 200]
    assert await visit.status("GET", "/user/restricted") == 200
    assert [each["by"] for each in json.loads(visit.body)] == ["mia", "mia"]
    for path in ("/user/unban", "/user/unmute"):
        assert [await change(path, uid="a", by=by) for by in ("boss", "")] == [403, 200]
    assert {each.who for each in visit.audit_log.newest(100)} == {"mia"}
    assert await visit.status("POST", "/user/ban", {"uid": "a", "by": "mia"}) == 403, "not from the console's page"


async def test_an_account_that_becomes_a_moderator_loses_its_live_data(
    visit: ConsoleVisit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_module, "INTERVAL_S", 0.01)
    visit.logins.set_accounts([MODERATOR._replace(is_moderator=False)], [KEY])
    async with visit.client.get("/web/events") as stream:
        assert stream.status == 200
        visit.logins.set_accounts([MODERATOR], [KEY])
        await stream.content.read()  # comes to its end


async def test_the_limits_hold_for_a_request_whose_body_arrives_after_the_account_was_removed(
    visit: ConsoleVisit, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def remove_account_and_read(request: web.Request) -> bytes:
        visit.logins.set_accounts([], [KEY])
        return await request.read()

    await visit.stack.use_cases.messages.send(channel_id="b", channel_type=1, from_uid="a", payload=b"hello", flags=0)
    monkeypatch.setattr(audit_log, "read_raw_body", remove_account_and_read)
    assert await visit.status("POST", "/message/erase", {**MESSAGE, "message_seq": 1}, **OURS) == 403
    assert await visit.status("GET", "/message/reports") == 401


@pytest.mark.parametrize(
    ("path", "where"), [("/user/ban", {}), ("/user/mute", {}), ("/user/mute", {"channel_id": "g"})]
)
async def test_a_moderator_does_not_shorten_a_restriction(visit: ConsoleVisit, path: str, where: dict) -> None:
    body = {"uid": "a", "by": "mia", **where}
    statuses = [await visit.status("POST", path, body | {"seconds": each}, **OURS) for each in (60, 30, 0, 90)]
    assert statuses == [200, 409, 200, 409]
    assert b"lift it first" in visit.body
    await visit.status("GET", "/user/restricted")
    assert [each["until"] for each in json.loads(visit.body)] == [0]
