"""Hints for clients that connect to the wrong port of a node."""

import re
from typing import Final

DEFAULT_PORTS: Final = (
    "the default ports are 5100 for TCP clients, 5200 for WebSocket clients, 11110 for cluster nodes and 5001 for "
    "the HTTP API"
)

_REQUEST: Final = re.compile(rb"[A-Z]{3,7} [^ ]+ HTTP/1")
_TLS: Final = b"\x16\x03"


def http_refusal(status: str, text: str, *, headers: str = "") -> bytes:
    """Build the HTTP error response for a request to a wrong port or an invalid WebSocket upgrade.

    Close the connection after writing it."""
    body = text + "\n"
    return (
        f"HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\n"
        f"Connection: close\r\n{headers}\r\n{body}"
    ).encode()


def refuse_if_http(data: bytes, speakers: str) -> bytes:
    """Build the refusal if the first data on a port is an HTTP request, else return b"".

    speakers: who the port is for, for example "clients over TCP"."""
    if not _REQUEST.match(data):
        return b""
    return http_refusal("400 Bad Request", f"this port is for {speakers}; {DEFAULT_PORTS}")


def is_tls(data: bytes) -> bool:
    """Whether the first data on a connection is a TLS handshake."""
    return data.startswith(_TLS)
