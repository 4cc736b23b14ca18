"""The repository root, the error and the Markdown tables of the reference generator."""

from collections.abc import Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).parents[3]


class CannotGenerate(Exception):
    """The code or a page lacks something that the reference needs. The message says what to change."""


def markdown_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [headings, ["---"] * len(headings), *rows]
    return "\n".join("|" + "".join(f" {cell} |" if cell else " |" for cell in map(_escape, line)) for line in lines)


def _escape(cell: str) -> str:
    return cell.replace("|", "\\|")
