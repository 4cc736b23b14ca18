"""Which routes the backendToken opens."""

import re
from collections.abc import AsyncIterator

import pytest

from tests.api.calls import GROUP, OWN_TOKEN, Api
from tests.api.fake_cluster import FakeAdmin
from tests.support.routes import DECLARED_OPERATIONS
from wukong.api.access.auth import CLOSED_TO_BACK_ENDS, OperatorTokens
from wukong.api.docs.openapi import operations
from wukong.api.options import ApiOptions

BACK_END = {"token": "of-a-back-end"}

OPEN_ROUTES_OF_OPERATORS = {
    *("/bot", "/bot/remove", "/channel/search", "/channel/slow_mode", "/file/delete"),
    *(f"/message/{name}" for name in ("days", "erase", "explain", "search")),
    *(f"/message/{name}" for name in ("report", "report/close", "report/context", "reported", "reports")),
    *(f"/user/{name}" for name in ("ban", "unban", "mute", "unmute", "restricted", "logins", "search")),
    *("/user/erase", "/user/forget"),
    *("/webhook/refused/drop", "/webhook/refused/repeat"),
}
"""All other routes for operators are closed."""

CLOSED_ORDINARY_ROUTES = {
    *("/manager/login", "/retention"),
    *("/plugins", "/plugins/{plugin}/{path:.*}", "/pluginconfig/{plugin}", "/plugin/uninstall"),
    *("/plugin/bind", "/plugin/unbind", "/user/update_plugin_no"),
    *(f"/cluster/slots/{{id}}/{name}" for name in ("migrate", "election")),
    *(f"/cluster/channels/{{channel_id}}/{{channel_type}}/{name}" for name in ("migrate", "start", "stop")),
}
"""All other routes that are not for operators are open."""


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    tokens = OperatorTokens()
    tokens.set_tokens(["of-an-operator"], OWN_TOKEN, [], [BACK_END["token"], "'in-quotes'"])
    async with Api(options=ApiOptions(operators=tokens), cluster=FakeAdmin(), backups=object()) as api:
        yield api


def test_the_routes_for_operators_are_closed_and_the_others_open_except_the_listed_ones() -> None:
    for each in DECLARED_OPERATIONS:
        is_open = (
            each.path in OPEN_ROUTES_OF_OPERATORS if each.for_operators else each.path not in CLOSED_ORDINARY_ROUTES
        )
        assert each.for_back_ends == is_open, f"list {each.path} above, and check Backends in docs/security.md"


async def test_the_token_opens_the_routes_for_which_the_reference_names_it(api: Api) -> None:
    reference = (await api.call("GET", "/docs/openapi.json", headers=BACK_END)).body
    for each in operations(api.app):
        security = reference["paths"][each.path][each.method.lower()].get("security", reference["security"])
        assert ({"backendToken": []} in security) == each.for_back_ends, each.path
        answer = await api.call(each.method, re.sub(r"\{.*?\}", "1", each.path), headers=BACK_END)
        assert answer.status != 401, each.path
        assert (answer.status != 403) == each.for_back_ends, each.path


@pytest.mark.parametrize("path", ["/erase", "/erase/", "/erase?x=/channel"])
async def test_a_refusal_names_the_token_to_use(api: Api, path: str) -> None:
    answer = await api.call("POST", path, {**GROUP, "uid": "a"}, headers=BACK_END)
    assert (answer.status, answer.body["msg"]) == (403, CLOSED_TO_BACK_ENDS)


@pytest.mark.parametrize(
    ("sent", "text"),
    [
        ('"of-a-back-end"', "the header `token` is invalid: quotation marks"),
        ("in-quotes", "backendToken in the server's configuration contains quotation marks"),
        ("", "Send the value of backendToken"),
    ],
)
async def test_a_mistake_with_the_token_is_explained(api: Api, sent: str, text: str) -> None:
    answer = await api.call("GET", "/connz", headers={"token": sent})
    assert answer.status == 401
    assert text in answer.text
