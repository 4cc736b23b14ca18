"""The ids of files: a marker, the slot, and a hash of the upload's secret.

An id has only letters and digits, so that it looks the same in any payload, however JSON escapes its address. Whoever
knows it can download the file, but cannot derive the secret with which it is uploaded.
"""

import re
from hashlib import blake2b
from itertools import islice
from typing import Final

from wukong.channel.schema.formats import DISTINCT_FILES_FORMAT, NEWEST_FORMAT
from wukong.limits import MAX_FILE_URLS_PER_MESSAGE, MAX_FILES_PER_MESSAGE

FILE_MARKER: Final = b"wkfile"
SECRET_BYTES: Final = 16
ID_CHARS: Final = 42
ID_PATTERN: Final = "wkfile[0-9a-f]{36}"
TOKEN_PATTERN: Final = "[0-9a-f]{36}"
"""The end of an upload's address: the slot and the secret."""
TOO_MANY_FILES: Final = (
    f"the payload contains too many files; the limit is {MAX_FILES_PER_MESSAGE} different files and "
    f"{MAX_FILE_URLS_PER_MESSAGE} URLs of files, so use several messages"
)

_SLOT_DIGITS: Final = 4
_ID: Final = re.compile(ID_PATTERN.encode())


def upload_token(slot: int, secret: bytes) -> str:
    return f"{slot:0{_SLOT_DIGITS}x}{secret.hex()}"


def id_of_token(token: str) -> str:
    digest = blake2b(token.encode(), digest_size=SECRET_BYTES).hexdigest()
    return f"{FILE_MARKER.decode()}{token[:_SLOT_DIGITS]}{digest}"


def is_file_id(text: str) -> bool:
    return _ID.fullmatch(text.encode()) is not None


def slot_of_file(file_id: str) -> int:
    return int(file_id[len(FILE_MARKER) :][:_SLOT_DIGITS], 16)


def lowest_id_of_slot(slot: int) -> str:
    """A cursor that precedes the slot's files."""
    return f"{FILE_MARKER.decode()}{upload_token(slot, bytes(SECRET_BYTES))}"


def without_file_ids(payload: bytes) -> bytes:
    """A payload with only the marker in place of each id."""
    return _ID.sub(FILE_MARKER, payload)


def named_files(payload: bytes, log_format: int = NEWEST_FORMAT) -> list[str]:
    """The first different ids that a payload or a URL has. The list of an older format is a prefix of today's."""
    searched_count = MAX_FILE_URLS_PER_MESSAGE if log_format >= DISTINCT_FILES_FORMAT else MAX_FILES_PER_MESSAGE
    different = dict.fromkeys(found[0] for found in islice(_ID.finditer(payload), searched_count))
    return [file_id.decode() for file_id in islice(different, MAX_FILES_PER_MESSAGE)]


def has_too_many_files(payload: bytes) -> bool:
    """Whether a payload has more ids than `named_files` examines, so that its last files would be lost."""
    if payload.count(FILE_MARKER) <= MAX_FILES_PER_MESSAGE:
        return False
    file_ids = [found[0] for found in islice(_ID.finditer(payload), MAX_FILE_URLS_PER_MESSAGE + 1)]
    return len(file_ids) > MAX_FILE_URLS_PER_MESSAGE or len(set(file_ids)) > MAX_FILES_PER_MESSAGE
