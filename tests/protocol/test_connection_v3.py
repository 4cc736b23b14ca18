"""A connection whose login was accepted with the rules of WuKongIM v3."""

import base64
import json
import struct
from typing import Any

import pytest

from wukong.protocol.codec import decode, encode
from wukong.protocol.connection import Connection, ConnectionOptions, SendReceived, SendRefused
from wukong.protocol.event_frame import SharedEvent
from wukong.protocol.packets import Connack, Connect, Disconnect, Event, PacketType, Recvack, Sendack
from wukong.protocol.recv_frame import RecvView, SharedRecv

OPTIONS = ConnectionOptions(encryption=False)
BIG_SEQ = 1 << 40


def request(method: str, **params: Any) -> bytes:
    return json.dumps({"id": "1", "method": method, "params": params}).encode()


def log_in(connect: bytes, *, follows_v3: bool = True) -> tuple[Connection, bytes]:
    connection = Connection(OPTIONS)
    connection.receive_data(connect)
    return connection, connection.accept_login(node_id=7, now_ms=1_000, follows_v3=follows_v3)


def binary(version: int, *, follows_v3: bool = True) -> Connection:
    return log_in(encode(Connect(version, "u"), version), follows_v3=follows_v3)[0]


def json_rpc(*, follows_v3: bool = True, parts: bool = False) -> Connection:
    return log_in(request("connect", uid="u", parts=parts), follows_v3=follows_v3)[0]


def view(payload: bytes, seq: int = 1) -> RecvView:
    message = SharedRecv(message_id=5, message_seq=seq, client_msg_no="n", timestamp=9, payload=payload)
    return RecvView(message, "a", "g", 2, 0)


@pytest.mark.parametrize(("asked", "follows_v3", "granted"), [(4, True, 4), (6, True, 6), (9, True, 6), (6, False, 5)])
def test_version_6_is_granted_only_with_the_rules_of_v3(asked: int, follows_v3: bool, granted: int) -> None:
    _, frame = log_in(encode(Connect(asked, "u"), asked), follows_v3=follows_v3)
    connack = decode(PacketType.CONNACK, frame[0] & 15, frame[2:], granted)
    assert isinstance(connack, Connack)
    assert connack.server_version == granted


def test_seqs_have_8_bytes_in_version_6() -> None:
    connection = binary(6)
    assert connection.recv_frame(view(b"x", BIG_SEQ)).endswith(struct.pack(">qQi", 5, BIG_SEQ, 9) + b"x")
    assert connection.receive_data(b"\x60\x10" + struct.pack(">qQ", 5, BIG_SEQ)) == [Recvack(0, 5, BIG_SEQ)]


@pytest.mark.parametrize(
    ("version", "follows_v3", "number", "frame"),
    [
        (6, True, "no", b"\x40\x19" + struct.pack(">qIQB", 5, 2, 3, 1) + b"\x00\x02no"),
        (5, True, "no", b"\x40\x15" + struct.pack(">qIIB", 5, 2, 3, 1) + b"\x00\x02no"),
        (5, True, "x" * 200, b"\x40\xdb\x01" + struct.pack(">qIIB", 5, 2, 3, 1) + b"\x00\xc8" + b"x" * 200),
        (5, True, "", b"\x40\x11" + struct.pack(">qIIB", 5, 2, 3, 1)),
        (5, False, "no", b"\x40\x11" + struct.pack(">qIIB", 5, 2, 3, 1)),
    ],
    ids=["version 6", "version 5", "long", "empty", "api 2"],
)
def test_a_sendack_ends_with_the_client_msg_no(version: int, follows_v3: bool, number: str, frame: bytes) -> None:
    assert binary(version, follows_v3=follows_v3).encode_sendack(Sendack(0, 5, 2, 3, 1, number), "") == frame


def test_events_reach_version_4() -> None:
    event = SharedEvent(Event("1", "stream.delta", 0))
    assert [binary(version).event_frame(event) is not None for version in (3, 4, 6)] == [False, True, True]


def test_results_have_their_fields_in_both_spellings() -> None:
    connection, frame = log_in(request("connect", uid="u"))
    camel = {"serverVersion": 6, "serverKey": "", "timeDiff": 0, "reasonCode": 1, "nodeId": 7}
    snake = {"server_version": 6, "server_key": "", "time_diff": 0, "reason_code": 1, "node_id": 7}
    assert json.loads(frame)["result"] == {"header": {}, "salt": "", **camel, **snake}
    result = json.loads(connection.encode_sendack(Sendack(0, 5, 2, 3, 1), "1"))["result"]
    assert (result["messageId"], result["messageSeq"], result["reasonCode"]) == ("5", 3, 1)
    assert (result["message_id"], result["message_seq"], result["reason_code"]) == ("5", 3, 1)


@pytest.mark.parametrize(
    ("reason", "text"), [(4, "ReasonInBlacklist"), (16, "ReasonChannelIDError"), (200, "UNKNOWN[200]")]
)
def test_a_refused_send_is_an_error_with_the_reason_as_its_code(reason: int, text: str) -> None:
    answer = json.loads(json_rpc().encode_sendack(Sendack(0, 5, 2, 0, reason), "3"))
    assert answer == {"jsonrpc": "2.0", "id": "3", "error": {"code": reason, "message": text}}


@pytest.mark.parametrize(
    "params",
    [
        {"payload": {"a": "x" * OPTIONS.payload_limit_bytes}},
        {"agentRouting": {}},
        {"agent_routing": {"wake_all": True}},
    ],
    ids=["too large", "routing", "routing in snake case"],
)
def test_a_send_that_the_gateway_refuses_is_an_error_too(params: dict[str, Any]) -> None:
    connection = json_rpc()
    (event,) = connection.receive_data(request("send", **{"channelId": "g", "payload": "aGk=", **params}))
    assert isinstance(event, SendRefused)
    frame = connection.sendack_frame(event, message_id=5, message_seq=0, reason=event.reason)
    assert json.loads(frame)["error"] == {"code": 9, "message": "ReasonPayloadDecodeError"}


@pytest.mark.parametrize(
    ("sent", "stored", "is_pushed_as_object"),
    [
        (' {"a": 1}', b' {"a": 1}', True),
        ({"a": 1}, b'{"a": 1}', True),
        ("e30=", b"{}", True),
        ("aGk=", b"hi", False),
        ("ew==", b"{", False),
        ([1], b"[1]", False),
        ("1234", b"1234", False),
    ],
)
def test_a_payload_may_be_json_text_and_only_objects_are_pushed_as_such(
    sent: object, stored: bytes, is_pushed_as_object: bool
) -> None:
    connection = json_rpc()
    (event,) = connection.receive_data(request("send", payload=sent))
    assert isinstance(event, SendReceived)
    assert event.payload == stored
    pushed = json.loads(connection.recv_frame(view(stored)))["params"]["payload"]
    assert pushed == (json.loads(stored) if is_pushed_as_object else base64.b64encode(stored).decode())


@pytest.mark.parametrize("options", [{"parts": True}, {"follows_v3": False}], ids=["parts", "api 2"])
def test_other_connections_keep_results_and_base64(options: dict[str, bool]) -> None:
    connection = json_rpc(**options)
    (event,) = connection.receive_data(request("send", payload="1234"))
    assert isinstance(event, SendReceived)
    assert event.payload == base64.b64decode("1234")
    assert json.loads(connection.encode_sendack(Sendack(0, 5, 2, 0, 4), "1"))["result"]["reasonCode"] == 4
    assert json.loads(connection.recv_frame(view(b"{}")))["params"]["payload"] == "e30="
    assert connection.receive_data(request("disconnect")) == []


def test_a_clients_disconnect_is_an_event() -> None:
    assert json_rpc().receive_data(request("disconnect")) == [Disconnect(0)]
    assert binary(6).receive_data(encode(Disconnect(0), 6)) == [Disconnect(0)]
