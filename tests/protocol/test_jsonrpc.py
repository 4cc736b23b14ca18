import json
from typing import Any

import msgspec
import pytest

from tests.protocol.cases import vectors
from tests.support import jsonrpc as sdk
from wukong.errors import ProtocolError
from wukong.protocol.json_fields import JsonRpcError
from wukong.protocol.json_stream import JsonSplitter
from wukong.protocol.jsonrpc import (
    ClientPacket,
    decode_client_message,
    encode_connack,
    encode_disconnect,
    encode_error,
    encode_event,
    encode_pong,
    encode_recv,
    encode_sendack,
)
from wukong.protocol.packets import Connack, Connect, Disconnect, Event, Ping, Recv, Recvack, Send, Sendack

ROWS = vectors()["jsonrpc"]
C2S = [row for row in ROWS if row["direction"] == "c2s"]
SERVER_C2S = [row for row in C2S if "server_2.2.5" in row]
SERVER_S2C = [row for row in ROWS if row["direction"] == "s2c" and "server_2.2.5" in row]

# Rows in which this server deliberately differs from v2.2.5.
OURS: dict[str, ClientPacket] = {
    "connect with snake_case keys": Connect(5, "u", "t", "d", 1),
    "send, object payload": Send(0, 0, 0, "c", "b", 1, payload=b'{"a":1}'),
    # An empty client_msg_no stays empty here: the gateway adds it.
    "send without clientMsgNo and payload": Send(0, 0, 0, "", "b", 1),
    "send with snake_case keys": Send(0, 0, 0, "c", "b", 1, payload=b"{}"),
    "recvack with snake_case keys": Recvack(0, 42, 7),
}


def recorded_packet(text: str) -> ClientPacket:
    """Parse `NAME with {fields}` from a row. Fields have Go names, absent ones are zero."""
    name, _, fields_text = text.partition(" with ")
    fields = json.loads(fields_text)
    flags = sum(bit for key, bit in (("NoPersist", 1), ("RedDot", 2), ("SyncOnce", 4), ("DUP", 8)) if fields.get(key))
    match name:
        case "CONNECT":
            return Connect(
                version=fields["Version"],
                uid=fields["UID"],
                token=fields["Token"],
                device_id=fields.get("DeviceID", ""),
                device_flag=fields.get("DeviceFlag", 0),
                client_timestamp=fields.get("ClientTimestamp", 0),
            )
        case "SEND":
            return Send(
                flags=flags,
                setting=fields.get("Setting", 0),
                client_seq=0,
                client_msg_no=fields["ClientMsgNo"],
                channel_id=fields["ChannelID"],
                channel_type=fields["ChannelType"],
                expire=fields.get("Expire", 0),
                topic=fields.get("Topic", ""),
                payload={"eyJhIjoxfQ==": b'{"a":1}', "e30=": b"{}"}[fields["Payload"]],
            )
        case "RECVACK":
            return Recvack(flags, int(fields["MessageID"]), fields["MessageSeq"])
        case "PING":
            return Ping()
        case _:
            assert name == "DISCONNECT"
            return Disconnect(0)


@pytest.mark.slow
@pytest.mark.parametrize("row", SERVER_C2S, ids=lambda row: row["what"])
def test_recorded_client_messages_are_decoded(row: dict[str, Any]) -> None:
    text = row["text"].encode()
    if row["what"] == "cut off":
        splitter = JsonSplitter(limit_bytes=1000)
        splitter.receive_data(text)
        assert splitter.next_text() is None
        return
    value = json.loads(text)
    request_id = value.get("id") if isinstance(value, dict) else None
    if row["what"] in OURS or not row["server_2.2.5"].startswith("error"):
        message = decode_client_message(text)
        packet = message.packet
        if isinstance(packet, Connect) and "version" not in value["params"]:
            packet = msgspec.structs.replace(packet, version=5)  # the latest one of v2.2.5
        assert packet == (OURS.get(row["what"]) or recorded_packet(row["server_2.2.5"]))
        assert message.request_id == request_id
        assert message.payload_as_json == (row["what"] in ("send, object payload", "connect with snake_case keys"))
        return
    with pytest.raises(JsonRpcError) as caught:
        decode_client_message(text)
    assert caught.value.request_id == (request_id if isinstance(request_id, str) else None)


@pytest.mark.parametrize("row", [row for row in C2S if "server_2.2.5" not in row], ids=lambda row: row["what"])
def test_messages_of_a_real_client_are_decoded(row: dict[str, Any]) -> None:
    message = decode_client_message(row["text"].encode())
    kinds = {"connect": Connect, "send": Send, "ping": Ping, "recvack": Recvack}
    assert type(message.packet) is kinds[json.loads(row["text"])["method"]]
    assert message.request_id == json.loads(row["text"]).get("id")
    if isinstance(message.packet, Send):
        assert message.packet.payload.decode() == '{"type":1,"content":"\u4f60\u597d"}'
        assert message.packet.flags == 2


@pytest.mark.parametrize(
    ("method", "params", "packet"),
    [
        (
            "connect",
            {"uid": "u", "token": "t", "version": 255, "deviceId": "d", "deviceFlag": 255, "clientTimestamp": -(2**63)},
            Connect(255, "u", "t", "d", 255, -(2**63)),
        ),
        (
            "send",
            {
                "header": {"noPersist": True, "redDot": True, "syncOnce": True, "dup": True},
                "setting": {"receipt": True, "signal": True, "stream": True, "topic": True},
                "clientMsgNo": "n",
                "channelId": "c",
                "channelType": 255,
                "expire": 2**32 - 1,
                "topic": "t",
                "streamNo": "s",
                "payload": "eA==",
            },
            Send(15, 0x80 | 0x20 | 0x08 | 0x02, 0, "n", "c", 255, 2**32 - 1, "", "t", b"x", "s"),
        ),
        ("recvack", {"messageId": f"{-(2**63)}", "messageSeq": 2**64 - 1}, Recvack(0, -(2**63), 2**64 - 1)),
        ("recvack", {"messageId": f"{2**63 - 1}"}, Recvack(0, 2**63 - 1, 0)),
        ("disconnect", {"reasonCode": 255, "reason": "bye"}, Disconnect(255, "bye")),
    ],
)
def test_every_field_is_decoded_up_to_its_limit(method: str, params: dict[str, Any], packet: ClientPacket) -> None:
    message = {"method": method, "params": params} | ({} if method == "recvack" else {"id": "1"})
    assert decode_client_message(json.dumps(message).encode()).packet == packet


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('{"method":"ping","id":"1","params":[]}', "must be a JSON object"),
        ('{"method":"connect","id":"1","params":{"uid":1}}', "uid is not a string"),
        ('{"method":"connect","id":"1","params":{"uid":"u","version":256}}', "version is not between"),
        ('{"method":"connect","id":"1","params":{"uid":"u","deviceFlag":-1}}', "deviceflag is not between"),
        ('{"method":"send","id":"1","params":{"channelType":"1"}}', "channeltype is not an integer"),
        ('{"method":"send","id":"1","params":{"expire":4294967296}}', "expire is not between"),
        ('{"method":"send","id":"1","params":{"setting":{"topic":1}}}', "setting: topic is not a boolean"),
        ('{"method":"send","id":"1"}', "missing params"),
        ('{"method":"send","id":"1","params":null}', "missing params"),
        ('{"method":"PING","id":"1"}', "unknown method: PING"),
        ('{"method":5,"id":"1"}', "method is not a string"),
        ('{"id":"1","error":{"code":1}}', "unknown packet type: response"),
        ('{"id":"1"}', "missing id or method"),
        ("{}", "missing id or method"),
    ],
)
def test_an_invalid_message_is_refused_with_its_id(text: str, error: str) -> None:
    with pytest.raises(JsonRpcError, match=error) as caught:
        decode_client_message(text.encode())
    assert caught.value.request_id == json.loads(text).get("id")


def test_errors_quote_long_values_in_part() -> None:
    with pytest.raises(JsonRpcError) as caught:
        decode_client_message(json.dumps({"method": "x" * 5000, "id": "1"}).encode())
    assert len(caught.value.text) < 100


@pytest.mark.parametrize("version", [None, 0])
def test_a_connect_without_a_version_means_the_latest(version: int | None) -> None:
    text = json.dumps({"method": "connect", "id": "1", "params": {"uid": "u", "version": version}})
    packet = decode_client_message(text.encode()).packet
    assert isinstance(packet, Connect)
    assert packet.version == 6


def test_a_payload_value_that_is_not_valid_utf_8_is_a_protocol_error() -> None:
    with pytest.raises(ProtocolError):
        decode_client_message(b'{"method":"send","id":"1","params":{"payload":{"a":"\xff"}}}')


# Responses and notifications -----------------------------------------------------------------------------------------

RECV = Recv(2, 0, "", "bob", "bob", 1, "c", 42, 3, 1700000001, payload=b'{"type":1}')
PLAIN_RECV = Recv(0, 0, "", "b", "g", 2, "", 42, 3, 1, payload=b"x")
FULL_RECV = Recv(0, 0x8A, "", "b", "g", 2, "", 42, 3, 1, expire=9, topic="t", payload=b"x")
OUTPUT: dict[str, bytes] = {
    "connect response": encode_connack(Connack(1, 12, node_id=1001, server_version=5), "req-1"),
    "connect response with time difference zero": encode_connack(
        Connack(1, 0, node_id=1001, server_version=5), "req-1"
    ),
    "send response": encode_sendack(Sendack(2, 1234567890123456789, 0, 7, 1), "req-1"),
    "send response, refused": encode_sendack(Sendack(0, 5, 0, 0, 13), "req-1"),
    "recv": encode_recv(RECV, "eyJ0eXBlIjoxfQ=="),
    "recv without any flag": encode_recv(PLAIN_RECV, "eA=="),
    "recv with setting, topic, expire": encode_recv(FULL_RECV, "eA=="),
    "event": encode_event(Event("e", "stream.delta", 1700000000123, b'{"a":1}')),
    "disconnect": encode_disconnect(Disconnect(12, "login in other device")),
    "pong": encode_pong("req-1"),
    "error reply of 2.2.5 to a message it cannot decode (id known)": encode_error(
        "jsonrpc: unknown method: nope", "req-1"
    ),
    "error reply of 2.2.5 when the id could not be read": encode_error("unexpected EOF"),
}


def ours(what: str, recorded: dict[str, Any]) -> dict[str, Any]:
    """The recorded message with the fields that SDKs need: header, timeDiff, and a result in pong."""
    if what == "pong":
        return recorded | {"result": {}}
    inner: dict[str, Any] = recorded.get("result") or recorded.get("params") or {}
    if inner and what != "disconnect":
        inner.setdefault("header", {})
    if what.startswith("connect"):
        inner.setdefault("timeDiff", 0)
    if what.startswith("recv"):
        for name in ("streamNo", "streamId", "streamFlag"):
            inner.pop(name, None)  # streaming by RECV ended with version 5
    return recorded


@pytest.mark.parametrize("what", OUTPUT)
def test_responses_match_v2_with_the_fields_that_sdks_need(what: str) -> None:
    (row,) = (row for row in SERVER_S2C if row["what"] == what)
    assert json.loads(OUTPUT[what]) == ours(what, json.loads(row["server_2.2.5"]))


def test_a_refused_login_is_an_error_object_with_the_reason() -> None:
    left = {row["what"] for row in SERVER_S2C} - set(OUTPUT)
    assert left == {"connect response, refused (2.2.5 never sends it)"}
    assert json.loads(encode_connack(Connack(2, 12, node_id=1), "req-1")) == {
        "jsonrpc": "2.0",
        "id": "req-1",
        "error": {"code": 2, "message": "ReasonAuthFail"},
    }


def test_numbers_are_encoded_up_to_their_limits() -> None:
    recv = msgspec.structs.replace(PLAIN_RECV, message_id=-5, message_seq=2**64 - 1)
    assert sdk.packet_of(json.loads(encode_recv(recv, "eA=="))) == recv
    answer = Sendack(15, -5, 7, 2**64 - 1, 1)
    assert sdk.packet_of(json.loads(encode_sendack(answer, "7"))) == answer
    connack = Connack(1, -57, node_id=2**63, server_version=5)
    assert sdk.packet_of(json.loads(encode_connack(connack, sdk.LOGIN_ID))) == connack


def test_event_data_that_is_not_text_still_gives_valid_json() -> None:
    assert json.loads(encode_event(Event("e", "t", 1, b"\xff")))["params"]["data"] == "\ufffd"
