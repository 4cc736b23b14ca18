"""Shortens a reported message to the size that a report keeps.

The author chooses the bytes, so the first ones may be padding. An excerpt is made of the texts instead: each field that
apps show gets a share of the room, and so do all other fields together.
"""

import json
import re
from bisect import bisect_left
from typing import Any, Final

from wukong.channel.commands import ReportedContent
from wukong.limits import KIB, MAX_REPORTED_BYTES
from wukong.util.json_values import scan_values
from wukong.util.printable import INVISIBLE_CHARACTERS
from wukong.util.work_queue import TimeSlice

_Path = tuple[str, ...]

GAP: Final = " […] "

_PLAIN: Final[_Path] = ()
"""A payload that is no JSON object."""
_STREAM: Final[_Path] = ("stream_data",)
_OTHER: Final[_Path] = ("other",)
_QUOTE: Final[_Path] = ("reply", "payload")
# The fields of WuKongIM's SDKs that apps show, with their shares of the room.
_SHOWN_FIELDS: Final[dict[_Path, int]] = {
    ("content",): 8,
    ("name",): 2,
    ("url",): 2,
    ("reply", "from_uid"): 1,
    ("reply", "from_name"): 1,
    _QUOTE: 4,
    (*_QUOTE, "content"): 4,
    (*_QUOTE, "name"): 1,
    (*_QUOTE, "url"): 1,
}
_SHARES: Final = _SHOWN_FIELDS | {_PLAIN: 8, _STREAM: 8, _OTHER: 2}
_TYPE_FIELDS: Final = (("type",), (*_QUOTE, "type"))

_TYPE: Final = re.compile("[0-9]{1,9}")
_BLANKS: Final = re.compile(rf"[\s{INVISIBLE_CHARACTERS}]{{4,}}")
_REPEATS: Final = re.compile(r"(.)\1{15,}+")
_STEP_CHARS: Final = 16 * KIB
_KEY_CHARS: Final = 32


async def make_excerpt(payload: bytes, stream_data: bytes) -> ReportedContent:
    """The content that a report keeps of a message: all of it, or if that is too much an excerpt.

    The excerpt of a JSON object is one too. Its fields that apps show keep their places, and the rest is in `other`."""
    if len(payload) + len(stream_data) <= MAX_REPORTED_BYTES:
        return ReportedContent(payload, stream_data)
    pace, source = TimeSlice(), payload.decode("utf-8-sig", errors="replace")
    texts, types = await _read_fields(source, pace)
    texts[_STREAM] = stream_data.decode(errors="replace")
    texts = {path: await _remove_padding(text, pace) for path, text in texts.items()}

    def is_too_large(share_chars: int) -> bool:
        content = _assemble(texts, types, share_chars)
        return len(content.payload) + len(content.stream_data) > MAX_REPORTED_BYTES

    return _assemble(texts, types, bisect_left(range(MAX_REPORTED_BYTES), True, key=is_too_large) - 1)


async def _read_fields(source: str, pace: TimeSlice) -> tuple[dict[_Path, str], dict[_Path, int]]:
    """A payload's texts by their places in the excerpt, and its types. Of equal keys, browsers show the last."""
    if not source.lstrip().startswith(("{", '"')):
        return {_PLAIN: source}, {}
    texts: dict[_Path, str] = {}
    types: dict[_Path, int] = {}
    others: dict[str, None] = {}
    for value in scan_values(source):
        await pace.yield_if_expired()
        if value is None:
            continue
        path, text = value.path, value.text
        if path in _TYPE_FIELDS and _TYPE.fullmatch(text):
            types[path] = int(text)
            continue
        # Apps show a payload that is a JSON string as its text.
        path = path or ("content",)
        if value.is_string and path in _SHOWN_FIELDS:
            text, texts[path] = texts.get(path, ""), text
        if text:
            others[f"{path[-1][:_KEY_CHARS]}: {text}".removeprefix(": ")] = None
    if _QUOTE in texts and any(path[:-1] == _QUOTE for path in (*texts, *types)):
        # Of two equal keys, one has a text and one an object.
        others[texts.pop(_QUOTE)] = None
    return (texts | {_OTHER: "\n".join(others)} if others else texts), types


async def _remove_padding(text: str, pace: TimeSlice) -> str:
    """Shorten the runs of blanks, of invisible characters and of one character, unless the text is short."""
    if len(text) <= MAX_REPORTED_BYTES // 32:
        return text
    pieces = []
    for start in range(0, len(text), _STEP_CHARS):
        pieces.append(_REPEATS.sub(r"\1\1\1…", _BLANKS.sub(" ", text[start : start + _STEP_CHARS])))
        await pace.yield_if_expired()
    return "".join(pieces)


def _assemble(texts: dict[_Path, str], types: dict[_Path, int], share_chars: int) -> ReportedContent:
    """The excerpt in which each text has at most share_chars for each of its shares."""
    kept = {path: _cut_middle(text, share_chars * _SHARES[path]) for path, text in texts.items()}
    stream_text = kept.pop(_STREAM)
    payload = kept[_PLAIN] if _PLAIN in kept else _to_json({**types, **kept})
    # JSON can name half of a surrogate pair, which UTF-8 cannot encode.
    return ReportedContent(payload.encode(errors="replace"), stream_text.encode(), True)


def _cut_middle(text: str, limit_chars: int) -> str:
    half = min(limit_chars, MAX_REPORTED_BYTES) // 2
    return text if len(text) <= 2 * half + len(GAP) else text[:half] + GAP + text[len(text) - half :]


def _to_json(fields: dict[_Path, str | int]) -> str:
    root: dict[str, Any] = {}
    for (*parents, name), value in fields.items():
        parent = root
        for key in parents:
            parent = parent.setdefault(key, {})
        parent[name] = value
    return json.dumps(root, ensure_ascii=False, separators=(",", ":"))
