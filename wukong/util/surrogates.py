"""Finds and replaces lone surrogates in JSON, which JavaScript writes after it has cut a text inside an emoji."""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Final

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_HIGH, _LOW = rb"\\u[dD][89abAB]..", rb"\\u[dD][c-fC-F].."
_LONE_ESCAPE: Final = re.compile(rb"%b(?!%b)|%b(?<!%b%b)" % (_HIGH, _LOW, _LOW, _HIGH, _LOW))
_NAME_LIMIT_CHARS: Final = 40


def decode_repairing[T](decode: Callable[[bytes], T], data: bytes) -> T:
    """Decode JSON with msgspec, and read lone surrogates and invalid UTF-8, which it rejects, as U+FFFD."""
    with suppress(ValueError):
        return decode(data)
    # An escaped backslash must not look like the beginning of an escape.
    plain = data.replace(b"\\\\", b"\\u005c")
    return decode(_LONE_ESCAPE.sub("\ufffd".encode(), plain).decode(errors="replace").encode())


def describe_lone_surrogate(data: bytes) -> str:
    """An error message that names the first field whose text, or list of texts, has one; "" if there is none."""
    names: list[str] = []

    def check_fields(fields: list[tuple[str, object]]) -> None:
        for name, value in fields:
            items = value if isinstance(value, list) else [value]
            if _SURROGATE.search("".join(item for item in items if isinstance(item, str))):
                names.append(name)

    with suppress(ValueError, RecursionError):
        json.loads(data, object_pairs_hook=check_fields)
    if not names:
        return ""
    return (
        f"{json.dumps(names[0][:_NAME_LIMIT_CHARS])} is not valid Unicode: it contains an unpaired surrogate, such as "
        "half of an emoji"
    )
