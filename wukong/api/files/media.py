"""The names and media types of files. Both come from users, and end up in addresses and headers."""

import re
from pathlib import PurePosixPath
from typing import Final
from urllib.parse import quote

from wukong.limits import MAX_FILE_NAME_CHARS, MAX_MEDIA_TYPE_BYTES

BYTES_TYPE: Final = "application/octet-stream"

_TYPES_BY_SUFFIX: Final = {
    ".apng": "image/apng",
    ".avif": "image/avif",
    ".bmp": "image/bmp",
    ".gif": "image/gif",
    ".ico": "image/x-icon",
    ".jpeg": "image/jpeg",
    ".jpg": "image/jpeg",
    ".png": "image/png",
    ".webp": "image/webp",
    ".aac": "audio/aac",
    ".flac": "audio/flac",
    ".m4a": "audio/mp4",
    ".mp3": "audio/mpeg",
    ".oga": "audio/ogg",
    ".ogg": "audio/ogg",
    ".opus": "audio/ogg",
    ".wav": "audio/wav",
    ".weba": "audio/webm",
    ".m4v": "video/mp4",
    ".mov": "video/quicktime",
    ".mp4": "video/mp4",
    ".ogv": "video/ogg",
    ".webm": "video/webm",
}
INLINE_TYPES: Final = frozenset(_TYPES_BY_SUFFIX.values())
"""Browsers show these themselves. None can contain a script, as SVG, HTML and PDF can."""
_ALIASES: Final = {
    "image/jpg": "image/jpeg",
    "image/pjpeg": "image/jpeg",
    "image/x-ms-bmp": "image/bmp",
    "image/vnd.microsoft.icon": "image/x-icon",
    "audio/mp3": "audio/mpeg",
    "audio/m4a": "audio/mp4",
    "audio/x-m4a": "audio/mp4",
    "audio/x-flac": "audio/flac",
    "audio/wave": "audio/wav",
    "audio/x-wav": "audio/wav",
    "video/x-m4v": "video/mp4",
}
_DISGUISES: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
"""Control characters, and those that change the direction of a text."""
_MEDIA_TYPE: Final = re.compile(r"[a-z0-9.+-]+/[a-z0-9.+_-]+")


def media_type_of(claimed: str, name: str) -> str:
    """The type to store. Pickers often name none, or `image/*`: then the name's suffix decides."""
    plain = claimed.partition(";")[0].strip().lower()
    if plain != BYTES_TYPE and len(plain) <= MAX_MEDIA_TYPE_BYTES and _MEDIA_TYPE.fullmatch(plain):
        return _ALIASES.get(plain, plain)
    return _TYPES_BY_SUFFIX.get(PurePosixPath(name).suffix.lower(), BYTES_TYPE)


def encode_name(name: str) -> str:
    """A name for an address or a header: without folders, and without characters that could disguise its suffix."""
    last_part = re.split(r"[/\\]", name)[-1][-MAX_FILE_NAME_CHARS:]
    visible = _DISGUISES.sub("", re.sub(r"\s", " ", last_part)).strip()
    return quote(visible if visible.strip(".") else "file", safe="", errors="replace")
