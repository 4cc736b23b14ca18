import msgspec
import pytest

from wukong.client.connection import json_wire
from wukong.client.connection.json_wire import JsonProtocol
from wukong.client.connection.wire import CallAnswer
from wukong.errors import FrameTooLarge, ProtocolError
from wukong.protocol import jsonrpc
from wukong.protocol.calls import encode_call_result
from wukong.protocol.packets import Sendack
from wukong.protocol.parts import EMPTY_PART, split_frame

LARGE = msgspec.json.encode("群" * 20_000)


def test_a_frame_in_parts_is_joined_however_its_bytes_are_divided() -> None:
    wire, data = JsonProtocol(), EMPTY_PART.join(split_frame(encode_call_result("c7", LARGE)))
    events = [event for at in range(0, len(data), 1_000) for event in wire.receive_data(data[at : at + 1_000])]
    assert events == [CallAnswer(7, 200, result=LARGE)]


def test_parts_have_the_limit_of_a_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_wire, "FRAME_LIMIT_BYTES", 30_000)
    with pytest.raises(FrameTooLarge):
        JsonProtocol().receive_data(b"".join(split_frame(encode_call_result("c7", LARGE))))


def test_an_error_in_response_to_a_send_becomes_a_refusal() -> None:
    wire = JsonProtocol()
    assert wire.receive_data(jsonrpc.encode_error("invalid", "s5")) == [Sendack(0, 0, 5, 0, 9)]


@pytest.mark.parametrize("data", [b"\x20\x01", b"[]", b'{"method":"recv","params":{}}', b'{"id":"cx","result":{}}'])
def test_invalid_data_is_a_protocol_error(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        JsonProtocol().receive_data(data)


def test_unknown_notifications_are_ignored() -> None:
    assert JsonProtocol().receive_data(jsonrpc.notification("later", {})) == []
