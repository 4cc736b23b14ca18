"""Splits texts into search terms, the same way for stored messages and for searches.

Scripts written without spaces (Chinese, Japanese, Thai, emoji) and Korean, which attaches endings to its words, are
split into pairs of characters: this needs no dictionary and finds every word. Other scripts are split at everything
that is not a letter or digit. Case, accents and character width are ignored.
"""

import re
import unicodedata
from collections.abc import Iterator
from operator import add
from typing import Final, NamedTuple

SECTION_CHARS: Final = 2_048
"""A longer text is processed in sections of up to twice this length, between which a node can do other work."""
WORD_LIMIT_CHARS: Final = 100
"""Longer words are indexed by their beginning."""

# Thai to Tibetan, Burmese, Khmer, kana, Chinese, Korean, rare Chinese; emoji.
_UNSPACED: Final = (
    "\u0e00-\u0fff\u1000-\u109f\u1780-\u17ff\u3005-\u3007\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af\U00020000-\U0003ffff"
    "\u2600-\u27bf\u2b00-\u2bff\U0001f000-\U0001faff"
)
_EMOJI_SELECTOR: Final = "\ufe0f"
"""Follows a character that is to be shown as an emoji. Not every app writes it."""
_SIGNS_TO_SPACES: Final = {
    code: " " for code in range(0x0591, 0x0E00) if unicodedata.category(chr(code))[0] in "PS"
} | str.maketrans({"\u06dd": " ", "\u09f7": " "})
"""Punctuation and symbols within the ranges of _MARKS and _ACCENTS, such as the full stop of Hindi, separate words. So
do the end of an Arabic verse and a Bengali numeral that is often typed as a full stop."""
# Vowel signs and accents, which Python does not count as letters.
_MARKS: Final = "\u0300-\u036f\u0591-\u05c7\u0610-\u061a\u064b-\u065f\u0670\u06d6-\u06ed\u0900-\u0dff"
# Marks that people leave out when they search: accents, Hebrew and Arabic vowels. Not the breve of й and ў, which are
# letters of their own.
_ACCENTS: Final = re.compile(
    "[\u0300-\u0305\u0307-\u036f\u0591-\u05c7\u0610-\u061a\u064b-\u065f\u0670\u06d6-\u06ed]|(?<![\u0400-\u04ff])\u0306"
)
_PLAIN_LETTERS: Final = str.maketrans({"ı": "i", "ł": "l", "ø": "o", "đ": "d", "æ": "ae", "œ": "oe"})
"""Letters with a stroke or joined letters, which Unicode does not decompose."""
_RUN: Final = re.compile(rf"[{_UNSPACED}]+")
_PIECES: Final = re.compile(rf"[{_UNSPACED}]+|(?:[^\W_{_UNSPACED}]+|[{_MARKS}]+)+")
_BOUNDARY: Final = re.compile(r"[\s!-/:-@\[-`{-~\u3001\u3002\u4e00-\u9fff\uac00-\ud7a3]")
"""No word continues with one of these characters, and none of them combines with the character before it."""


def split_sections(text: str) -> Iterator[str]:
    """Divide a text into short sections, if possible between words."""
    start = 0
    while start < len(text):
        end = start + 2 * SECTION_CHARS
        if boundary := _BOUNDARY.search(text, start + SECTION_CHARS, end):
            end = boundary.start()
        yield text[start:end]
        start = end


def normalize(text: str) -> str:
    """Remove differences that do not matter for a search: case, accents, full and half width, ligatures."""
    if text.isascii():
        return text.lower()
    text = unicodedata.normalize("NFKD", text.replace(_EMOJI_SELECTOR, "")).casefold()
    text = _ACCENTS.sub("", text.translate(_SIGNS_TO_SPACES))
    return unicodedata.normalize("NFKC", text.translate(_PLAIN_LETTERS))


class ParsedQuery(NamedTuple):
    """A search text split into the words and character sequences that a matching message must all contain."""

    words: frozenset[str]
    runs: tuple[str, ...]
    """Sequences of characters in scripts without spaces."""

    @property
    def is_empty(self) -> bool:
        return not self.words and not self.runs

    def terms(self) -> list[str]:
        """The index terms to look up for this query: its words, and the character pairs of its sequences."""
        return [*sorted(self.words), *dict.fromkeys(pair for run in self.runs if len(run) > 1 for pair in _pairs(run))]

    def single_characters(self) -> list[str]:
        """The query's lone characters of scripts without spaces, which are looked up as prefixes of index terms."""
        return [run for run in self.runs if len(run) == 1]

    def matches(self, text: str) -> bool:
        """Whether a text matches the query, without the index: for uncommitted messages, and to recheck each hit."""
        return any(self.match_sections(text))

    def match_sections(self, text: str) -> Iterator[bool]:
        """For each section of a text, yield whether the text matches up to its end. The caller can pause in between."""
        words, runs, recent = self.words, self.runs, ""
        overlap_chars = max(map(len, runs), default=1)
        for section in map(normalize, split_sections(text)):
            # A sequence may begin in the previous section.
            recent = recent[-overlap_chars:] + section
            runs = tuple(run for run in runs if run not in recent)
            if any(word in section for word in words):
                words -= _split(section).words
            yield not words and not runs


def parse_query(text: str) -> ParsedQuery:
    return _split(normalize(text))


def _split(text: str) -> ParsedQuery:
    words: set[str] = set()
    runs: dict[str, None] = {}
    for token in _PIECES.findall(text):
        if _RUN.match(token):
            runs[token] = None
        else:
            words.add(token[:WORD_LIMIT_CHARS])
    return ParsedQuery(frozenset(words), tuple(runs))


def index_terms(text: str) -> str:
    """Terms of a text for the index, separated by spaces.

    The last character of a sequence is a term too, so that a search for it alone finds the text."""
    terms: list[str] = []
    for token in _PIECES.findall("".join(map(normalize, split_sections(text)))):
        if _RUN.match(token):
            terms += _pairs(token)
            terms.append(token[-1])
        else:
            terms.append(token[:WORD_LIMIT_CHARS])
    return " ".join(terms)


def _pairs(run: str) -> Iterator[str]:
    return map(add, run, run[1:], strict=False)
