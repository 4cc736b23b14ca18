"""Base64 as in Go: standard alphabet, required padding, line breaks allowed anywhere.

The server has pybase64, which is much faster for large payloads. The SDK's own package works without it.
"""

import base64
from binascii import Error as Base64Error
from binascii import a2b_base64
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if not TYPE_CHECKING:
    with suppress(ImportError):
        import pybase64 as base64

encode_base64: Final = base64.b64encode


def decode_base64(text: bytes) -> bytes:
    """Decode standard base64 with padding. Line breaks are ignored. Raises ValueError."""
    try:
        return base64.b64decode(text, validate=True)
    except Base64Error:
        return a2b_base64(text.translate(None, b"\r\n"), strict_mode=True)
