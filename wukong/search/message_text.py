"""The text by which a search finds a message. A change of it needs a new `FORMAT` of the index."""

import re
import unicodedata
from typing import Final

import msgspec
from msgspec import Raw

from wukong.constants import FILE_PAYLOAD_TYPES
from wukong.util.surrogates import decode_repairing

NAME_LIMIT_CHARS: Final = 1_024
"""Only this much of a file's name can be found."""

_TYPES_WITH_FILE: Final = tuple(Raw(b"%d" % each) for each in FILE_PAYLOAD_TYPES)
_JOINTS: Final = re.compile(r"(?<=[^\W\d_]{3})(?=\d)|(?<=\d)(?=[^\W\d_]{3})|(?<=[^\W\d_A-Z])(?=[A-Z][^\W\d_A-Z])")
"""Where the words of a name meet without a separator, as in `Invoice1041` and `InvoiceMarch`."""
_DECODING_ERRORS: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


class _Payload(msgspec.Struct):
    content: str | None = None
    # These stay undecoded, so that no value of theirs can hide the content.
    type: Raw = Raw()
    name: Raw = Raw()


_decode = msgspec.json.Decoder(_Payload).decode
_decode_text = msgspec.json.Decoder(str).decode
_NO_FIELDS: Final = _Payload()


def searchable_text(payload: bytes, stream_text: bytes, *, finds_names: bool = True) -> str:
    """The name of a message's file, the text that was streamed into it, and the `content` of its JSON payload."""
    try:
        fields = decode_repairing(_decode, payload) if payload.lstrip()[:1] == b"{" else _NO_FIELDS
    except _DECODING_ERRORS:
        fields = _NO_FIELDS
    text = fields.content or ""
    if stream_text:
        text = f"{stream_text.decode(errors='ignore')}\n{text}"
    return f"{_name_words(fields.name)}\n{text}" if finds_names and fields.type in _TYPES_WITH_FILE else text


def _name_words(field: Raw) -> str:
    """A file's name as it is written, and again with its joined words apart."""
    try:
        name = unicodedata.normalize("NFC", decode_repairing(_decode_text, bytes(field))[:NAME_LIMIT_CHARS])
    except _DECODING_ERRORS:
        return ""
    parted = _JOINTS.sub(" ", name)
    return name if parted == name else f"{name}\n{parted}"
