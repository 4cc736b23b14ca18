"""Wire format between a node and its plugins: the frames of WuKongIM's wkrpc.

    ping     WUKONG, 5
    others   WUKONG, a type, the length of the body (4 bytes, big endian), the body

Numbers in bodies are little endian; strings and bytes follow their length.
"""

import struct
import time
from collections.abc import Iterator
from typing import Final, NamedTuple

from wukong.limits import MIB

CONNECT: Final = 1
CONNACK: Final = 2
REQUEST: Final = 3
RESPONSE: Final = 4
PING: Final = 5
MESSAGE: Final = 6

OK: Final = 0
FAILED: Final = 1
UNKNOWN: Final = 2
"""Statuses of a response."""

FRAME_LIMIT_BYTES: Final = 64 * MIB

_MAGIC: Final = b"WUKONG"
_HEAD_BYTES: Final = len(_MAGIC) + 1 + 4


class PluginCallFailed(Exception):
    """A call between a node and a plugin failed. `status` is FAILED or UNKNOWN."""

    def __init__(self, text: str, status: int = FAILED) -> None:
        super().__init__(text)
        self.status = status


class Frame(NamedTuple):
    """One frame on the socket between a node and a plugin. Fields that its kind lacks keep their defaults."""

    kind: int
    number: int = 0
    """Links a response to its request."""
    path: str = ""
    """Of a request. In a CONNECT, the plugin's name."""
    status: int = 0
    """Of a response."""
    type: int = 0
    """Of a MESSAGE: 2 PersistAfter, 3 Receive."""
    body: bytes = b""


def encode(frame: Frame) -> bytes:
    kind, body = frame.kind, frame.body
    if kind == PING:
        return _MAGIC + bytes((PING,))
    size = len(body).to_bytes(4, "little")
    number = (frame.number & (1 << 64) - 1).to_bytes(8, "little")
    if kind in (CONNECT, REQUEST):
        path = frame.path.encode()
        header = number + len(path).to_bytes(2, "little") + path + (b"\0\0" if kind == CONNECT else b"")
    elif kind == CONNACK:
        header = number + bytes((frame.status,))
    elif kind == RESPONSE:
        header = number + struct.pack("<Bq", frame.status, time.time_ns() // 1_000_000)
    else:
        header = number + struct.pack("<IQ", frame.type, 0)
    return b"".join((_MAGIC, bytes((kind,)), (len(header) + 4 + len(body)).to_bytes(4, "big"), header, size, body))


def _decode(kind: int, raw: bytes) -> Frame:
    """Decode the body of a frame. Raises ValueError."""
    try:
        (number,) = struct.unpack_from("<Q", raw)
        at, path, status, message = 8, "", 0, 0
        if kind in (CONNECT, REQUEST):
            (size,) = struct.unpack_from("<H", raw, at)
            at += 2 + size
            path = raw[at - size : at].decode()
            if kind == CONNECT:  # a token, which plugins leave empty
                at += 2 + struct.unpack_from("<H", raw, at)[0]
        elif kind == CONNACK:
            status, at = raw[at], at + 1
        elif kind == RESPONSE:
            status, at = raw[at], at + 9
        elif kind == MESSAGE:
            (message,), at = struct.unpack_from("<I", raw, at), at + 12
        else:
            raise ValueError(f"a frame of the unsupported type {kind}")
        (size,) = struct.unpack_from("<I", raw, at)
    except (struct.error, IndexError) as error:
        raise ValueError("a truncated frame") from error
    if len(raw) < at + 4 + size:
        raise ValueError("a truncated frame")
    return Frame(kind, number, path, status, message, raw[at + 4 : at + 4 + size])


class FrameDecoder:
    """Splits a stream of bytes into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Add received bytes and yield the complete frames. Raises ValueError for invalid data or too long a frame."""
        buffer = self._buffer
        buffer += data
        at = 0
        try:
            while len(buffer) - at > len(_MAGIC):
                if not buffer.startswith(_MAGIC, at):
                    raise ValueError("data that is not a valid frame")
                kind = buffer[at + len(_MAGIC)]
                if kind == PING:
                    at += len(_MAGIC) + 1
                    yield Frame(PING)
                    continue
                begin = at + _HEAD_BYTES
                if len(buffer) < begin:
                    return
                size = int.from_bytes(buffer[begin - 4 : begin], "big")
                if size > FRAME_LIMIT_BYTES:
                    raise ValueError(f"a frame of {size} bytes; the limit is {FRAME_LIMIT_BYTES}")
                if len(buffer) < begin + size:
                    return
                at = begin + size
                yield _decode(kind, bytes(buffer[begin:at]))
        finally:
            del buffer[:at]
