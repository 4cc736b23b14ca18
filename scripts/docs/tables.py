"""Prepares the site's tables for phones, where site.css shows each row of a wide table as a block of labelled cells."""

import html
import itertools
import re
import unicodedata

PHONE_WIDTH_CHARS = 44
"""What fits into 390 px, in Latin letters."""
CELL_PADDING_CHARS = 3
WRAPPED_WIDTH_CHARS = 28
"""A column of longer texts is still easy to read at this width."""

_TABLE = re.compile(r"<table>(.*?)</table>", re.DOTALL)
_CELL = re.compile(r"<t[hd]\b[^>]*>(.*?)</t[hd]>", re.DOTALL)


def label_tables(page: str) -> str:
    """Mark each table that is too wide for a phone with `data-wide`, and give its cells their column's heading."""
    return _TABLE.sub(_label_table, page)


def _label_table(table: re.Match[str]) -> str:
    rows = [[_text_of(cell) for cell in _CELL.findall(row)] for row in table[1].split("<tr>")[1:]]
    if sum(map(_column_width, zip(*rows, strict=True))) <= PHONE_WIDTH_CHARS:
        return table[0]
    headings = itertools.cycle(rows[0])
    content = re.sub(r"<td\b", lambda _: f'<td data-label="{html.escape(next(headings))}"', table[1])
    # Browsers break no line before a slash, so a Chinese list of routes would widen its column.
    content = content.replace("、<code>", "、<wbr><code>")
    return f"<table data-wide>{content}</table>"


def _text_of(cell: str) -> str:
    return html.unescape(re.sub(r"<[^>]*>", "", cell))


def _column_width(texts: tuple[str, ...]) -> int:
    widest = max(sum(2 if unicodedata.east_asian_width(each) in "WF" else 1 for each in text) for text in texts)
    return min(widest, WRAPPED_WIDTH_CHARS) + CELL_PADDING_CHARS
