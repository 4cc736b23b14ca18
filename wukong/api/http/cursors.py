"""Cursors that name a uid, in a form that survives a URL which the caller does not encode.

The server would read an unencoded + as a space, and return the same page forever.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from typing import Final

from wukong.channel.schema.formats import URL_SAFE_CURSORS_FORMAT
from wukong.channel.schema.rows import Settings

_PLAIN: Final = re.compile(r"[A-Za-z0-9_.-]*")
_MARKER: Final = "~"


def cursor_of_uid(uid: str, settings: Settings) -> str:
    """The cursor for a uid. It is the uid itself while a node of the previous release may get the next request."""
    return _encode(uid) if settings.format >= URL_SAFE_CURSORS_FORMAT else uid


def uid_of_cursor(cursor: str) -> str:
    """The uid that a cursor names. Any other text is a uid itself."""
    with suppress(ValueError):
        if _encode(uid := urlsafe_b64decode(f"{cursor[1:]}==").decode()) == cursor:
            return uid
    return cursor


def _encode(uid: str) -> str:
    return uid if _PLAIN.fullmatch(uid) else _MARKER + urlsafe_b64encode(uid.encode()).decode().rstrip("=")
