import asyncio
import inspect
import ssl
import threading
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, get_type_hints

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.support.certificates import write_certificate
from tests.support.fake_server import FOREIGN_BODIES, FakeServer, Request
from wukong.client import (
    Accepted,
    AdminClient,
    ApiRefused,
    ApiUnavailable,
    BatchRefused,
    BatchResult,
    Conversation,
    Forgotten,
    Message,
    Online,
    Page,
    Route,
    admin_edits,
    admin_transport,
)

OK = (200, {"status": 200})
Call = Callable[[AdminClient], Awaitable[Any]]

# A message in a response of WuKongIM.
ROW = {
    "header": {"no_persist": 0, "red_dot": 1, "sync_once": 0},
    "setting": 0,
    "message_id": 2047193857731457024,
    "message_idstr": "2047193857731457024",
    "client_msg_no": "n",
    "message_seq": 12,
    "from_uid": "u1",
    "channel_id": "u2",
    "channel_type": 1,
    "expire": 0,
    "timestamp": 1776844805,
    "payload": "eyJ0eXBlIjoxLCJjb250ZW50IjoiaGkifQ==",
}
MESSAGE = Message(
    channel_id="u2",
    channel_type=1,
    from_uid="u1",
    message_seq=12,
    message_id=2047193857731457024,
    client_msg_no="n",
    timestamp=1776844805,
    payload=b'{"type":1,"content":"hi"}',
    flags=2,
)
GROUP = {"channel_id": "g", "channel_type": 2}
CONVERSATION = {
    "channel_id": "u2",
    "channel_type": 1,
    "unread": 2,
    "timestamp": 1776844805,
    "last_msg_seq": 12,
    "last_client_msg_no": "n",
    "readed_to_msg_seq": 10,
    "version": 1776844805000000000,
}
CHAT = Conversation(**CONVERSATION, recents=[])  # type: ignore[arg-type]
ROUTE = Route("h:5100", "ws://h:5200")


async def call_api(answers: dict[str, tuple[int, Any]], call: Call, *, token: str | None = None) -> tuple[Any, Request]:
    """Call a method against a fake API. Returns its result and the last request."""
    async with FakeServer(answers) as api, AdminClient(api.url + "/", token) as admin:
        result = await call(admin)
    return result, api.requests[-1]


CHANGES: list[tuple[str, Any, Call]] = [
    (
        "/user/token",
        {"uid": "u", "token": "t", "device_flag": 1, "device_level": 1},
        lambda admin: admin.set_token("u", "t", device_flag=1, device_level=1),
    ),
    ("/user/device_quit", {"uid": "u", "device_flag": -1}, lambda admin: admin.device_quit("u")),
    ("/user/revoke_tokens", {"uid": "u"}, lambda admin: admin.revoke_tokens("u")),
    ("/user/systemuids_add", {"uids": ["a"]}, lambda admin: admin.add_system_uids(["a"])),
    ("/user/systemuids_remove", {"uids": ["a"]}, lambda admin: admin.remove_system_uids(["a"])),
    ("/conn/kick", {"uid": "u", "conn_id": 3, "node_id": 0}, lambda admin: admin.kick_connection("u", 3)),
    ("/conn/remove", {"uid": "u", "conn_id": 3, "node_id": 0}, lambda admin: admin.remove_connection("u", 3)),
    (
        "/channel",
        {**GROUP, "keep_flags": 1, "ban": 1, "reset": 1, "subscribers": ["a", "b"]},
        lambda admin: admin.create_channel("g", subscribers=["a", "b"], reset=True, ban=True),
    ),
    (
        "/channel/info",
        {"channel_id": "u", "channel_type": 1, "keep_flags": 1, "send_ban": 1},
        lambda admin: admin.set_channel_info("u", 1, send_ban=True),
    ),
    ("/channel/delete", GROUP, lambda admin: admin.delete_channel("g")),
    (
        "/channel/subscriber_add",
        {**GROUP, "reset": 0, "subscribers": ["a"]},
        lambda admin: admin.add_subscribers("g", 2, ["a"]),
    ),
    ("/channel/subscriber_remove", {**GROUP, "subscribers": ["a"]}, lambda a: a.remove_subscribers("g", 2, ["a"])),
    ("/channel/subscriber_remove_all", GROUP, lambda admin: admin.remove_all_subscribers("g", 2)),
    ("/tmpchannel/subscriber_set", {"channel_id": "t", "uids": ["a"]}, lambda a: a.set_temp_subscribers("t", ["a"])),
    ("/channel/blacklist_add", {**GROUP, "uids": ["a"]}, lambda admin: admin.add_blacklist("g", 2, ["a"])),
    ("/channel/blacklist_set", {**GROUP, "uids": []}, lambda admin: admin.set_blacklist("g", 2, [])),
    ("/channel/blacklist_remove", {**GROUP, "uids": ["a"]}, lambda admin: admin.remove_blacklist("g", 2, ["a"])),
    ("/channel/blacklist_remove_all", {**GROUP, "uids": []}, lambda admin: admin.clear_blacklist("g", 2)),
    ("/channel/whitelist_add", {**GROUP, "uids": ["a"]}, lambda admin: admin.add_whitelist("g", 2, ["a"])),
    ("/channel/whitelist_set", {**GROUP, "uids": []}, lambda admin: admin.set_whitelist("g", 2, [])),
    ("/channel/whitelist_remove", {**GROUP, "uids": ["a"]}, lambda admin: admin.remove_whitelist("g", 2, ["a"])),
    ("/channel/whitelist_remove_all", {**GROUP, "uids": []}, lambda admin: admin.clear_whitelist("g", 2)),
    (
        "/message/send",
        {
            "header": {"no_persist": 1, "red_dot": 0, "sync_once": 1},
            "payload": b64encode(b"x").decode(),
            "from_uid": "s",
            "subscribers": ["a"],
        },
        lambda admin: admin.send_command_to(["a"], b"x", from_uid="s", no_persist=True),
    ),
    ("/bot", {"uid": "u", "url": "http://h", "whole": 0}, lambda admin: admin.set_bot("u", "http://h")),
    ("/bot/remove", {"uid": "u"}, lambda admin: admin.remove_bot("u")),
    ("/message/syncack", {"uid": "u", "last_message_seq": 7}, lambda admin: admin.ack_commands("u", 7)),
    ("/conversations/clearUnread", {"uid": "u", **GROUP}, lambda admin: admin.clear_unread("u", "g", 2)),
    ("/conversations/setUnread", {"uid": "u", **GROUP, "unread": 3}, lambda admin: admin.set_unread("u", "g", 2, 3)),
    ("/conversations/delete", {"uid": "u", **GROUP}, lambda admin: admin.delete_conversation("u", "g", 2)),
]


@pytest.mark.slow
@pytest.mark.parametrize(("path", "body", "call"), CHANGES, ids=[row[0] for row in CHANGES])
async def test_changes_post_the_expected_body(path: str, body: object, call: Call) -> None:
    result, request = await call_api({path: OK}, call)
    assert result == ("" if path == "/user/device_quit" else None)
    assert (request.method, request.path, request.body) == ("POST", path, body)


ADDRESSES = {"tcp_addr": "h:5100", "ws_addr": "ws://h:5200", "wss_addr": ""}
SENT = {"data": {"client_msg_no": "n", "message_id": 5}, "status": 200}
MEMBER = {"id": 6, "uid": "a", "created_at": "2026-04-22T10:00:00.1+08:00"}
LAST = "GET /channel/last_message?channel_id=g&channel_type=2&login_uid="
MAX = "GET /channel/max_message_seq?channel_id=b&channel_type=1&login_uid=a"
LOCKED_MESSAGE = msgspec.structs.replace(MESSAGE, is_locked=True)

# Expected request, response, the call, and its expected result.
QUERIES: list[tuple[str, Any, Call, Any]] = [
    ("GET /health", {"status": "ok"}, lambda admin: admin.health(), None),
    ("GET /route?uid=u&intranet=1", ADDRESSES, lambda admin: admin.route("u", intranet=True), ROUTE),
    ("POST /route/batch?intranet=0", [ADDRESSES], lambda admin: admin.route_batch(["a"]), [ROUTE]),
    ("POST /user/onlinestatus", [{"uid": "a", "device_flag": 1}], lambda a: a.online_status(["a"]), [Online("a", 1)]),
    ("POST /message", {**ROW, "locked": 1}, lambda a: a.message("u", "g", 2, message_id=1), LOCKED_MESSAGE),
    ("GET /user/systemuids", None, lambda admin: admin.system_uids(), []),
    ("GET /channel/whitelist?channel_id=g&channel_type=2", [MEMBER], lambda admin: admin.allowlist("g"), ["a"]),
    ("POST /message/send", SENT, lambda admin: admin.send_message("g", 2, "x"), Accepted(5, "n")),
    (
        "POST /message/sendbatch",
        {"fail_uids": [], "reason": []},
        lambda admin: admin.send_batch(["a", "b"], "x", from_uid="s"),
        BatchResult([], []),
    ),
    (
        "POST /channel/messagesync",
        {"start_message_seq": 0, "end_message_seq": 0, "more": 1, "messages": [ROW]},
        lambda admin: admin.sync_messages("u", "g", 2),
        Page([MESSAGE], True),
    ),
    ("POST /messages", {"messages": [ROW]}, lambda admin: admin.messages("u", "g", 2, message_seqs=[12]), [MESSAGE]),
    ("POST /message", ROW, lambda admin: admin.message("u", "g", 2, message_id=1), MESSAGE),
    ("POST /message", {"status": 404}, lambda admin: admin.message("u", "g", 2, message_id=1), None),
    (MAX, {"message_seq": 12}, lambda admin: admin.max_message_seq("b", 1, login_uid="a"), 12),
    (LAST, {"status": 404}, lambda admin: admin.last_message("g", 2), None),
    (LAST, ROW, lambda admin: admin.last_message("g", 2), MESSAGE),
    ("POST /message/sync", [ROW], lambda admin: admin.sync_commands("u"), [MESSAGE]),
    ("POST /conversation/sync", [{**CONVERSATION, "recents": None}], lambda admin: admin.conversations("u"), [CHAT]),
]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expected_request", "answer", "call", "result"), QUERIES, ids=[f"{row[0]} {row[3]!s:.9}" for row in QUERIES]
)
async def test_queries_return_typed_values(expected_request: str, answer: object, call: Call, result: object) -> None:
    returned, request = await call_api({expected_request.partition(" ")[2].partition("?")[0]: (200, answer)}, call)
    assert returned == result
    query = "?" + "&".join(f"{name}={value}" for name, value in request.query.items()) if request.query else ""
    assert f"{request.method} {request.path}{query}" == expected_request


async def test_an_empty_list_sends_no_request() -> None:
    async with FakeServer({}) as api, AdminClient(api.url) as admin:
        assert await admin.online_status(uid for uid in ()) == []
    assert api.requests == []


async def test_subscribers_fetches_all_pages() -> None:
    pages = iter([{"subscribers": ["a", "b"], "next": "b"}, {"subscribers": ["c"], "next": ""}])
    answers = {"/channel/subscribers": lambda request: (200, next(pages))}
    async with FakeServer(answers) as api, AdminClient(api.url) as admin:
        assert await admin.subscribers("g") == ["a", "b", "c"]
    assert [request.query["cursor"] for request in api.requests] == ["", "b"]


async def test_forget_user_follows_the_cursor_and_keeps_the_pending_nodes_of_the_first_response() -> None:
    pages = iter([{"cursor": "3", "pending_nodes": [2]}, {"cursor": "9"}, {"cursor": ""}])
    answers = {"/user/forget": lambda request: (200, {"kept": ["bans"], "pending_nodes": [], **next(pages)})}
    async with FakeServer(answers) as api, AdminClient(api.url) as admin:
        assert await admin.forget_user("u") == Forgotten(["bans"], [2])
    bodies = [request.body for request in api.requests]
    assert bodies == [{"uid": "u"}, {"uid": "u", "cursor": "3"}, {"uid": "u", "cursor": "9"}]


@pytest.mark.parametrize("fields", [{"reactions": False}, {"reactions": True}])
async def test_erase_user_follows_the_cursor_and_adds_the_counts(fields: dict[str, bool]) -> None:
    pages = iter([{"erased": 2, "cursor": "3"}, {"erased": 1, "cursor": ""}])
    async with FakeServer({"/erase": lambda request: (200, next(pages))}) as api, AdminClient(api.url) as admin:
        assert await admin.erase_user("u", **fields) == 3
    assert [request.body for request in api.requests] == [{"uid": "u", **fields}, {"uid": "u", "cursor": "3", **fields}]


async def test_erase_account_follows_the_cursor_and_repeats_a_failed_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.client.admin_edits.RETRY_DELAYS_S", (0,))
    first, last = {"erased": 2, "cursor": "3", "pending_nodes": []}, {"erased": 1, "cursor": "", "pending_nodes": [7]}
    responses = iter([(200, first), (503, {}), (200, last)])
    async with FakeServer({"/user/erase": lambda request: next(responses)}) as api, AdminClient(api.url) as admin:
        result = await admin.erase_account("u")
    assert (result.erased, result.pending_nodes) == (3, [7])
    assert [request.body for request in api.requests] == [{"uid": "u", "cursor": each} for each in ("", "3", "3")]


async def test_subscribers_of_a_wukongim_server() -> None:
    answers = {"/cluster/channels/a/b@c/2/subscribers": (200, ["x"])}
    found, request = await call_api(answers, lambda admin: admin.subscribers("a/b@c"))
    assert found == ["x"]
    assert request.path == "/cluster/channels/a%2Fb@c/2/subscribers"


def test_uids_may_be_any_iterable() -> None:
    for method, name in ((AdminClient.create_channel, "subscribers"), (AdminClient.add_whitelist, "uids")):
        assert get_type_hints(method)[name] == Iterable[str]


async def test_a_string_instead_of_a_list_is_refused() -> None:
    for call in (AdminClient().create_channel("g", subscribers="alice"), AdminClient().online_status("alice")):
        with pytest.raises(ValueError, match=r"\['alice'\]"):
            await call


async def test_a_user_who_cannot_log_in_is_put_on_no_list(unused_address: str) -> None:
    uids = ["ben", "ann@example.com"]
    async with AdminClient(unused_address) as admin:
        lists = (admin.add_blacklist, admin.set_blacklist, admin.add_whitelist, admin.set_whitelist)
        calls = [method("g", 2, uids) for method in (admin.add_subscribers, *lists)]
        for call in (*calls, admin.create_channel("g", subscribers=uids), admin.set_temp_subscribers("t", uids)):
            with pytest.raises(ValueError, match="ann@example"):
                await call


@pytest.mark.parametrize("unset", ["", " ", None])
async def test_an_unset_id_does_not_widen_a_read_or_a_mute(unused_address: str, unset: Any) -> None:
    async with AdminClient(unused_address) as admin:
        reads = [method(unset, "g", 2) for method in (admin.messages, admin.message)]
        reads += [method("g", 2, login_uid=unset) for method in (admin.last_message, admin.max_message_seq)]
        for call in (*reads, admin.mute("ann", unset), admin.unmute("ann", unset)):
            with pytest.raises(ValueError, match="is empty"):
                await call


async def test_a_batch_that_misses_a_recipient_raises_and_names_the_recipient() -> None:
    answers = {"/message/sendbatch": (200, {"fail_uids": ["b"], "reason": ["no"]})}
    with pytest.raises(BatchRefused, match="b: no") as caught:
        await call_api(answers, lambda admin: admin.send_batch(["a", "b"], "x", from_uid="s"))
    assert (caught.value.fail_uids, caught.value.reasons) == (["b"], ["no"])


async def test_a_command_to_listed_users_has_its_number_and_raises_if_it_is_rejected() -> None:
    def send(admin: AdminClient) -> Awaitable[None]:
        return admin.send_command_to(["a"], "x", client_msg_no="n")

    _, request = await call_api({"/message/send": OK}, send)
    assert request.body["client_msg_no"] == "n"
    rejected = {"status": 200, "data": {"message_id": 5, "client_msg_no": "n", "reason": 25}}
    with pytest.raises(ApiRefused, match="reason 25"):
        await call_api({"/message/send": (200, rejected)}, send)


async def test_requests_contain_the_manager_token() -> None:
    _, request = await call_api({"/health": (200, {"status": "ok"})}, lambda admin: admin.health(), token="secret")
    assert request.token == "secret"


def test_address_without_scheme_and_token_with_line_break() -> None:
    admin = AdminClient("127.0.0.1:5001, https://im.example/", "secret\n")
    assert (admin._urls, admin.headers) == (["http://127.0.0.1:5001", "https://im.example"], {"token": "secret"})
    with pytest.raises(ValueError, match="the API URL is missing"):
        AdminClient(" , ")


async def test_redirected_post_names_the_new_address() -> None:
    async def proxy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        is_change = (await reader.readuntil(b"\r\n\r\n")).startswith(b"POST")
        status = b"301 Moved\r\nLocation: /im/channel/delete" if is_change else b"404 Not Found"
        writer.write(b"HTTP/1.1 " + status + b"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(proxy, "127.0.0.1", 0) as server:
        address = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(ApiRefused, match=f"moved to {address}/im: use that URL"):
            await AdminClient(address).delete_channel("g")


@pytest.mark.parametrize(
    ("host", "scheme", "gets_token"),
    [("localhost", "https", True), ("localhost", "http", False), ("127.0.0.1", "https", False)],
)
async def test_the_token_follows_a_redirect_to_another_origin_only_for_https_on_the_same_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str, scheme: str, gets_token: bool
) -> None:
    cert_file, key_file = write_certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert_file, key_file)
    monkeypatch.setattr(admin_transport, "client_context", lambda: ssl.create_default_context(cafile=cert_file))

    async def check_token(request: web.BaseRequest) -> web.Response:
        return web.json_response({"status": 200}, status=200 if "token" in request.headers else 401)

    async def redirect(request: web.BaseRequest) -> web.Response:
        return web.Response(status=307, headers={"Location": new_url + request.path})

    target = RawTestServer(check_token)
    await target.start_server(ssl=tls if scheme == "https" else None)
    new_url = f"{scheme}://localhost:{target.port}"
    async with target, RawTestServer(redirect) as proxy, AdminClient(f"{host}:{proxy.port}", "secret") as admin:
        if gets_token:
            await admin.delete_channel("g")
        else:
            with pytest.raises(ApiRefused, match=f"moved to {new_url}: use that URL"):
                await admin.delete_channel("g")


CALLS: dict[str, Call] = {
    "/channel": lambda admin: admin.create_channel("g"),
    "/user/token": lambda admin: admin.set_token("u", "t"),
    "/message/send": lambda admin: admin.send_message("g", 2, "x"),
    "/health": lambda admin: admin.health(),
    "/channel/max_message_seq": lambda admin: admin.max_message_seq("g", 2),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "http_status", "body", "status", "text"),
    [
        ("/channel", 400, {"msg": "频道ID不能为空！", "status": 400}, 400, "the channel id is empty"),
        ("/channel", 400, {"msg": "没有权限", "status": 403}, 403, "may not do that"),
        ("/user/token", 200, {"status": 19}, 19, "the user is banned"),
        ("/message/send", 200, {"data": {**SENT["data"], "reason": 19}, "status": 200}, 19, "reason 19"),
        ("/health", 401, "", 401, "manager token"),
    ],
)
async def test_a_refusal_has_the_status_of_the_response_and_of_its_body(
    path: str, http_status: int, body: Any, status: int, text: str
) -> None:
    with pytest.raises(ApiRefused, match=text) as caught:
        await call_api({path: (http_status, body)}, CALLS[path])
    assert (caught.value.path, caught.value.http_status, caught.value.status) == (path, http_status, status)
    assert "msg" not in body or caught.value.msg == body["msg"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "answer", "text"),
    [
        *(("/channel", (status, {"msg": "no leader", "status": status}), "no leader") for status in (500, 503)),
        ("/message/send", OK, "no `data` field"),
        ("/health", (500, {"message": "slot not ready", "status": "error"}), "slot not ready"),
        *(
            ("/channel/max_message_seq", (200, body), "invalid response")
            for body in ("<html>", "[1]", {"message_seq": "x"})
        ),
    ],
)
async def test_a_server_error_or_an_invalid_response_raises_api_unavailable(path: str, answer: Any, text: str) -> None:
    with pytest.raises(ApiUnavailable, match=text):
        await call_api({path: answer}, CALLS[path])


async def test_refused_connection_names_the_address(unused_address: str) -> None:
    async with AdminClient(f"http://{unused_address}") as admin:
        with pytest.raises(ApiUnavailable, match=unused_address):
            await admin.health()


async def test_slow_response_times_out() -> None:
    async with FakeServer({}) as api, AdminClient(api.url, timeout_s=0.05) as admin:
        api.delay_s = 5
        with pytest.raises(ApiUnavailable, match=r"no response within 0\.05 s"):
            await admin.health()


def test_one_admin_client_in_several_event_loops() -> None:
    class Healthy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'{"status":"ok"}')

        def log_message(self, *_: object) -> None:
            pass

    async def in_two_threads() -> None:
        await admin.health()
        await asyncio.to_thread(asyncio.run, admin.health())
        await admin.health()

    with ThreadingHTTPServer(("127.0.0.1", 0), Healthy) as server:
        threading.Thread(target=server.serve_forever).start()
        admin = AdminClient(f"http://127.0.0.1:{server.server_port}")
        try:
            asyncio.run(admin.health())
            asyncio.run(in_two_threads())
            assert not admin._sessions  # otherwise aiohttp warns about unclosed sessions
            by_hand = asyncio.new_event_loop()
            by_hand.run_until_complete(admin.health())
            by_hand.close()
            asyncio.run(admin.health())
            assert not admin._sessions
        finally:
            server.shutdown()


@pytest.mark.parametrize("body", FOREIGN_BODIES)
async def test_no_method_takes_another_servers_200_for_success(body: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admin_edits, "RETRY_DELAYS_S", ())
    lists = {"uids": ["u"], "subscribers": ["u"], "channels": [("g", 2)], "file": __file__, "root_message_ids": [1]}
    async with FakeServer() as api, AdminClient(api.url) as admin:
        api.answers, api.other_answer = {}, (200, body)
        for name, method in inspect.getmembers(admin, inspect.iscoroutinefunction):
            if name.startswith("_") or name in ("close", "call", "ask", "exchange"):
                continue
            required = [each for each in inspect.signature(method).parameters.values() if each.default is each.empty]
            arguments = {each.name: lists.get(each.name, 1 if each.annotation is int else "x") for each in required}
            with pytest.raises(ApiUnavailable, match=r"invalid response.*login page"):
                await method(**arguments)


async def test_call_returns_a_page_only_from_a_route_that_has_one() -> None:
    async with FakeServer() as api, AdminClient(api.url) as admin:
        api.other_answer = (200, "<html>")
        assert await admin.call("GET", "/docs") == await admin.call("POST", "/plugins/mine/form") == b"<html>"
        with pytest.raises(ApiUnavailable, match="the body is not JSON"):
            await admin.call("POST", "/retention/set", body={})


@pytest.mark.parametrize("channel_type", [None, 0])
async def test_members_are_added_to_and_removed_from_a_group_by_default(server: FakeServer, channel_type: Any) -> None:
    server.answers["/channel/subscriber_remove"] = 200, {"status": 200}
    async with AdminClient(server.url) as admin:
        await admin.add_subscribers("g", channel_type, ["a"])
        await admin.remove_subscribers("g", channel_type, ["a"])
    assert [each.body["channel_type"] for each in server.requests] == [2, 2]


async def test_busy_callers_do_not_keep_the_connections_from_waiting_callers(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wukong.client.admin_transport.CONNECTIONS_LIMIT_COUNT", 1)

    async def add_repeatedly(group: str) -> None:
        for _ in range(5):
            await admin.add_subscribers(group, 2, ["a"])

    async with AdminClient(server.url) as admin:
        await asyncio.gather(*map(add_repeatedly, "xyz"))
    assert {each.body["channel_id"] for each in server.requests[:4]} == set("xyz")
