"""WebSocket framing for servers (RFC 6455), without I/O: reads frames of clients, builds frames for them.

All binary and text messages form one byte stream, however the client divides it: the client protocol is detected from
its content, not from the opcode. An empty reader holds no buffer.

Why not a library: docs/design/gateway.md.
"""

from dataclasses import dataclass
from enum import IntEnum
from struct import Struct
from typing import Final

from aiohttp._websocket.helpers import websocket_mask

BINARY: Final = 0x82
TEXT: Final = 0x81
CLOSE: Final = 0x88
"""First byte of an unfragmented message, and of a CLOSE."""

PING: Final = b"\x89\x00"
"""A whole PING frame. Every WebSocket client answers it by itself."""

_TEXT_START: Final = 0x01
_CONTINUATION: Final = 0x00
_LAST_CONTINUATION: Final = 0x80
_PING: Final = 0x89
_PONG: Final = 0x8A
# FIN and opcode of all valid frames without extensions.
_VALID_FIRST_BYTES: Final = frozenset((0x00, 0x01, 0x02, 0x80, 0x81, 0x82, CLOSE, _PING, _PONG))
_CONTROL_LIMIT_BYTES: Final = 125
# Control frames, empty frames and tiny fragments in one read. More of them only waste CPU time.
_EMPTY_LIMIT_FRAMES: Final = 1_000
_MIN_FRAGMENT_BYTES: Final = 64

_SHORT: Final = Struct("!BBH").pack
_LONG: Final = Struct("!BBQ").pack


class CloseCode(IntEnum):
    """Status code of a CLOSE. 1012 and 1013 make SDKs reconnect."""

    NORMAL = 1000
    PROTOCOL_ERROR = 1002
    NOT_UTF8 = 1007
    POLICY = 1008
    TOO_BIG = 1009
    RESTART = 1012
    TRY_AGAIN = 1013


def frame_header(first: int, body_bytes: int) -> bytes:
    """Build the header of an unmasked frame. first: BINARY or TEXT."""
    if body_bytes < 126:
        return bytes((first, body_bytes))
    if body_bytes < 0x10000:
        return _SHORT(first, 126, body_bytes)
    return _LONG(first, 127, body_bytes)


def close_frame(code: int) -> bytes:
    return bytes((CLOSE, 2)) + code.to_bytes(2, "big")


def unmask(mask: bytes, body: bytes) -> bytes:
    """Decode a client's frame body: XOR with the repeated 4-byte mask."""
    unmasked = bytearray(body)
    websocket_mask(mask, unmasked)
    return bytes(unmasked)


class _FrameError(Exception):
    def __init__(self, code: CloseCode) -> None:
        self.code = code


@dataclass(slots=True, eq=False, kw_only=True)
class FrameReader:
    """Decodes the WebSocket frames of a client.

    Pass received data to `receive_data`, then check `pending_replies` and `is_closed`."""

    limit_bytes: int
    """Largest message, all fragments together. A larger one is refused as soon as its header has arrived."""
    pending_replies: bytes = b""
    """Answers to PING and CLOSE. The caller writes them and resets this."""
    is_closed: bool = False
    """The client has sent CLOSE or a bad frame. Further data is ignored."""
    error_code: CloseCode | None = None
    """The code to close with after a bad frame: 1009 for a message over the limit, 1007 for text that is not UTF-8,
    1008 for a flood of frames without data, else 1002."""
    has_binary: bool = False
    """The client has sent a binary message."""
    # An incomplete frame. Parse it again only when _needed_bytes have arrived.
    _partial: bytearray | None = None
    _needed_bytes: int = 0
    # Fragments of an incomplete message.
    _message: bytearray | None = None
    _message_is_text: bool = False

    def receive_data(self, data: bytes) -> bytes:
        """Decode bytes from a WebSocket client. Returns the joined contents of the messages that they complete."""
        if self.is_closed:
            return b""
        partial = self._partial
        if partial is not None:
            partial += data
            if len(partial) < self._needed_bytes:
                return b""
            data = bytes(partial)
            self._partial = None
        pieces: list[bytes] = []
        try:
            self._read(data, pieces)
        except _FrameError as error:
            self.error_code = error.code
            self._close()
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _read(self, data: bytes, pieces: list[bytes]) -> None:
        size = len(data)
        at = empty_frames = 0
        while size - at >= 2:
            start = at
            first = data[at]
            body_bytes = data[at + 1]
            if first not in _VALID_FIRST_BYTES or body_bytes < 0x80:
                raise _FrameError(CloseCode.PROTOCOL_ERROR)
            body_bytes &= 0x7F
            at += 2
            if first >= CLOSE:
                if body_bytes > _CONTROL_LIMIT_BYTES:
                    raise _FrameError(CloseCode.PROTOCOL_ERROR)
            else:
                if body_bytes > 125:
                    width = 2 if body_bytes == 126 else 8
                    if size - at < width:
                        return self._buffer_partial(data, start, width + 2)
                    body_bytes = int.from_bytes(data[at : at + width], "big")
                    at += width
                    if body_bytes < (126 if width == 2 else 0x10000):
                        raise _FrameError(CloseCode.PROTOCOL_ERROR)
                # Refuse before the body arrives, so that it is never buffered.
                if body_bytes + (len(self._message) if self._message is not None else 0) > self.limit_bytes:
                    raise _FrameError(CloseCode.TOO_BIG)
            end = at + 4 + body_bytes
            if end > size:
                return self._buffer_partial(data, start, end - start)
            body = unmask(data[at : at + 4], data[at + 4 : end])
            at = end
            if first >= CLOSE or not body or (first not in (BINARY, TEXT) and len(body) < _MIN_FRAGMENT_BYTES):
                empty_frames += 1
                if empty_frames > _EMPTY_LIMIT_FRAMES:
                    raise _FrameError(CloseCode.POLICY)
            if first == BINARY and self._message is None:
                self.has_binary = True
                pieces.append(body)
            elif first < CLOSE:
                self._handle_message(first, body, pieces)
            elif first != _PONG:
                self._handle_control(first, body)
                if self.is_closed:
                    return None
        return self._buffer_partial(data, at, 2) if at < size else None

    def _buffer_partial(self, data: bytes, start: int, needed_bytes: int) -> None:
        """Buffer an incomplete frame until needed_bytes of it have arrived."""
        self._partial = bytearray(data[start:])
        self._needed_bytes = needed_bytes

    def _handle_message(self, first: int, body: bytes, pieces: list[bytes]) -> None:
        """Process a text frame or a message fragment, and append the message to `pieces` when it is complete."""
        message = self._message
        if first in (_CONTINUATION, _LAST_CONTINUATION):
            if message is None:
                raise _FrameError(CloseCode.PROTOCOL_ERROR)
            message += body
            if first == _CONTINUATION:
                return
            body = bytes(message)
            self._message = None
            if self._message_is_text:
                _check_text(body)
            pieces.append(body)
        elif message is not None:
            # A new message began before the last fragment of another.
            raise _FrameError(CloseCode.PROTOCOL_ERROR)
        elif first == TEXT:
            _check_text(body)
            pieces.append(body)
        else:
            self._message = bytearray(body)
            self._message_is_text = first == _TEXT_START

    def _handle_control(self, first: int, body: bytes) -> None:
        if first == _PING:
            self.pending_replies += bytes((_PONG, len(body))) + body
            return
        if len(body) == 1:
            raise _FrameError(CloseCode.PROTOCOL_ERROR)
        if body:
            code = int.from_bytes(body[:2], "big")
            if not (1000 <= code <= 1003 or 1007 <= code <= 1014 or 3000 <= code <= 4999):
                raise _FrameError(CloseCode.PROTOCOL_ERROR)
            _check_text(body[2:])
        self.pending_replies += bytes((CLOSE, len(body[:2]))) + body[:2]
        self._close()

    def _close(self) -> None:
        self.is_closed = True
        self._partial = None
        self._message = None


def _check_text(body: bytes) -> None:
    if body.isascii():
        return
    try:
        body.decode()
    except UnicodeDecodeError:
        raise _FrameError(CloseCode.NOT_UTF8) from None
