"""Reads the tables in the input files of `wukong import`, as editors, spreadsheets and database shells save them.

UTF-8 or UTF-16, with or without a byte-order mark; Windows line endings; quoted cells separated by commas, semicolons
or tabs; tables drawn with `|` and `-`; terminal colours; empty lines and columns; comments after `#` or `//`. The
caller interprets the columns.
"""

import csv
import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from wukong.limits import MIB

# A larger file is refused unread.
FILE_LIMIT_BYTES: Final = 256 * MIB

_DELIMITERS: Final = "\t;,"
# First line with which spreadsheets declare the delimiter.
_SEPARATOR_LINE: Final = re.compile(r'^"?sep=(.)"?$')
# Line between the rows of a drawn table, like `+---+---+`.
_BORDER_LINE: Final = re.compile(r"(?=.*-)(?=.*[|+])[-=:|+ ]+")
# Comments, Markdown's fences, and psql's rule and footer. A spreadsheet's error value such as #N/A is no comment.
_COMMENT: Final = re.compile(r"#(?!N/A|[A-Z/0]+[!?]).*|//.*|/\*.*\*/|```.*|-{3,}|\(\d+ rows?\)")
_NEWLINES: Final = re.compile(r"\r\n|\r|\n")
# Escape sequences of colours, in output copied from a terminal.
_COLOUR_CODES: Final = re.compile(r"\x1b\[[\d;]*m")
# Invisible characters around a cell, which come with copied text.
_INVISIBLE: Final = (
    "\ufeff\u200b\u200c\u200d\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2060\u2066\u2067\u2068\u2069\x00"
)


TITLE_LINES: Final = 10
# Most lines of one cell, so that an unclosed quote does not swallow the rest of the file.
_CELL_LINES: Final = 10


class TableRow(NamedTuple):
    """One row of the table, with the number of its first line in the file, from 1."""

    number: int
    text: str
    cells: list[str]
    """Without surrounding quotes and white space, and without empty cells at the end."""


def read_text(path: Path) -> str:
    """Read a UTF-8 or UTF-16 file. Raises OSError, and ValueError if it is too large or not text."""
    if path.stat().st_size > FILE_LIMIT_BYTES:
        raise ValueError(
            f"{path} is larger than {FILE_LIMIT_BYTES // MIB} MiB, the limit for an input file of the import; check "
            "that it is the right file"
        )
    data = path.read_bytes()
    encoding = json.detect_encoding(data)
    try:
        return data.decode(_encoding_without_bom(data) if encoding == "utf-8" else encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(
            f"{path}, line {line}: neither UTF-8 nor UTF-16 text. Save the file as UTF-8 (in Excel: CSV UTF-8)"
        ) from None


def _encoding_without_bom(data: bytes) -> str:
    """Detect UTF-16 without a byte-order mark: digits and Latin letters have one zero byte each there."""
    start = data[:4096]
    if start.count(0, 1) * 4 > len(start):
        return "utf-16-le" if start[1::2].count(0) >= start[::2].count(0) else "utf-16-be"
    return "utf-8"


def content_lines(text: str) -> list[str]:
    """Split a file's text into stripped lines. Comments become empty lines, so that the line numbers stay."""
    return ["" if _COMMENT.fullmatch(line) else line for line in map(strip_invisible, _split_lines(text))]


def _split_lines(text: str) -> list[str]:
    return _NEWLINES.split(_COLOUR_CODES.sub("", text))


def parse_rows(text: str) -> list[TableRow]:
    """Split a file's text into rows, without empty lines and comments."""
    texts = content_lines(text)
    delimiter = None
    if declared := _SEPARATOR_LINE.match(texts[0]):
        delimiter, texts[0] = declared[1], ""
    if any(map(_BORDER_LINE.fullmatch, texts)):
        rows = ["" if _BORDER_LINE.fullmatch(line) or "|" not in line else line for line in texts]
        # psql draws no frame, so a row that starts with a bar has an empty first cell there.
        frame = "|" if next(filter(None, rows), "").startswith("|") else ""
        delimiter, texts = "|", [row.removeprefix(frame).removesuffix("|").strip() for row in rows]
    lines = [(number, line) for number, line in enumerate(texts, 1) if line]
    # Use the delimiter that occurs in most lines.
    delimiter = delimiter or max(_DELIMITERS, key=lambda character: sum(character in line for _, line in lines))
    if delimiter == "\t" and any("\t" in line for _, line in lines):
        lines = _restore_leading_tabs(lines, _split_lines(text))
    found, index = [], 0
    while index < len(lines):
        count = _count_row_lines([line for _, line in lines[index : index + _CELL_LINES]], delimiter)
        text = "\n".join(line for _, line in lines[index : index + count])
        if cells := _parse_csv(text, delimiter)[0]:
            found.append(TableRow(lines[index][0], text.lstrip("\t"), cells))
        index += count
    return found


def _restore_leading_tabs(lines: list[tuple[int, str]], originals: list[str]) -> list[tuple[int, str]]:
    """Give stripped lines their empty first cells back. Tabs with which every line starts are only indentation."""
    counts = [len(originals[number - 1]) - len(originals[number - 1].lstrip("\t")) for number, _ in lines]
    indent = min(counts)
    return [(number, "\t" * (count - indent) + line) for (number, line), count in zip(lines, counts, strict=True)]


def _count_row_lines(lines: Sequence[str], delimiter: str) -> int:
    """Count the lines of the first CSV row: several if a quoted cell continues on the next line."""
    if lines[0].count('"') % 2:
        for count in range(2, len(lines) + 1):
            if lines[count - 1].count('"') % 2:
                return count if len(_parse_csv("\n".join(lines[:count]), delimiter)) == 1 else 1
    return 1


def strip_invisible(text: str) -> str:
    """Strip white space and invisible characters from both ends."""
    previous = None
    while text != previous:
        previous, text = text, text.strip().strip(_INVISIBLE)
    return text


def _parse_csv(text: str, delimiter: str) -> list[list[str]]:
    """Parse CSV lines into rows of stripped cells, without empty cells at the end."""
    found = []
    for row in csv.reader(text.splitlines(keepends=True), delimiter=delimiter, skipinitialspace=True):
        cells = [strip_invisible(cell) for cell in row]
        while cells and not cells[-1]:
            cells.pop()
        found.append(cells)
    return found


def find_header(rows: Sequence[TableRow], *columns: Sequence[str]) -> tuple[int, list[int]] | None:
    """Find a table's header row. Return its index, and the index of each wanted column.

    Each column is given by the names that it may have. The header is the first row, or below a title the first row with
    several cells. Returns None if there is no header with all columns.
    """
    for index, row in enumerate(rows[:TITLE_LINES]):
        if index == 0 or len(row.cells) > 1:
            positions = [position for names in columns if (position := find_column(row, names)) is not None]
            if len(set(positions)) == len(columns):
                return index, positions
        if len(row.cells) > 1:
            break
    return None


def find_column(row: TableRow, names: Sequence[str]) -> int | None:
    """Return the index of the header cell that matches one of the normalized `names`, preferring earlier names."""
    cells = [normalize_name(cell) for cell in row.cells]
    return next((cells.index(name) for name in names if name in cells), None)


def normalize_name(name: str) -> str:
    """Reduce a column's name to lower-case letters and digits, for comparison."""
    return re.sub(r"[\W_]+", "", name).lower()
