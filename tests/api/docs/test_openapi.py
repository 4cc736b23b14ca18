"""The OpenAPI document and the page that shows it."""

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Any
from urllib.parse import urlencode

import pytest
from aiohttp.test_utils import make_mocked_request
from jsonschema import Draft202012Validator
from openapi_spec_validator import validate
from playwright.async_api import Browser, expect
from referencing import Registry

from tests.api.calls import Api, all_operations
from tests.api.fake_cluster import FakeAdmin
from tests.api.files.site import running_site
from tests.support.browser import PHONE, visiting
from tests.support.http import ApiResponse
from tests.support.routes import DECLARED_OPERATIONS
from wukong.api.access.auth import OperatorTokens
from wukong.api.docs.openapi import build_document, invalid_example
from wukong.api.docs.route_groups import LEGACY, OTHER, WEBHOOK_REQUESTS, group_of
from wukong.api.http.fields import CHANNEL_TYPE
from wukong.api.http.route import Operation
from wukong.api.options import ApiOptions

PAYLOAD = "eyJ0eXBlIjoxfQ=="
Document = dict[str, Any]
ALL_OPERATIONS = all_operations()


@pytest.mark.slow
def test_the_document_of_every_route_is_valid_and_names_each_once(monkeypatch: pytest.MonkeyPatch) -> None:
    found = build_document(ALL_OPERATIONS)
    crawl, crawled = Registry.crawl, dict[int, tuple[Any, Any]]()

    def crawl_once(self: Any) -> Any:
        """Cache the result, because the validator crawls all schemas again for every reference."""
        if id(self) not in crawled:
            crawled[id(self)] = self, crawl(self)
        return crawled[id(self)][1]

    monkeypatch.setattr(Registry, "crawl", crawl_once)
    validate(found)
    assert found["openapi"].startswith("3.1")
    assert len({(each.method, each.path) for each in ALL_OPERATIONS}) == len(ALL_OPERATIONS)


@pytest.mark.slow
def test_every_field_and_parameter_has_a_description() -> None:
    # Backups and login links are missing in ALL_OPERATIONS. The routes of pages are in no reference.
    declared = [each for each in DECLARED_OPERATIONS if not re.match(r"/web|/chatdemo|.*\{", each.path)]
    spec = build_document([*declared, *ALL_OPERATIONS])
    fields = {
        f"{name}.{field}": described
        for name, schema in spec["components"]["schemas"].items()
        for field, described in schema.get("properties", {}).items()
    } | {
        f"{path}?{parameter['name']}": parameter
        for path, methods in spec["paths"].items()
        for operation in methods.values()
        for parameter in operation.get("parameters", [])
    }
    assert "BeginBody.base" in fields
    assert [name for name, described in fields.items() if not described.get("description")] == []


def test_routes_are_grouped_by_task_with_those_of_a_chat_first_and_old_ones_last() -> None:
    spec = build_document(ALL_OPERATIONS)
    first = ["/user/token", "/channel", "/message/send", "/conversation/sync", "/channel/messagesync"]
    assert list(spec["paths"])[:5] == first
    tags = [operation["tags"][0] for methods in spec["paths"].values() for operation in methods.values()]
    listed = [tag["name"] for tag in spec["tags"] if tag["name"] != WEBHOOK_REQUESTS.name]
    assert [name for name, _ in groupby(tags)] == listed
    assert (tags.count(tags[0]), tags[-1]) == (5, LEGACY.name)
    assert tags.count(LEGACY.name) > 15
    assert all(tag["description"] for tag in spec["tags"])
    assert OTHER.name not in tags, "add the new route's prefix to a group in wukong/api/docs/route_groups.py"
    for path, name in (("/user/new", "Users and devices"), ("/user/ban_all", "Moderation"), ("/new", OTHER.name)):
        assert group_of(Operation("POST", path)).name == name


@pytest.mark.slow
async def test_every_route_served_is_in_the_document() -> None:
    async with Api(cluster=FakeAdmin()) as api:
        served = set(api.routes())
        paths = (await api.get("/docs/openapi.json"))["paths"].items()
    declared = {(each.method, each.path) for each in ALL_OPERATIONS}
    assert {(method.upper(), path) for path, methods in paths for method in methods} == declared
    assert served == {each for each in declared if each[0] != "HEAD"}


@pytest.mark.slow
async def test_schemas_have_the_types_ranges_and_required_fields_of_the_code(api: Api) -> None:
    schemas = (await api.get("/docs/openapi.json"))["components"]["schemas"]
    body = schemas["SendBody"]["properties"]
    uint8 = {"type": "integer", "format": "int32", "minimum": 0, "maximum": 255}
    assert body["channel_type"] == {**uint8, "description": CHANNEL_TYPE}
    assert "channel_type" in schemas["SendBody"]["required"]
    assert body["payload"]["contentEncoding"] == "base64"
    assert body["header"]["$ref"] == "#/components/schemas/HeaderBody"
    types = schemas["ConversationSyncBody"]["properties"]["exclude_channel_types"]
    assert (types["type"], types["items"]["maximum"]) == ("array", 255)
    assert "topic" in schemas["MessageShape"]["properties"]
    assert "topic" not in schemas["MessageShape"]["required"]
    assert "payload" in schemas["MessageShape"]["required"]


def integers(schema: Any, place: str = "") -> Iterator[tuple[str, Document]]:
    """All integer schemas in a document, with their paths."""
    if isinstance(schema, dict) and schema.get("type") == "integer":
        yield place, schema
    for name, each in schema.items() if isinstance(schema, dict) else enumerate(schema):
        if isinstance(each, dict | list) and name != "example":
            yield from integers(each, f"{place}/{name}")


@pytest.mark.slow
def test_a_generated_client_has_integer_types_that_are_wide_enough() -> None:
    found = dict(integers(build_document(ALL_OPERATIONS)))
    small = [place for place, each in found.items() if each.get("format") != "int64" and not each["maximum"] < 1 << 31]
    assert small == []
    schemas = "/components/schemas"
    for place in ("MessageShape/properties/message_id", "FindBody/properties/message_ids/items"):
        assert found[f"{schemas}/{place}"]["format"] == "int64"


# -- real answers --


def without_additional_properties(value: Any) -> Any:
    """The schema without additional properties, so that undocumented fields are found."""
    if isinstance(value, list):
        return [without_additional_properties(item) for item in value]
    if not isinstance(value, dict):
        return value
    found = {name: without_additional_properties(item) for name, item in value.items()}
    if found.get("type") == "object" and "properties" in found:
        found.setdefault("additionalProperties", False)
    return found


def validation_errors(spec: Document, schema: Document, value: Any) -> list[str]:
    strict = without_additional_properties({**schema, "components": spec["components"]})
    return [error.message for error in Draft202012Validator(strict).iter_errors(value)]


def schema_errors(spec: Document, method: str, path: str, answer: ApiResponse) -> list[str]:
    """Differences between a response and the document."""
    responses = spec["paths"][path][method.lower()]["responses"]
    response = responses.get(str(answer.status))
    if response is None:
        return [f"HTTP {answer.status} is not in the document"]
    if "$ref" in response:
        response = spec["components"]["responses"][response["$ref"].rpartition("/")[2]]
    content = response.get("content", {})
    media_type = answer.content_type.partition(";")[0]
    if not content:
        return [] if not answer.body else [f"a body of {media_type} is not in the document"]
    if media_type not in content:
        return [f"{media_type} is not in the document"]
    if media_type != "application/json":
        return []
    return validation_errors(spec, content[media_type]["schema"], answer.body)


# -- examples --


@pytest.mark.slow
def test_examples_of_webhooks_match_their_schemas() -> None:
    spec = build_document(ALL_OPERATIONS)
    assert list(spec["webhooks"])[:3] == ["msg.notify", "msg.offline", "user.onlinestatus"]
    for name, methods in spec["webhooks"].items():
        content = methods["post"]["requestBody"]["content"]["application/json"]
        assert validation_errors(spec, content["schema"], content["example"]) == [], name


def operations_with_examples(spec: Document) -> Iterator[tuple[str, str, Document]]:
    """Method, path and description of each operation that has an example body or query."""
    for path, methods in spec["paths"].items():
        for method, operation in methods.items():
            bodies = operation.get("requestBody", {}).get("content", {}).values()
            if any("example" in each for each in (*operation.get("parameters", []), *bodies)):
                yield method, path, operation


@pytest.mark.slow
async def test_each_example_works_on_an_empty_server_and_gets_the_documented_response(tmp_path) -> None:
    wrong = []
    async with running_site(tmp_path) as site, Api(site.stack, cluster=FakeAdmin()) as api:
        spec = await api.get("/docs/openapi.json")
        for method, path, operation in operations_with_examples(spec):
            query = {each["name"]: each["example"] for each in operation.get("parameters", []) if "example" in each}
            content = operation.get("requestBody", {}).get("content", {})
            body = await api.with_stored_message(content.get("application/json", {}).get("example"))
            answer = await api.call(method.upper(), f"{path}?{urlencode(query)}", body)
            status = answer.body.get("status", 200) if isinstance(answer.body, dict) else 200
            found = schema_errors(spec, method, path, answer)
            if found or (answer.status, status) != (200, 200):
                wrong.append((path, answer, found))
    assert wrong == []


@pytest.mark.slow
async def test_each_documented_refusal_is_the_servers_response() -> None:
    shown, wrong = 0, []
    async with Api(cluster=FakeAdmin()) as api:
        spec = await api.get("/docs/openapi.json")
        for each in ALL_OPERATIONS:
            if each.method == "HEAD":
                continue
            responses = spec["paths"][each.path][each.method.lower()]["responses"]
            refusal = responses.get("400", {}).get("content", {}).get("application/json", {}).get("example")
            if refusal is None:
                continue
            shown += 1
            if each.method == "GET":
                without_the_first = dict(list(each.example.items())[1:])
                answer = await api.call("GET", f"{each.path}?{urlencode(without_the_first)}")
            else:
                answer = await api.call("POST", each.path, invalid_example(each.example))
            if (answer.status, answer.body) != (400, refusal):
                wrong.append((each.path, refusal, answer))
    assert wrong == []
    bodies = [each for each in ALL_OPERATIONS if each.method == "POST" and each.example]
    assert shown > len(bodies)


@pytest.mark.slow
async def test_common_documented_refusals_are_the_servers_responses() -> None:
    async with Api(options=ApiOptions(operators=OperatorTokens("s3cret"))) as api:
        spec = (await api.get("/docs/openapi.json"))["components"]["responses"]
        assert (await api.call("GET", "/route")).body == example_of(spec["NoToken"])
        headers = {"token": "s3cret", "Content-Length": str(17 << 20)}
        answer = await api.call("POST", "/message/sendbatch", raw=bytes(17 << 20), headers=headers)
        assert answer.body == example_of(spec["TooLarge"])
    async with Api(options=ApiOptions(requests_limit=0)) as api:
        assert (await api.call("GET", "/route")).body == example_of(spec["Busy"])


def example_of(response: Document) -> Document:
    return response["content"]["application/json"]["example"]


def calls() -> Iterator[tuple[str, str, Any]]:
    """Requests for routes without an example, ordered so that each finds data, and further requests for some other
    routes."""
    group = {"channel_id": "g", "channel_type": 2}
    person = {"channel_id": "b", "channel_type": 1}
    yield "POST", "/channel", {**group, "subscribers": ["a", "b", "c"]}
    yield "POST", "/channel", {**group, "channel_id": ""}
    for number in ("n1", "n2"):
        send = {**group, "from_uid": "a", "payload": PAYLOAD, "client_msg_no": number}
        yield "POST", "/message/send", send
    yield "POST", "/message/send", {**person, "from_uid": "a", "payload": PAYLOAD, "client_msg_no": "p1"}
    command = {"header": {"sync_once": 1}, "from_uid": "a", "payload": PAYLOAD}
    yield "POST", "/message/send", {**command, **group}
    yield "POST", "/message/send", {**command, "subscribers": ["b"]}
    yield "POST", "/message/sendbatch", {"from_uid": "a", "subscribers": ["b", "x@y"], "payload": PAYLOAD}
    yield "POST", "/message/sync", {"uid": "b"}
    yield "POST", "/message/syncack", {"uid": "b", "last_message_seq": 1}
    yield "POST", "/message", {**group, "client_msg_no": "none"}
    yield "GET", "/message/byclientmsgno?channel_id=g&channel_type=2&client_msg_no=none", None
    yield "GET", "/channel/last_message?channel_id=none&channel_type=2", None
    stream = {**group, "client_msg_no": "s1"}
    yield "POST", "/message/send", {**stream, "from_uid": "a", "payload": PAYLOAD, "is_stream": 1}
    for name, payload in (("delta", {"kind": "text", "delta": "hi"}), ("close", {"end_reason": 1}), ("finish", None)):
        event = {"event_id": name, "event_type": f"stream.{name}", "payload": payload}
        yield "POST", "/message/event", {**stream, **event}
        yield "POST", "/channel/messagesync", {**group, "login_uid": "a", "limit": 10}
    yield "POST", "/message/eventsync", stream
    yield "POST", "/conversation/sync", {"uid": "b", "msg_count": 5}
    yield "POST", "/conversation/syncByChannels", {"uid": "b", "channels": [group, person]}
    yield "POST", "/conversation/syncMessages", {"uid": "a", "channels": [group, {**group, "channel_id": "none"}]}
    yield "GET", "/user/systemuids", None
    yield "POST", "/user/systemuids_add", {"uids": ["s"]}
    yield "GET", "/user/systemuids", None
    yield "POST", "/channel/info", {"channel_id": "bad", "channel_type": 1, "ban": 1}
    yield "POST", "/user/token", {"uid": "bad", "token": "t"}
    yield "POST", "/user/onlinestatus", ["a"]
    yield "POST", "/user/update_plugin_no", {"uid": "a"}
    yield "POST", "/conn/remove", {"uid": "a"}
    paths = ["/health", "/migrate/result", "/route", "/connz", "/varz", "/varz?show=conn", "/varz/setting", "/metrics"]
    paths += ["/healthz", "/readyz"]
    paths += [f"/message/explain?channel_id=g&message_seq={rest}" for rest in ("1", "1&uid=nobody", "1000")]
    for path in (*paths, "/docs", "/docs/page.js", "/docs/page.css", "/docs/health", "/docs/openapi.json"):
        yield "GET", path, None
    yield "POST", "/retention/set", {**group, "count": 1}
    yield "POST", "/retention/default/set", {"channel_type": 2, "days": 1}
    yield "GET", "/retention", None
    yield "GET", "/purge/status", None
    yield "GET", "/retention?channel_id=g&channel_type=2", None
    yield "GET", "/retention?channel_id=none&channel_type=9", None
    yield "GET", "/webhook/refused", None
    yield "GET", "/backlog", None
    yield "GET", "/bot", None
    yield "POST", "/message/report", {**group, "message_seq": 1, "uid": "b"}
    yield "GET", "/message/reports", None
    yield "GET", "/message/report/context?channel_id=g&message_seq=1", None
    yield "GET", "/plugins", None
    yield "GET", "/plugin/bind", None
    yield "GET", "/plugins/x/y", None
    for name in ("usersearch", "search"):
        yield "POST", f"/plugins/wk.plugin.search/{name}", {"uid": "a", "payload": {"content": "lunch"}}
    for path in ("/plugin/bind", "/plugin/unbind", "/plugin/uninstall", "/pluginconfig/x"):
        yield "POST", path, {}


# Responses of these routes are not validated here; the tests of their modules call them.
TESTED_ELSEWHERE = re.compile(r"/(cluster|tags?|manager|import|file)\b")


@pytest.mark.slow
async def test_responses_match_the_document(api: Api) -> None:
    await api.stack.connect("a", 1)
    spec = await api.get("/docs/openapi.json")
    found: list[object] = []
    requested = {(method.upper(), path) for method, path, _ in operations_with_examples(spec)}
    for method, path, body in calls():
        answer = await api.call(method, path, body, headers={"Content-Type": "application/json"})
        assert answer.status < 500, (path, answer)
        template = await template_of(api.app, method, path)
        requested.add((method, template))
        found += [(method, path, body, text) for text in schema_errors(spec, method, template, answer)]
    assert found == []
    known = {(each.method, each.path) for each in ALL_OPERATIONS if not TESTED_ELSEWHERE.match(each.path)}
    ours = {each for each in known if "{path}" not in each[1]} | {("GET", "/plugins/{plugin}/{path}")}
    assert ours - requested == {("GET", "/"), ("GET", "/docs/"), ("GET", "/docs/rapidoc-min.js")}, (
        "give the route an `example`, or add a request for it to calls() above"
    )


async def template_of(app: Any, method: str, path: str) -> str:
    """The path of a request's route as in the document."""
    info = await app.router.resolve(make_mocked_request(method, path))
    return info.route.resource.canonical


# -- the page --


async def test_the_page_loads_nothing_from_elsewhere(api: Api) -> None:
    page = await api.call("GET", "/docs")
    assert page.content_type == "text/html; charset=utf-8"
    assert re.findall(r"(?:src|href|url)=\"(?!data:|#)([^\"]*)\"", page.body) == ["docs/page.css", "docs/page.js"]
    assert "//" not in re.sub(r'"data:[^"]*"', "", page.body)
    policy = page.headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert not re.search(r"https?:|\*|unsafe-", policy)


async def test_the_page_asks_for_the_token_shows_every_route_and_tries_them_out(browser: Browser) -> None:
    async with (
        Api(options=ApiOptions(operators=OperatorTokens("s3cret"))) as api,
        visiting(browser, forgiven=["401"]) as visit,
    ):
        # Pretend to be another machine: on the server's own machine the page needs no token.
        await visit.page.set_extra_http_headers({"X-Forwarded-For": "10.0.0.1"})
        await visit.page.goto(api.url("/docs"))
        for token in ("wrong", "s3cret"):
            await visit.page.get_by_label("managerToken").fill(token)
            await visit.page.get_by_label("managerToken").press("Enter")
            await expect(visit.page.get_by_role("alert")).to_be_visible(visible=token == "wrong")
        await expect(visit.page.get_by_role("heading", name="Wukong HTTP API")).to_be_visible()
        spec = await api.get("/docs/openapi.json")
        routes = visit.page.locator("section > details")
        assert await routes.count() == sum(map(len, spec["paths"].values())) + len(spec["webhooks"])
        await expect(visit.page.locator("[id='post/message/revoke']")).to_contain_text("Safe to retry")
        await expect(visit.page.locator("[id='post/message/send']")).not_to_contain_text("Safe to retry")
        # Requests are relative to the page, which a proxy may serve below a path.
        await visit.page.get_by_label("Find an endpoint").fill("/health serving")
        await visit.page.get_by_text("/health", exact=True).click()
        await visit.page.get_by_role("button", name="Send").click()
        await expect(visit.page.get_by_role("status")).to_contain_text("200")
        assert visit.page.url.endswith("#get/health")
        await visit.page.get_by_label("Find an endpoint").fill("nothing like it")
        await expect(visit.page.get_by_text("No endpoint matches")).to_be_visible()
        # A link opens its route, even if the search hides it.
        await visit.page.set_viewport_size({"width": PHONE[0], "height": PHONE[1]})
        await visit.page.evaluate("location.hash = 'post/message/send'")
        await expect(visit.page.locator("[id='post/message/send'] h3").first).to_be_in_viewport()
        assert not await visit.is_wider_than_the_screen()
        assert await visit.faults_of_accessibility() == []
        assert visit.complaints == []


@pytest.mark.parametrize("path", ["/", "/docs/"])
async def test_other_addresses_lead_to_the_page(api: Api, path: str) -> None:
    assert (await api.call("GET", path)).body == (await api.call("GET", "/docs")).body


async def test_in_release_mode_the_documentation_is_closed() -> None:
    async with Api(options=ApiOptions(docs_on=False)) as api:
        for path in ("/docs", "/docs/", "/docs/openapi.json", "/docs/page.js", "/docs/page.css"):
            answer = await api.call("GET", path)
            assert (answer.status, answer.body["mode"]) == (403, "release")
            assert answer.body.keys() == {"error", "message", "mode", "suggestion"}
        assert await api.get("/docs/health") == {"status": "disabled", "mode": "release"}
        assert (await api.call("GET", "/")).status == 404


async def test_enabled_documentation_is_reported_as_healthy(api: Api) -> None:
    assert (await api.get("/docs/health"))["status"] == "healthy"
