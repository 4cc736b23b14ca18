"""WebSocket handshake of the server (RFC 6455, section 4.2), without I/O.

Any path is accepted. Subprotocols and extensions are never negotiated, as the SDKs expect.
"""

import re
from base64 import b64decode, b64encode
from contextlib import suppress
from hashlib import sha1
from typing import Final

import msgspec

from wukong.errors import ProtocolError
from wukong.protocol.wrong_port import DEFAULT_PORTS, http_refusal

REQUEST_LIMIT_BYTES: Final = 16 * 1024
"""Largest accepted request head."""

_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_HEAD_END: Final = b"\r\n\r\n"
_WEBSOCKET_ONLY: Final = f"this port is for WebSocket clients; {DEFAULT_PORTS}"
_REQUEST_LINE: Final = re.compile(rb"([A-Z]+) ([^ ]+) HTTP/1\.([0-9])")
_HEADER: Final = re.compile(rb"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*(.*?)[ \t]*", re.DOTALL)


class UpgradeRefused(ProtocolError):
    """The request does not open a WebSocket. response: HTTP response to write before closing."""

    def __init__(self, status: str, text: str, *, headers: str = "") -> None:
        super().__init__(text)
        self.response = http_refusal(status, text, headers=headers)


class UpgradeRequest(msgspec.Struct, frozen=True):
    """A valid upgrade request, to be answered with `accept_response`.

    size_bytes: its length; WebSocket frames follow. headers: names in lower case, repeated values joined by commas."""

    size_bytes: int
    key: bytes
    headers: dict[str, str]


def read_request(data: bytes) -> UpgradeRequest | None:
    """Parse and validate a WebSocket upgrade request. None if it is incomplete. Raises UpgradeRefused."""
    end = data.find(_HEAD_END, 0, REQUEST_LIMIT_BYTES)
    if end < 0:
        if data and not data[:1].isupper():
            # A WKProto login or TLS, in which the end of a request head would never come.
            raise UpgradeRefused("400 Bad Request", _WEBSOCKET_ONLY)
        if len(data) >= REQUEST_LIMIT_BYTES:
            raise UpgradeRefused("431 Request Header Fields Too Large", "the request line and headers are too long")
        return None
    first, *lines = data[:end].split(b"\r\n")
    line = _REQUEST_LINE.fullmatch(first)
    if line is None:
        raise UpgradeRefused("400 Bad Request", "this is not an HTTP/1.1 request")
    headers = _parse_headers(lines)
    if line[1] != b"GET" or line[3] == b"0":
        raise UpgradeRefused(
            "405 Method Not Allowed",
            f"a WebSocket handshake must use GET and HTTP/1.1; {DEFAULT_PORTS}",
            headers="Allow: GET\r\n",
        )
    # Firefox sends `keep-alive, Upgrade`.
    if "websocket" not in _tokens(headers, "upgrade") or "upgrade" not in _tokens(headers, "connection"):
        raise UpgradeRefused("426 Upgrade Required", _WEBSOCKET_ONLY, headers="Upgrade: websocket\r\n")
    if headers.get("sec-websocket-version") != "13":
        raise UpgradeRefused(
            "426 Upgrade Required", "only WebSocket version 13 is supported", headers="Sec-WebSocket-Version: 13\r\n"
        )
    return UpgradeRequest(end + len(_HEAD_END), _parse_key(headers), headers)


def accept_response(key: bytes) -> bytes:
    """Build the 101 response that completes the handshake."""
    accept = b64encode(sha1(key + _GUID, usedforsecurity=False).digest())
    return (
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: "
        + accept
        + _HEAD_END
    )


def _parse_headers(lines: list[bytes]) -> dict[str, str]:
    headers: dict[str, str] = {}
    for line in lines:
        header = _HEADER.fullmatch(line)
        if header is None:
            raise UpgradeRefused("400 Bad Request", "the request has an invalid header line; use the form Name: value")
        name, value = header[1].decode("ascii").lower(), header[2].decode("latin-1")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return headers


def _tokens(headers: dict[str, str], name: str) -> list[str]:
    return [word.strip().lower() for word in headers.get(name, "").split(",")]


def _parse_key(headers: dict[str, str]) -> bytes:
    text = headers.get("sec-websocket-key", "")
    with suppress(ValueError):
        if len(b64decode(text, validate=True)) == 16:
            return text.encode("ascii")
    raise UpgradeRefused("400 Bad Request", "Sec-WebSocket-Key must be 16 bytes in base64")
