"""Base64 as in Go: standard alphabet, required padding, line breaks allowed anywhere."""

from binascii import Error as Base64Error
from binascii import a2b_base64
from typing import Final

import pybase64

encode_base64: Final = pybase64.b64encode


def decode_base64(text: bytes) -> bytes:
    """Decode standard base64 with padding. Line breaks are ignored. Raises ValueError."""
    try:
        return pybase64.b64decode(text, validate=True)
    except Base64Error:
        return a2b_base64(text.translate(None, b"\r\n"), strict_mode=True)
