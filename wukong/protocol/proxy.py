"""PROXY protocol, versions 1 and 2: the header with the client's address that load balancers put before the data.

Anyone can send such a header, so the caller has to check whether the peer is a trusted proxy.
"""

from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

import msgspec

from wukong.errors import ProtocolError

HEADER_LIMIT_BYTES: Final = 4096
"""Largest accepted version 2 header, including TLVs."""

_V1_START: Final = b"PROXY "
_V1_LIMIT_BYTES: Final = 107
_V2_START: Final = b"\r\n\r\n\x00\r\nQUIT\n"
_V2_FIXED_BYTES: Final = 16
_V2_ADDRESS_BYTES: Final = {1: 4, 2: 16}  # per address, IPv4 and IPv6


class BadProxyHeader(ProtocolError):
    """The data begins like a PROXY header, but is not a valid one."""


class ProxyAddress(msgspec.Struct, frozen=True):
    """Client address from a PROXY header. host: IPv4, or IPv6 without brackets."""

    host: str
    port: int


class ProxyHeader(msgspec.Struct, frozen=True):
    """A parsed PROXY header. size_bytes: its length; the client's data follows.

    source: None for health checks (LOCAL), UNKNOWN, and address families without ports."""

    size_bytes: int
    source: ProxyAddress | None


def could_be_header(data: bytes) -> bool:
    """Whether data begins with a PROXY header, or could do so with more bytes. True for empty data."""
    return data.startswith((_V1_START, _V2_START)) or _V1_START.startswith(data) or _V2_START.startswith(data)


def read_header(data: bytes) -> ProxyHeader | None:
    """Parse the PROXY header at the start of data. None if it is incomplete. Check `could_be_header` first.

    Raises BadProxyHeader if it is invalid or too long (107 bytes for version 1, 4096 for version 2).
    """
    return _read_v2(data) if data.startswith(_V2_START[:1]) else _read_v1(data)


def _read_v1(data: bytes) -> ProxyHeader | None:
    line_end = data.find(b"\n", 0, _V1_LIMIT_BYTES)
    if line_end < 0:
        if len(data) >= _V1_LIMIT_BYTES:
            raise BadProxyHeader(f"PROXY header does not end within {_V1_LIMIT_BYTES} bytes")
        return None
    if data[line_end - 1 : line_end] != b"\r":
        raise BadProxyHeader("PROXY header does not end with CR LF")
    words = data[: line_end - 1].decode("latin-1").split(" ")
    if words[1] == "UNKNOWN":
        return ProxyHeader(line_end + 1, None)
    if len(words) != 6 or words[1] not in ("TCP4", "TCP6"):
        raise BadProxyHeader("PROXY header must contain an address family, two addresses and two ports")
    family = IPv4Address if words[1] == "TCP4" else IPv6Address
    try:
        # Only the client's address is parsed: behind another proxy, nginx may write its own in another family.
        source = family(words[2])
    except ValueError as error:
        raise BadProxyHeader(f"PROXY header has an invalid client address: {error}") from None
    port = parse_port(words[4])
    if port is None or parse_port(words[5]) is None:
        raise BadProxyHeader("PROXY header has an invalid port; ports must be numbers up to 65535")
    return ProxyHeader(line_end + 1, ProxyAddress(_text(source), port))


def _text(address: IPv4Address | IPv6Address) -> str:
    """Format an address. Dual-stack proxies write IPv4 clients as ::ffff:a.b.c.d."""
    return str(getattr(address, "ipv4_mapped", None) or address)


def parse_port(text: str) -> int | None:
    """Parse a port number in a proxy's header; None unless it is decimal and at most 65535."""
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 5 and int(text) <= 0xFFFF else None


def _read_v2(data: bytes) -> ProxyHeader | None:
    if len(data) < _V2_FIXED_BYTES:
        return None
    version, command = data[12] >> 4, data[12] & 0x0F
    if version != 2 or command > 1:
        raise BadProxyHeader(f"PROXY header has an unsupported version ({version}) or command ({command})")
    size_bytes = _V2_FIXED_BYTES + int.from_bytes(data[14:16], "big")
    if size_bytes > HEADER_LIMIT_BYTES:
        raise BadProxyHeader(f"PROXY header of {size_bytes} bytes is over the limit of {HEADER_LIMIT_BYTES}")
    if len(data) < size_bytes:
        return None
    address_bytes = _V2_ADDRESS_BYTES.get(data[13] >> 4)
    # LOCAL: the proxy's own connection. Its address is meaningless.
    if command == 0 or address_bytes is None:
        return ProxyHeader(size_bytes, None)
    ports_at = _V2_FIXED_BYTES + 2 * address_bytes
    if size_bytes < ports_at + 4:
        raise BadProxyHeader("PROXY header is too short for its addresses")
    source = ip_address(data[_V2_FIXED_BYTES : _V2_FIXED_BYTES + address_bytes])
    return ProxyHeader(size_bytes, ProxyAddress(_text(source), int.from_bytes(data[ports_at : ports_at + 2], "big")))
