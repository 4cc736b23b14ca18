"""Scanner for the values in JSON that a hostile user has written.

Parsers disagree about equal keys, deep nesting and broken syntax, so an app may show a text that Python's parser drops
or refuses. This scanner finds every text, and accepts any input.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

PATH_LIMIT_KEYS: Final = 8

_TOKEN: Final = re.compile(
    r"""[\s,:]*+ (?:
        (?P<opening> [{\[] ) | (?P<closing> [}\]] )
        | " (?P<string> (?: [^"\\]++ | \\. )*+ ) "? (?P<colon> \s*+ : )?
        | (?P<bare> [^"{}\[\],]++ ) | \Z
    )""",
    re.VERBOSE | re.DOTALL,
)
_decode_string: Final = json.JSONDecoder(strict=False).decode


class Value(NamedTuple):
    """A value in a JSON text."""

    path: tuple[str, ...] = ()
    """The keys that lead to it, at most the last PATH_LIMIT_KEYS. An item of a list has the key ""."""
    text: str = ""
    is_string: bool = False
    """False for numbers, `true`, `false`, `null` and broken syntax, which are not decoded."""


def scan_values(source: str) -> Iterator[Value | None]:
    """Yield all values of a JSON text in order, also those of equal keys.

    Yields None for each bracket and key, so that the caller can pause in a text that has nothing else."""
    keys: list[str] = []
    for token in _TOKEN.finditer(source):
        value = None
        if token["opening"]:
            keys.append("")
        elif token["closing"]:
            del keys[-1:]
        elif token["colon"] and keys:
            keys[-1] = _unescape(token["string"])
        elif token["string"] is not None:
            value = Value(tuple(keys[-PATH_LIMIT_KEYS:]), _unescape(token["string"]), True)
        elif token["bare"]:
            value = Value(tuple(keys[-PATH_LIMIT_KEYS:]), token["bare"].rstrip())
        yield value


def _unescape(text: str) -> str:
    with suppress(ValueError):
        text = _decode_string(f'"{text}"')
    return text
