"""The audit log: which changes of operators it records, merges and discards."""

import json
import logging
from pathlib import Path
from typing import cast

import pytest

from tests.api.accounts import logins, signed
from tests.api.calls import OWN_TOKEN, Api, FakeNodes
from tests.support.routes import RECORDED_OPERATIONS
from tests.support.stack import NODE_ID, START_MS, FakeClock, Stack
from wukong.api.access.audit_log import ENTRIES_LIMIT_COUNT, RECORDED_FIELDS, AuditLog
from wukong.api.access.auth import OperatorTokens
from wukong.api.admin.backup import Backups
from wukong.api.admin.backup_routes import BackupRoutes
from wukong.api.http.route import routes_of
from wukong.api.options import ApiOptions
from wukong.api.users import revocations
from wukong.errors import Unavailable

TOKEN = "s3cret"
LUNCH = {"channel_id": "lunch", "channel_type": 2}
BINDING = {"uid": "ann", "plugin_no": "helper"}


def lines(changes: AuditLog) -> list[tuple[str, str, str, int]]:
    return [(each.who, each.what, each.outcome, each.count) for each in changes.newest(100)]


async def test_changes_of_operators_are_recorded_and_requests_of_back_ends_are_not(
    stack: Stack, caplog: pytest.LogCaptureFixture
) -> None:
    changes = AuditLog(NODE_ID, None, stack.clock)
    caplog.set_level(logging.INFO, "wukong.api.access.audit_log")
    async with Api(stack, ApiOptions(operators=OperatorTokens(TOKEN, OWN_TOKEN), audit_log=changes)) as api:

        async def call(token: str, path: str, body: object) -> int:
            return (await api.call("POST", path, body, headers={"token": token})).status

        members = [f"u{number}\u202e" for number in range(9)]
        assert await call(OWN_TOKEN, "/channel", {**LUNCH, "subscribers": members, "password": "hidden"}) == 200
        for token in (TOKEN, OWN_TOKEN):
            assert await call(token, "/user/token", {"uid": "u1", "token": "hidden", "device_flag": 0}) == 200
        assert await call(TOKEN, "/channel/subscriber_remove", {**LUNCH, "subscribers": ["u1"]}) == 200
        assert await call(TOKEN, "/retention/set", {**LUNCH, "days": 90}) == 200
        assert await call(TOKEN, "/retention/set", {**LUNCH, "days": -1}) == 400
        assert await call("wrong", "/retention/set", {**LUNCH, "days": 9}) == 401
        assert await call(OWN_TOKEN, "/message/send", {**LUNCH, "from_uid": "u1", "payload": "aGk="}) == 200
        report = {**LUNCH, "message_seq": 1, "uid": "u2"}
        assert await call(TOKEN, "/message/report", report) == 200
        assert await call(TOKEN, "/message/erase", {**LUNCH, "message_seq": 1}) == 200
        assert await call(OWN_TOKEN, "/message/erase", {**LUNCH, "message_seq": 1}) == 200
        shown = (await api.call("GET", "/manager/changes", headers={"token": TOKEN})).body
    assert lines(changes) == [
        ("operator.token", "/message/erase", "done", 1),
        ("managerToken", "/retention/set", "refused", 1),
        ("managerToken", "/retention/set", "done", 1),
        ("operator.token", "/channel", "done", 1),
    ]
    assert [each["of"] for each in shown["changes"]] == [
        {**LUNCH, "message_seq": 1},
        {**LUNCH, "days": -1},
        {**LUNCH, "days": 90},
        {**LUNCH, "subscribers": ["u0\\u202e", "u1\\u202e", "u2\\u202e", "u3\\u202e", "u4\\u202e", "+4"]},
    ]
    assert {each["address"] for each in shown["changes"]} == {"127.0.0.1"}
    assert "change by managerToken at 127.0.0.1: /retention/set channel_id=lunch channel_type=2 days=90: done" in (
        caplog.messages
    )
    assert "hidden" not in json.dumps(shown) + caplog.text


@pytest.mark.parametrize(
    ("who", "path", "body"),
    [
        *(
            (who, path, body)
            for who in ("backendToken", "managerToken")
            for path, body in (
                ("/user/revoke_tokens", {"uid": "ann"}),
                ("/user/send_ban", {"uid": "ann", "send_ban": 1}),
                ("/channel/send_ban", {**LUNCH, "send_ban": 1}),
                ("/user/systemuids_add", {"uids": ["ann"]}),
                ("/user/systemuids_remove", {"uids": ["ann"]}),
                ("/conn/kick", {"uid": "ann", "conn_id": 1}),
                ("/conn/remove", {"uid": "ann", "conn_id": 1}),
            )
        ),
        *(
            (who, path, body)
            for who in ("managerToken", "boss")
            for path, body in (
                ("/plugin/bind", BINDING),
                ("/plugin/unbind", BINDING),
                ("/user/update_plugin_no", BINDING),
                ("/pluginconfig/filter", {"node_id": NODE_ID}),
                ("/plugin/uninstall", {"plugin_no": "filter"}),
            )
        ),
    ],
)
async def test_changes_of_access_and_plugins_are_recorded_with_every_token(
    stack: Stack, monkeypatch: pytest.MonkeyPatch, who: str, path: str, body: dict[str, object]
) -> None:
    monkeypatch.setattr(revocations, "_WAIT_LIMIT_S", 0)
    changes, operators = AuditLog(NODE_ID, None, stack.clock), OperatorTokens()
    # The API's port accepts the login of an account only if there is no managerToken.
    operators.set_tokens([] if who == "boss" else ["managerToken"], OWN_TOKEN, [], ["backendToken"])
    async with Api(stack, ApiOptions(operators=operators, audit_log=changes), logins=logins()) as api:
        await api.call("POST", path, body, headers={"token": who, "Authorization": signed(username=who)})
    assert [(each.who, each.what, each.of) for each in changes.newest(9)] == [(who, path, body)]


async def test_read_requests_are_not_recorded(stack: Stack) -> None:
    """A backup sends many requests per slot, which would displace all other entries."""
    changes = AuditLog(NODE_ID, None, stack.clock)
    routes = routes_of(BackupRoutes(cast("Backups", None), stack.use_cases.slots))
    async with Api(stack, ApiOptions(audit_log=changes), more_routes=routes) as api:
        for path in (*(route.path for route in routes), "/channel/messagesync", "/import/compare"):
            assert (await api.call("POST", path, [])).status == 400
    assert changes.newest(9) == []


def test_an_entry_omits_secrets_and_shortens_long_values() -> None:
    fields = {
        field
        for each in RECORDED_OPERATIONS
        if not each.audit_batch
        for field in getattr(each.body, "__struct_fields__", ())
    }
    assert fields - set(RECORDED_FIELDS) == {
        "api_url",
        "config",
        "cursor",
        "reason",
        "events",
        "file",
        "batches",
        "messages",
        "op_node_id",
        "temp_subscriber",
        "url",
        "text",
        "why",
    }, "add ids and numbers to RECORDED_FIELDS in wukong/api/access/audit_log.py, and texts and secrets to this set"


async def test_a_number_that_no_float_holds_costs_an_entry_none_of_its_fields(stack: Stack) -> None:
    changes = AuditLog(NODE_ID, None, stack.clock)
    async with Api(stack, ApiOptions(operators=OperatorTokens(TOKEN, OWN_TOKEN), audit_log=changes)) as api:
        await api.call("POST", "/user/ban", raw=b'{"uid": "troll", "seconds": 1e999}', headers={"token": TOKEN})
    assert changes.newest(1)[0].of == {"uid": "troll", "seconds": "1e999"}


async def test_an_import_is_one_entry_even_with_other_changes_in_between(stack: Stack) -> None:
    changes = AuditLog(NODE_ID, None, stack.clock)
    channel = {"channel_id": "office", "channel_type": 2}
    async with Api(stack, ApiOptions(operators=OperatorTokens(TOKEN, OWN_TOKEN), audit_log=changes)) as api:
        for number in range(3):
            for path, body in (("channel", {**channel, "members": ["u"]}), ("chats", {**channel, "chats": []})):
                answer = await api.call("POST", f"/import/{path}", body, headers={"token": TOKEN})
                assert answer.status == 200, answer
            await api.call("POST", "/retention/set", {**LUNCH, "days": number + 1}, headers={"token": OWN_TOKEN})
    assert lines(changes) == [
        *[("operator.token", "/retention/set", "done", 1)] * 3,
        ("managerToken", "/import", "done", 6),
    ]


@pytest.mark.slow
def test_changes_of_thousands_of_channels_do_not_displace_other_entries() -> None:
    changes = AuditLog(NODE_ID, None, FakeClock())
    changes.record("boss", "::1", "/cluster/member/remove", {"node": 3}, "done")
    for number in range(3 * ENTRIES_LIMIT_COUNT):
        changes.record("script", "::1", "/channel/delete", {"channel_id": f"g{number}"}, "done")
    kept = changes.newest(ENTRIES_LIMIT_COUNT + 1)
    assert (len(kept), kept[-1].who, kept[0].of) == (ENTRIES_LIMIT_COUNT, "boss", {"channel_id": f"g{number}"})


@pytest.mark.slow
def test_changes_of_a_backend_do_not_displace_those_of_an_operator_at_the_same_endpoint() -> None:
    changes = AuditLog(NODE_ID, None, FakeClock())
    changes.record("boss", "::1", "/user/send_ban", {"uid": "ann"}, "done")
    for number in range(ENTRIES_LIMIT_COUNT):
        changes.record("backendToken", "::1", "/user/send_ban", {"uid": f"u{number}"}, "done")
    assert changes.newest(ENTRIES_LIMIT_COUNT)[-1].who == "boss"


async def test_entries_survive_a_restart_are_merged_and_have_a_limit(tmp_path: Path) -> None:
    clock, path = FakeClock(), tmp_path / "changes.json"
    changes = AuditLog(NODE_ID, path, clock)
    for number in range(ENTRIES_LIMIT_COUNT + 5):
        changes.record("boss", "::1", "/channel", {"channel_id": f"g{number}"}, "done")
    clock.ms += 1_000
    changes.record("boss", "::1", "/channel", {"channel_id": f"g{number}"}, "done")
    await changes.save()
    again = AuditLog(NODE_ID, path, clock)
    again.load()
    kept = again.newest(10_000)
    assert len(kept) == ENTRIES_LIMIT_COUNT
    assert (kept[0].count, kept[0].at_ms, kept[0].until_ms) == (2, START_MS, START_MS + 1_000)
    assert path.stat().st_mode & 0o077 == 0
    path.write_text("[{")
    AuditLog(NODE_ID, path, clock).load()


async def test_entries_of_all_nodes_are_listed_and_silent_nodes_are_named(stack: Stack) -> None:
    changes = AuditLog(NODE_ID, None, stack.clock)
    changes.record("boss", "::1", "/channel", {}, "done")
    other = {**json.loads('{"who": "eve", "address": "::1", "what": "/erase", "of": {}, "outcome": "done"}'), "node": 2}
    nodes = FakeNodes(
        {2: json.dumps([{**other, "at_ms": START_MS + 1, "until_ms": START_MS + 1}]).encode(), 3: Unavailable("gone")}
    )
    async with Api(stack, ApiOptions(audit_log=changes), nodes=nodes) as api:
        shown = await api.get("/manager/changes")
        assert [each["who"] for each in shown["changes"]] == ["eve", "boss"]
        assert shown["silent"] == [3]
