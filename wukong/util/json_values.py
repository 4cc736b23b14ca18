"""Scanner for the values in JSON that a hostile user has written.

Parsers disagree about equal keys, deep nesting and broken syntax, so an app may show a text that Python's parser drops
or refuses. This scanner finds every text, and accepts any input.
"""

import json
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

PATH_LIMIT_KEYS: Final = 8

_TOKEN: Final = re.compile(r'[\s,:]*+(?:(?P<opening>[{\[])|(?P<closing>[}\]])|(?P<quote>")|(?P<bare>[^"{}\[\],]++))')
# A limited number of escapes, so that one match takes little time.
_STRING_PIECE: Final = re.compile(r'(?:[^"\\]++|\\.){1,8192}+', re.DOTALL)
_COLON: Final = re.compile(r"\s*+:")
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

    Yields None in between, so that the caller can pause in a text that has few values."""
    keys: list[str] = []
    offset = 0
    while token := _TOKEN.match(source, offset):
        offset, value = token.end(), None
        if token["opening"]:
            keys.append("")
        elif token["closing"]:
            del keys[-1:]
        elif token["bare"]:
            value = Value(tuple(keys[-PATH_LIMIT_KEYS:]), token["bare"].rstrip())
        else:
            while piece := _STRING_PIECE.match(source, offset):
                offset = piece.end()
                yield None
            text = _unescape(source[token.end() : offset])
            offset += 1
            if keys and _COLON.match(source, offset):
                keys[-1] = text
            else:
                value = Value(tuple(keys[-PATH_LIMIT_KEYS:]), text, True)
        yield value


def _unescape(text: str) -> str:
    try:
        return str(_decode_string(f'"{text}"')) if "\\" in text else text
    except ValueError:
        return text
