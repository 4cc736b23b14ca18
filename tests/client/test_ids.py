"""An id reaches the server unchanged, or the call raises before it sends anything."""

import contextlib
import inspect
import uuid
from collections.abc import Iterable
from enum import Enum
from typing import Any

import pytest
from msgspec import UnsetType

from tests.support.fake_server import FakeServer
from wukong.client import AdminClient, ApiRefused, HttpSyncProvider, connect

ID_NAMES = {"uid", "from_uid", "login_uid", "other", "channel_id", "client_msg_no"}
ID = str(uuid.UUID(int=7))
METHODS = [
    name
    for name, _ in inspect.getmembers(AdminClient, inspect.iscoroutinefunction)
    if not name.startswith("_") and name not in ("ask", "call", "exchange", "close", "health")
]
Named = Enum("Named", {"ID": ID}, type=str)  # type: ignore[misc]


class Text(str):
    """Like Django's SafeString."""


@pytest.mark.slow
async def test_no_method_of_the_admin_client_changes_an_id(server: FakeServer) -> None:
    server.answers.clear()
    server.other_answer = (400, "no")
    by_name = {"file": b"x", "channels": [("g", 2)], "payload": "x", "data": {}, "root_message_ids": [1]}
    by_type = {str: "x", int: 2, Iterable[str]: ["x"]}
    async with AdminClient(server.url) as admin:
        for method in (getattr(admin, name) for name in METHODS):
            types = {name: each.annotation for name, each in inspect.signature(method).parameters.items()}
            types |= {name: str for name in ID_NAMES if types.get(name) == str | UnsetType}
            valid = {
                name: value for name in types if (value := by_name.get(name, by_type.get(types[name]))) is not None
            }
            for name in (name for name in types if types[name] in (str, Iterable[str])):
                is_list = types[name] is not str
                wrong: list[Any] = [b"bob", bytearray(b"bob"), "bo\udc80b"]
                right: list[Any] = [ID, Text(ID)]
                if is_list or name in ID_NAMES:
                    wrong += [True, 1.5, float("nan"), ["bob"], object()]
                    right += [uuid.UUID(ID), Named.ID]
                if is_list:
                    wrong, right = [*([each] for each in wrong), [None], "bob", b""], [{each} for each in right]
                server.requests.clear()
                for value in wrong:
                    with pytest.raises((ValueError, TypeError)):
                        await method(**valid | {name: value})
                    assert server.requests == [], (method, name, value)
                for value in right:
                    with contextlib.suppress(ApiRefused):
                        await method(**valid | {name: value})
                assert len(server.requests) == len(right)
                assert len({ID in repr(request) for request in server.requests}) == 1, (method, name)


async def test_missing_and_nested_ids_are_checked_too(server: FakeServer) -> None:
    admin: Any = AdminClient(server.url)
    for call in (
        admin.send_message("g", 2, "x", from_uid=0),
        admin.send_message("g", None, "x"),
        admin.send_message("g", 2, None),
        admin.max_message_seq("g", "group"),
        admin.subscribers(None),
        admin.search("x", uid=None),
        admin.device_quit(None),
        admin.messages("a", "g", 2, message_seqs=b"12"),
        admin.conversations_of("a", [(b"g", 2)]),
        admin.user_call("a", "presence", {"uids": [b"b"]}),
        admin.call("POST", "/user/onlinestatus", body=[b"b"]),
        anext(admin.download_file(b"id")),
        HttpSyncProvider(admin, "a").recall(b"", 1, 7),  # type: ignore[arg-type]
    ):
        with pytest.raises(ValueError, match=r"(pass|decode it to) a string|must be a|pass a list"):
            await call
    assert server.requests == []


async def test_unambiguous_values_of_other_types_are_accepted(server: FakeServer) -> None:
    admin: Any = AdminClient(server.url)
    async with admin:
        for call in (
            admin.max_message_seq(42, "2"),
            admin.send_message("g", 2, "x", from_uid=None, client_msg_no=None),
            admin.user_call("a", "edit", {"payload": b"bob", "channel_id": 5}),
            admin.call("POST", "/messages", body={"login_uid": "a", "uid": None}),
        ):
            with pytest.raises(ApiRefused):
                await call
    read, send, edit, _ = server.requests
    assert read.query == {"channel_id": "42", "channel_type": "2", "login_uid": ""}
    assert send.body["from_uid"] == "____system"
    assert edit.body["body"] == {"payload": "Ym9i", "channel_id": 5}


async def test_none_is_skipped_in_a_list_unless_nothing_else_is_left(server: FakeServer) -> None:
    admin: Any = AdminClient(server.url)
    async with admin:
        with pytest.raises(ValueError, match="NoneType"):
            await admin.set_whitelist("g", 2, [None, None])
        with contextlib.suppress(ApiRefused):
            await admin.set_whitelist("g", 2, iter([None, "ann"]))
    assert [each.body["uids"] for each in server.requests] == [["ann"]]


@pytest.mark.parametrize("option", ["token", "device_id", "on_state"])
def test_connect_rejects_bytes_without_showing_them(option: str) -> None:
    options: dict[str, Any] = {option: b"secret"}
    with pytest.raises(ValueError, match=option) as caught:
        connect("127.0.0.1:1", "a", **options)
    assert "secret" not in str(caught.value)


def test_the_admin_client_rejects_a_token_of_bytes_without_showing_it() -> None:
    with pytest.raises(ValueError, match="token has the type bytes") as caught:
        AdminClient("127.0.0.1:1", token=b"secret")  # type: ignore[arg-type]
    assert "secret" not in str(caught.value)
