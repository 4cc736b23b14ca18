"""Encrypted frames between nodes, and the messages in them.

    frame     length (4 bytes, big endian, of what follows) | body
    sealed    AES-256-GCM of a msgpack array of messages; the nonce is the number of the frame in its direction
    message   array: kind, group, body

The frame number is not transmitted; both ends count. A frame that was dropped, repeated, reordered, changed, or
encrypted for another connection or direction therefore fails to decrypt. Each key is used for one direction of one
connection, so no nonce repeats. An empty array is a ping.
"""

import struct
from typing import Annotated, Any

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from wukong.errors import FrameTooLarge, ProtocolError

HEADER_BYTES = 4
TAG_BYTES = 16
ARRAY_HEADER_BYTES = 5
OVERHEAD_BYTES = TAG_BYTES + ARRAY_HEADER_BYTES
"""Size of a frame with one message, minus the message and the frame header."""

_NONCE_BYTES = 12
_MANY_CHUNKS = 1024

Message = tuple[Annotated[int, msgspec.Meta(ge=0, le=255)], Annotated[int, msgspec.Meta(ge=0, le=0xFFFF)], Any]

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[Message])


class UnauthenticFrame(ProtocolError):
    """A frame could not be decrypted as the next one of its sender. The connection must be closed."""


class MalformedFrame(ProtocolError):
    """An authentic frame does not contain valid messages. The connection must be closed."""


class FrameReader:
    """Splits a byte stream into frame bodies.

    limit_bytes: largest accepted body; may be changed between two frames. A larger one raises FrameTooLarge as soon as
    its length is known, and the connection must be closed.
    """

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._data: memoryview = memoryview(b"")  # joined, not yet returned
        self._chunks: list[bytes] = []  # received after _data
        self._chunk_bytes = 0
        self._needed_bytes = HEADER_BYTES

    @property
    def awaited_bytes(self) -> int:
        """Length of the incomplete frame, as far as it is known. A large frame extends the link's silence timeout."""
        return self._needed_bytes

    def receive(self, data: bytes) -> None:
        if not self._data and not self._chunks:
            self._data = memoryview(data)
            return
        self._chunks.append(data)
        self._chunk_bytes += len(data)
        if len(self._chunks) >= _MANY_CHUNKS:
            self._join()

    def next_frame(self) -> memoryview | None:
        """Return the next complete body, or None if more data is needed.

        The body may keep the received data in memory."""
        while len(self._data) + self._chunk_bytes >= self._needed_bytes:
            if len(self._data) < self._needed_bytes:
                self._join()
            length = int.from_bytes(self._data[:HEADER_BYTES], "big")
            # Check before the body arrives, so that a peer cannot make this node buffer a frame that is too large.
            if length > self.limit_bytes:
                raise FrameTooLarge(length, self.limit_bytes)
            end = HEADER_BYTES + length
            if len(self._data) >= end:
                body = self._data[HEADER_BYTES:end]
                self._data = self._data[end:]
                self._needed_bytes = HEADER_BYTES
                return body
            self._needed_bytes = end
        return None

    def _join(self) -> None:
        self._data = memoryview(b"".join((self._data, *self._chunks)))
        self._chunks.clear()
        self._chunk_bytes = 0


def frame(body: bytes) -> bytes:
    """Prefix a body with its length."""
    return len(body).to_bytes(HEADER_BYTES, "big") + body


class Sealer:
    """Encrypts the frames of one direction of a connection. key: 32 bytes, used for nothing else."""

    def __init__(self, key: bytes) -> None:
        self._cipher = AESGCM(key)
        self._count = 0

    def seal(self, body: bytes) -> tuple[bytes, bytes]:
        """Encrypt a body. Returns the frame header and the encrypted body, in their order on the wire."""
        nonce = self._count.to_bytes(_NONCE_BYTES, "big")
        self._count += 1
        sealed = self._cipher.encrypt(nonce, body, None)
        return len(sealed).to_bytes(HEADER_BYTES, "big"), sealed


class Opener:
    """Decrypts the frames of a Sealer with the same key."""

    def __init__(self, key: bytes) -> None:
        self._cipher = AESGCM(key)
        self._count = 0

    def open(self, sealed: bytes | memoryview) -> bytes:
        """Decrypt the next frame. Raises UnauthenticFrame, after which the connection must be closed."""
        nonce = self._count.to_bytes(_NONCE_BYTES, "big")
        self._count += 1
        if len(sealed) < TAG_BYTES:
            raise UnauthenticFrame("the frame is too short to be an encrypted message from another node")
        try:
            return self._cipher.decrypt(nonce, sealed, None)
        except InvalidTag:
            raise UnauthenticFrame("frame was altered, replayed or sent out of order") from None


def encode_message(kind: int, group: int, body: object) -> bytes:
    """Encode a message. Raises TypeError if msgpack cannot encode its body."""
    return _encoder.encode((kind, group, body))


def join_messages(messages: list[bytes]) -> bytes:
    """Build the body of a frame from encoded messages. It is at most ARRAY_HEADER_BYTES longer than they are."""
    count = len(messages)
    if count < 16:
        header = bytes((0x90 | count,))
    elif count < 1 << 16:
        header = struct.pack(">BH", 0xDC, count)
    else:
        header = struct.pack(">BI", 0xDD, count)
    return b"".join((header, *messages))


def split_messages(body: bytes) -> list[Message]:
    """Decode the messages of a frame as (kind, group, body). Bytes stay bytes. Raises MalformedFrame."""
    try:
        return _decoder.decode(body)
    except (msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError) as error:
        raise MalformedFrame(f"the frame cannot be decoded as a list of messages: {error}") from None
