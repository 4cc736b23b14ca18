"""Reads whom a payload mentions: {"mention": {"uids": ["bob"], "all": 1}}.

apply must not use a JSON parser, because how deep that gets depends on the node's stack. So it finds the field by
counting brackets.
"""

import json
import re
from array import array
from contextlib import suppress
from itertools import accumulate, islice

from wukong.limits import MAX_MENTIONS_PER_MESSAGE

EVERYBODY = ""

_NO_PUNCTUATION = bytes.maketrans(b"{}[]:", b"_____")
# As signed bytes: 1 for an opening bracket, -1 for a closing one, else 0.
_DEPTH_STEPS = bytes(1 if byte in b"{[" else 255 if byte in b"}]" else 0 for byte in range(256))
_MENTION_KEY, _UIDS_KEY, _ALL_KEY = (re.compile(rb"%b\s*:\s*" % key) for key in (b'"mention"', b'"uids"', b'"all"'))
_YES = re.compile(rb"(?:1(?:\.0+)?|true)\s*[,}]")
_PLAIN_STRING = re.compile(rb'"[^"]*"')


class _Outline:
    """The structure of a JSON text, found without recursion. It does not check the text's grammar."""

    def __init__(self, payload: bytes) -> None:
        pieces = payload.replace(b"\\\\", b"__").replace(b'\\"', b"__").split(b'"')
        if len(pieces) > 1:
            pieces[1::2] = b'"'.join(pieces[1::2]).translate(_NO_PUNCTUATION).split(b'"')
        self.text = b'"'.join(pieces)
        """The payload with the same length, but no quotes, brackets or colons inside of strings."""
        self.depths = list(accumulate(array("b", self.text.translate(_DEPTH_STEPS))))
        """For each byte, the number of brackets that are open after it."""

    def end_of(self, start: int, bracket: bytes) -> int:
        """Offset of the bracket that closes the one at `start`. 0 if there is another value, or it is never closed."""
        if self.text[start : start + 1] == bracket:
            with suppress(ValueError):
                return self.depths.index(self.depths[start] - 1, start)
        return 0

    def find_value(self, start: int, key: re.Pattern[bytes]) -> int:
        """Offset of a key's value in the object at `start`, or else the text's length. Of equal keys, the last."""
        keys = key.finditer(self.text, start, self.end_of(start, b"{"))
        values = [found.end() for found in keys if self.depths[found.start()] == self.depths[start]]
        return values[-1] if values else len(self.text)


def mentioned_names(payload: bytes) -> list[str]:
    """The first different uids in the payload's own field `mention`, and EVERYBODY if it mentions all.

    Quotations do not count, and neither do items of `uids` that are no texts."""
    payload = payload.strip()
    outline = _Outline(payload)
    if outline.end_of(0, b"{") != len(payload) - 1:
        return []
    mention = outline.find_value(0, _MENTION_KEY)
    uids = outline.find_value(mention, _UIDS_KEY)
    literals = dict.fromkeys(
        payload[found.start() : found.end()]
        for found in _PLAIN_STRING.finditer(outline.text, uids, outline.end_of(uids, b"["))
        if outline.depths[found.start()] == outline.depths[uids] and found[0] != b'""'
    )
    try:
        names: list[str] = json.loads(f"[{b','.join(islice(literals, MAX_MENTIONS_PER_MESSAGE)).decode()}]")
    except ValueError:
        return []
    return [*names, EVERYBODY] if _YES.match(outline.text, outline.find_value(mention, _ALL_KEY)) else names
