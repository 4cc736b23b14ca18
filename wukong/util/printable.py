"""Escapes control and invisible characters in users' text, for terminals and logs.

Names, ids and messages may hold anything: unescaped they could clear the screen, set its title, change the direction of
writing or look like log lines. Letters of every script stay, and so do the characters that join them or form an emoji;
everything else is shown as in Python and JSON: \\x1b, \\n, \\u202e.
"""

import json
import re
import unicodedata
from typing import Any, Final

# Control characters, line and paragraph separators, surrogates, characters that embed, override or isolate a direction
# of writing, and invisible characters, with which one name would look like another. The console's view.js has the same
# rules.
_HIDDEN: Final = (
    "\x7f-\x9f\xad\u034f\u115f\u1160\u17b4\u17b5\u180e\u200b\u2028-\u202e\u2060-\u206f\u3164\ufeff\uffa0\ufff0-\ufffb"
    "\ud800-\udfff\U0001d173-\U0001d17a\U000e0001"
)
# Invisible as well, but useful in the right place.
_MARKS: Final = "\u061c\u200e\u200f"
_JOINERS: Final = "\u200c\u200d"
_VARIANTS: Final = "\ufe00-\ufe0f\U000e0100-\U000e01ef"
_TAGS: Final = "\U000e0020-\U000e007f"
_USEFUL_IN_PLACE: Final = _MARKS + _JOINERS + _VARIANTS + _TAGS
INVISIBLE_CHARACTERS: Final = f"\x00-\x1f{_HIDDEN}{_USEFUL_IN_PLACE}"
"""All of these, as the inside of a regular expression's brackets."""
_control: Final = re.compile("[\x00-\x1f\x7f-\x9f]")
_hidden: Final = re.compile(f"[{INVISIBLE_CHARACTERS}]")
_hidden_in_lines: Final = re.compile(f"[\x00-\x09\x0b-\x1f{_HIDDEN}{_USEFUL_IN_PLACE}]")
# Where they are useful: a mark beside a letter of a right-to-left script; a joiner between letters that are not Latin,
# Greek or Cyrillic; a variation selector after such a letter or where it makes an emoji; tags after a flag.
_useful: Final = re.compile(
    f"(?<=[\u0590-\u08ff\ufb1d-\ufefc])[{_MARKS}](?=.)|(?<=.)[{_MARKS}](?=[\u0590-\u08ff\ufb1d-\ufefc])"
    f"|(?<=[\u0590-\u200a\u2010-\U0010ffff])[{_JOINERS}](?=[\u0590-\u200a\u2010-\U0010ffff])"
    f"|(?<=[\xa9\xae\u0590-\u200a\u2010-\ufdff\ufe10-\U000e00ff])[{_VARIANTS}]|(?<=[#*0-9])\ufe0f(?=\u20e3)"
    f"|(?<=[\U0001f3f4{_TAGS}])[{_TAGS}]",
    re.DOTALL,
)


def printable(text: str) -> str:
    """Escape control and invisible characters, so that a user's text is safe on one line of a terminal or log."""
    return _hidden.sub(_escape, text)


def printable_lines(text: str) -> str:
    """Escape control and invisible characters in multi-line output for a terminal, but keep the line breaks.

    The line breaks must be Wukong's own, not a user's."""
    return _hidden_in_lines.sub(_escape, text)


def printable_json(text: str) -> str:
    """Escape invisible characters in JSON text for a terminal, without changing what the JSON decodes to."""
    return _hidden_in_lines.sub(lambda match: _useful_or_empty(match) or json.dumps(match[0])[1:-1], text)


def printable_values(value: Any) -> Any:
    """Escape control and invisible characters in the strings of a decoded JSON value, for output and the audit log."""
    if isinstance(value, str):
        return printable(value)
    if isinstance(value, list):
        return [printable_values(item) for item in value]
    if isinstance(value, dict):
        return {key: printable_values(item) for key, item in value.items()}
    return value


def _useful_or_empty(match: re.Match[str]) -> str:
    return match[0] if _useful.match(match.string, match.start()) else ""


def _escape(match: re.Match[str]) -> str:
    return _useful_or_empty(match) or match[0].encode("unicode_escape").decode()


# Quotation marks that are often copied together with a value.
_QUOTES: Final = "\"'`´“”„‟‘’‚‛«»「」＂＇"


def strip_quotes(text: str) -> str:
    """Remove invisible characters and surrounding quotes from a refused token, to tell if it was just badly copied."""
    text = "".join(character for character in text if not is_invisible(character)).strip()
    return text[1:-1].strip() if len(text) > 1 and text[0] in _QUOTES and text[-1] in _QUOTES else text


def has_control_characters(text: str) -> bool:
    """Whether an id has control characters or U+FFFD (bytes that could not be decoded), which make it invalid."""
    return "\ufffd" in text or _control.search(text) is not None


def is_invisible(character: str) -> bool:
    return character != " " and unicodedata.category(character) in ("Cf", "Cc", "Zs", "Zl", "Zp")


def describe_stray_characters(text: str) -> str:
    """Describe quotation marks or invisible characters that were probably copied into a value by mistake, or "".

    The description never contains the value, which may be a secret."""
    if len(text) > 1 and text[0] in _QUOTES and text[-1] in _QUOTES:
        return f"quotation marks ({text[0]} and {text[-1]}) are part of the value"
    for character in text:
        if is_invisible(character):
            return f"the invisible character U+{ord(character):04X} is part of the value"
    return ""
