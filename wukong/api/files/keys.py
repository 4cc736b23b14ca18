"""The keys of private files. A key has a uid and an expiry time, and opens one file (docs/design/files.md)."""

import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final, NamedTuple
from zlib import crc32

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from wukong.errors import RequestRefused
from wukong.limits import DAY_MS, HOUR_MS, SECOND_MS


class Lifetime(NamedTuple):
    stable_s: int
    """A user gets the same key for this long, because a browser downloads a file again for each new URL."""
    grace_s: int
    """The key works for this much longer, so that one from the end of its period is still of use."""


_HOUR_S, _DAY_S = HOUR_MS // SECOND_MS, DAY_MS // SECOND_MS
OVER_CONNECTION: Final = Lifetime(7 * _DAY_S, _DAY_S)
FORWARDED: Final = Lifetime(_HOUR_S, _HOUR_S)
"""A download cannot ask the back end's own rules, so they apply only when the key is renewed."""
_LONGEST_S: Final = sum(OVER_CONNECTION) + _HOUR_S
"""A later expiry time is from a node whose clock was wrong."""
_HEAD: Final = struct.Struct(">Q??")


class Claims(NamedTuple):
    """The content of a key."""

    expires_s: int
    is_vouched: bool
    """The user is no subscriber, and the back end has vouched for them."""
    has_whole_history: bool
    """The user's app also shows the messages from before they deleted the chat."""
    uid: str


def period_end_s(uid: str, lifetime: Lifetime, now_s: int) -> int:
    """When a user's keys change next. That differs between users, so that they don't all download at once."""
    return now_s + lifetime.stable_s - (now_s + crc32(uid.encode())) % lifetime.stable_s


class KeyCipher:
    """Makes and reads keys. AES-SIV needs no nonce, so equal claims give an equal key on every node."""

    def __init__(self, secret: bytes) -> None:
        self._cipher = AESSIV(secret)

    def make_key(self, file_id: str, claims: Claims) -> str:
        content = _HEAD.pack(*claims[:-1]) + claims.uid.encode()
        return urlsafe_b64encode(self._cipher.encrypt(content, [file_id.encode()])).decode().rstrip("=")

    def read_key(self, file_id: str, key: str, now_s: int) -> Claims:
        """Raise RequestRefused unless this cluster has made the key for this file, and it has not expired."""
        if not key:
            raise _refusal("missing", "this file is private, and its URL has no key")
        try:
            content = self._cipher.decrypt(urlsafe_b64decode(key + "=="), [file_id.encode()])
        except (InvalidTag, ValueError):
            raise _refusal("invalid", "this key is not for this file") from None
        expires_s, is_vouched, has_whole_history = _HEAD.unpack_from(content)
        if not now_s < expires_s <= now_s + _LONGEST_S:
            raise _refusal("expired", "this key has expired")
        return Claims(expires_s, is_vouched, has_whole_history, content[_HEAD.size :].decode())


def _refusal(fault: str, text: str) -> RequestRefused:
    advice = "open the file in its chat, or get a key with the call file_urls"
    return RequestRefused(f"{text}; {advice}", status=403, error_code=f"file_key_{fault}")
