"""The client's side of JSON-RPC without I/O. It yields the same events as `ClientProtocol`, and the answers to calls.

The counterpart of wukong.protocol.jsonrpc. Payloads are not encrypted.
"""

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec import Raw

from wukong.client.connection.wire import CallAnswer, Received, WireEvent
from wukong.errors import FrameTooLarge, ProtocolError
from wukong.limits import MIB
from wukong.protocol.json_fields import HEADER_BITS, SETTING_BITS, Bits, switches_of
from wukong.protocol.json_stream import JsonSplitter
from wukong.protocol.packets import LATEST_VERSION, Connack, Disconnect, Event, Pong, Recv, Send, Sendack
from wukong.protocol.reasons import ReasonCode

FRAME_LIMIT_BYTES: Final = 16 * MIB
"""The largest answer has 256 KiB and one more message, with the contents of its streams."""

# The first letter of a request's id says what it is. A SEND's is followed by its client_seq.
_LOGIN, _PING, _SEND, _CALL = "l", "p", "s", "c"


class _ErrorData(msgspec.Struct):
    code: str = ""
    retry_after_ms: int = 0
    incomplete: bool = False
    reason: int = 0


class _Error(msgspec.Struct):
    code: int = 0
    message: str = ""
    data: _ErrorData = msgspec.field(default_factory=_ErrorData)


class _Frame(msgspec.Struct):
    id: str = ""
    method: str = ""
    params: Raw = Raw()
    result: Raw = Raw()
    error: _Error | None = None


class _Result(msgspec.Struct, rename="camel"):
    """The result of a login or a SEND, or the parameters of a DISCONNECT."""

    reason_code: int
    reason: str = ""
    time_diff: int = 0
    installation: str = ""
    message_id: int = 0
    message_seq: int = 0


class _Recv(msgspec.Struct, rename="camel"):
    message_id: int
    message_seq: int
    timestamp: int
    channel_id: str
    channel_type: int
    from_uid: str
    payload: bytes
    header: dict[str, bool] = {}
    setting: dict[str, bool] = {}
    client_msg_no: str = ""
    expire: int = 0
    topic: str = ""


class _Event(msgspec.Struct):
    id: str
    type: str
    timestamp: int
    data: str


class _Part(msgspec.Struct):
    text: str
    end: bool = False


# Not strict, because message ids come as text.
_decode_frame = msgspec.json.Decoder(_Frame).decode
_decode_result = msgspec.json.Decoder(_Result, strict=False).decode
_decode_recv = msgspec.json.Decoder(_Recv, strict=False).decode
_decode_event = msgspec.json.Decoder(_Event).decode
_decode_part = msgspec.json.Decoder(_Part).decode
_encode = msgspec.json.Encoder().encode


class JsonProtocol:
    """Protocol state of one JSON-RPC connection. It is used like `ClientProtocol`."""

    version: Final = LATEST_VERSION

    def __init__(self) -> None:
        self._splitter = JsonSplitter(limit_bytes=FRAME_LIMIT_BYTES)
        # The beginning of a frame that arrives in parts.
        self._parts = bytearray()
        self.logged_in = False
        # The server's time at the login. Until its answer, this machine's.
        self.login_ms = 0
        # Empty if the login has named none.
        self.installation_id = ""

    def connect_frame(self, *, uid: str, token: str, device_id: str, device_flag: int, now_ms: int) -> bytes:
        params = {"uid": uid, "token": token, "deviceId": device_id, "deviceFlag": device_flag}
        # A proxy may forward only whole WebSocket messages, so a large one on a slow link would look like silence.
        params |= {"clientTimestamp": now_ms, "parts": True}
        self.login_ms = now_ms
        return _encode({"id": _LOGIN, "method": "connect", "params": params})

    def send_frame(self, packet: Send) -> bytes:
        params = {
            "header": switches_of(packet.flags, HEADER_BITS),
            "setting": switches_of(packet.setting, SETTING_BITS),
            "clientMsgNo": packet.client_msg_no,
            "channelId": packet.channel_id,
            "channelType": packet.channel_type,
            "expire": packet.expire,
            "topic": packet.topic,
            "payload": packet.payload,
        }
        return _encode({"id": f"{_SEND}{packet.client_seq}", "method": "send", "params": params})

    def call_frame(self, number: int, name: str, body: bytes) -> bytes:
        """Encode a call. body: JSON. Its `CallAnswer` has the same number."""
        return _encode({"id": f"{_CALL}{number}", "method": "call", "params": {"name": name, "body": Raw(body)}})

    def recvack_frame(self, flags: int, message_id: int, message_seq: int) -> bytes:
        params = {"header": switches_of(flags, HEADER_BITS), "messageId": str(message_id), "messageSeq": message_seq}
        return _encode({"method": "recvack", "params": params})

    def event_frame(self, event: Event) -> bytes:
        return _encode({"method": "event", "params": {"type": event.type, "data": event.data.decode()}})

    def ping_frame(self) -> bytes:
        return _encode({"id": _PING, "method": "ping"})

    def receive_data(self, data: bytes) -> list[WireEvent]:
        """Parse bytes from the server into events, in order. Raises ProtocolError if they violate the protocol."""
        self._splitter.receive_data(data)
        events: list[WireEvent] = []
        while (text := self._splitter.next_text()) is not None:
            try:
                frame = _decode_frame(text)
                if frame.method == "part":
                    frame = self._add_part(_decode_part(frame.params)) or frame
                event = _read_notification(frame) if frame.method else self._read_answer(frame)
            except (ValueError, msgspec.MsgspecError) as fault:
                raise ProtocolError(f"the server sent invalid JSON-RPC: {fault}") from None
            if event is not None:
                events.append(event)
        return events

    def _add_part(self, part: _Part) -> _Frame | None:
        """Return the frame that this part completes, if any."""
        self._parts += part.text.encode()
        if len(self._parts) > FRAME_LIMIT_BYTES:
            raise FrameTooLarge(len(self._parts), FRAME_LIMIT_BYTES)
        if not part.end:
            return None
        text, self._parts = bytes(self._parts), bytearray()
        return _decode_frame(text)

    def _read_answer(self, frame: _Frame) -> WireEvent | None:
        kind, number, error = frame.id[:1], frame.id[1:], frame.error
        if kind == _CALL:
            if error is None:
                return CallAnswer(int(number), 200, result=bytes(frame.result))
            data = error.data
            return CallAnswer(
                int(number),
                error.code,
                data.code,
                error.message,
                data.retry_after_ms,
                is_incomplete=data.incomplete,
                reason=data.reason,
            )
        if kind == _SEND:
            result = _Result(ReasonCode.PAYLOAD_DECODE_ERROR) if error else _decode_result(frame.result)
            return Sendack(0, result.message_id, int(number), result.message_seq, result.reason_code)
        if kind == _LOGIN:
            result = _Result(error.code) if error else _decode_result(frame.result)
            self.logged_in = result.reason_code == ReasonCode.SUCCESS
            self.installation_id = result.installation
            self.login_ms += result.time_diff
            return Connack(result.reason_code, result.time_diff)
        return Pong() if kind == _PING else None


def _read_notification(frame: _Frame) -> WireEvent | None:
    if frame.method == "recv":
        recv = _decode_recv(frame.params)
        fields = msgspec.structs.asdict(recv)
        flags, setting = _to_bits(fields.pop("header"), HEADER_BITS), _to_bits(fields.pop("setting"), SETTING_BITS)
        return Received(Recv(flags, setting, msg_key="", **fields), recv.payload)
    if frame.method == "event":
        event = _decode_event(frame.params)
        return Event(event.id, event.type, event.timestamp, event.data.encode())
    if frame.method == "disconnect":
        result = _decode_result(frame.params)
        return Disconnect(result.reason_code, result.reason)
    return None


def _to_bits(switches: Mapping[str, bool], bits: Bits) -> int:
    return sum(bit for name, bit in bits if switches.get(name))
