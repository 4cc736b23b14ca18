"""Connection with JSON-RPC clients."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.protocol.cases import ENCRYPTED, JSON_CONNECT, NOW_MS, logged_in_json, violation
from wukong.errors import FrameTooLarge
from wukong.protocol.connection import (
    Connection,
    ConnectionOptions,
    ConnectReceived,
    PingReceived,
    ReplyReady,
    SendRefused,
    State,
)
from wukong.protocol.recv_frame import RecvView, SharedRecv


def test_a_json_login_is_answered_with_a_result_without_encryption() -> None:
    connection = Connection(ENCRYPTED)
    text = {"method": "connect", "params": {"uid": "alice", "clientTimestamp": NOW_MS, "version": 9}, "id": "x"}
    (event,) = connection.receive_data(json.dumps(text).encode())
    assert isinstance(event, ConnectReceived)
    assert event.version == 5
    assert not connection.needs_handshake
    assert json.loads(connection.accept_login(node_id=7, now_ms=NOW_MS)) == {
        "jsonrpc": "2.0",
        "id": "x",
        "result": {"header": {}, "serverVersion": 5, "timeDiff": 0, "reasonCode": 1, "nodeId": 7},
    }
    assert connection.cipher is None


def test_a_json_payload_that_is_too_large_is_refused_with_9_in_a_result() -> None:
    connection = logged_in_json()
    text = json.dumps({"method": "send", "params": {"channelId": "b", "payload": "AAAA" * 218_454}, "id": "s"})
    (event,) = connection.receive_data(text.encode())
    assert isinstance(event, SendRefused)
    answer = json.loads(connection.sendack_frame(event, message_id=5, message_seq=0, reason=event.reason))
    assert (answer["id"], answer["result"]["reasonCode"]) == ("s", 9)


@pytest.mark.parametrize(
    ("text", "answer"),
    [
        (b'{"method":"nope","params":{},"id":"8"}', ("8", "unknown method: nope")),
        (
            b'{"method":"connect","params":{"uid":"u"},"id":"9"}',
            ("9", "already connected; send connect only once per connection"),
        ),
        (b'{"method":"send","params":{"payload":"hello world"},"id":"2"}', ("2", "send params: payload is not base64")),
        (b'{"method":"ping","id":4}', (None, "message: id is not a string")),
        (b'[{"method":"ping","id":"1"}]', (None, "message: must be a JSON object")),
        (b'{"method":"ping"}', (None, "unknown notification method 'ping'")),
    ],
)
def test_an_invalid_json_rpc_message_gets_an_error_response(text: bytes, answer: tuple[str | None, str]) -> None:
    connection = logged_in_json()
    first, second = connection.receive_data(text + b'{"method":"ping","id":"p"}')
    assert isinstance(first, ReplyReady)
    reply = json.loads(first.reply)
    assert (reply.get("id"), reply["error"]) == (answer[0], {"code": 0, "message": answer[1]})
    assert isinstance(second, PingReceived)


def test_before_login_invalid_messages_get_an_error_and_other_methods_close_the_connection() -> None:
    connection = Connection(ENCRYPTED)
    (first,) = connection.receive_data(b'{"method":"connect","params":{"uid":"u"},"id":1}')
    assert isinstance(first, ReplyReady)
    first, second = connection.receive_data(b'{"method":"connect","id":"2"}' + JSON_CONNECT)
    assert isinstance(first, ReplyReady)
    assert isinstance(second, ConnectReceived)

    for text in (b'{"method":"ping","id":"1"}', b'{"method":"recvack","params":{"messageId":"1"}}'):
        assert "not CONNECT" in str(violation(Connection(ENCRYPTED).receive_data(text)).error)


def test_error_responses_before_login_are_limited_per_call() -> None:
    connection = Connection(ConnectionOptions(events_limit_count=3))
    assert len(connection.receive_data(b"{}" * 5 + JSON_CONNECT)) == 3
    assert connection.has_more
    *replies, last = connection.resume()
    assert len(replies) == 2
    assert isinstance(last, ConnectReceived)
    assert not connection.has_more


@pytest.mark.parametrize("login", [logged_in_json, lambda: Connection(ENCRYPTED)])
@pytest.mark.parametrize("text", [b"{not json}", b"{not jso"])
def test_invalid_json_closes_the_connection(login: Callable[[], Connection], text: bytes) -> None:
    connection = login()
    violation(connection.receive_data(text))
    assert connection.state is State.CLOSED


def test_json_messages_over_the_limit_close_the_connection() -> None:
    connection = logged_in_json(ConnectionOptions(frame_limit_bytes=1000))
    assert isinstance(violation(connection.receive_data(b'{"method":"' + b"x" * 1000)).error, FrameTooLarge)


def test_json_messages_behind_connect_wait_for_the_login() -> None:
    connection = Connection(ENCRYPTED)
    events = connection.receive_data(JSON_CONNECT + b'{"method":"ping",')
    assert len(events) == 1
    assert connection.receive_data(b'"id":"p"}') == []
    connection.accept_login(node_id=1, now_ms=NOW_MS)
    assert connection.resume() == [PingReceived(b'{"jsonrpc":"2.0","id":"p","result":{}}')]
    violation(connection.receive_data(b"\x70"))


def test_a_json_client_gets_payloads_in_the_form_of_its_last_send() -> None:
    connection = logged_in_json()
    view = RecvView(
        SharedRecv(message_id=1, message_seq=1, client_msg_no="", timestamp=1, payload=b'{"a":1}'), "b", "b", 1, 0
    )
    send = '{"method":"send","params":{"channelId":"b","channelType":1,"payload":%s},"id":"s"}'

    def payload() -> Any:
        return json.loads(connection.recv_frame(view))["params"]["payload"]

    assert payload() == "eyJhIjoxfQ=="
    connection.receive_data((send % '{"x":2}').encode())
    assert payload() == {"a": 1}
    connection.receive_data((send % '"e30="').encode())
    assert payload() == "eyJhIjoxfQ=="
