"""Writes the generated parts of the manual's reference. Run it by scripts/generate-reference.

A page asks for a part with two comments, and the text between them is replaced:

    <!-- scripts/generate-reference: keys cluster.* wukong.heartbeat -->
    <!-- end -->

The first word is the kind of part. A table of keys or metrics gets the names that match its patterns. If the patterns
of several tables match a name, the longest one wins.
"""

import re
import sys
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

from scripts.docs.reference import commands, keys, metrics
from scripts.docs.reference.common import ROOT, CannotGenerate
from scripts.docs.reference.translations import CHINESE_FILE, translate

PAGES = ("configuration.md", "zh/configuration.md", "metrics.md", "zh/metrics.md", "cli.md")

_PART = re.compile(
    r"^(?P<start><!-- scripts/generate-reference: (?P<kind>\S+)(?P<patterns>[^\n]*) -->)$.*?^<!-- end -->$",
    re.MULTILINE | re.DOTALL,
)


def select_names(names: Iterable[str], patterns: list[str], all_patterns: list[str]) -> list[str]:
    """Return the names for the table with `patterns`, sorted. all_patterns: those of all tables of its page."""

    def best_pattern(name: str) -> str:
        matching = [pattern for pattern in all_patterns if fnmatchcase(name, pattern)]
        if not matching:
            raise CannotGenerate(
                f"{name} matches no table in the manual; add a pattern that matches this name to the HTML "
                "comment above a table, in the English and the Chinese page"
            )
        return max(matching, key=len)

    return sorted((name for name in names if best_pattern(name) in patterns), key=str.lower)


def fill_page(page: str, texts: dict[str, str], language: str) -> str:
    """Replace the generated parts of a page. texts: the description of each key and metric in that language."""
    all_patterns = [pattern for part in _PART.finditer(page) for pattern in part["patterns"].split()]

    def fill(part: re.Match[str]) -> str:
        patterns = part["patterns"].split()
        match part["kind"]:
            case "keys":
                content = keys.format_table(select_names(keys.descriptions(), patterns, all_patterns), texts, language)
            case "ignored-keys":
                content = keys.format_ignored(language)
            case "metrics":
                names = select_names(metrics.find_metrics(), patterns, all_patterns)
                content = metrics.format_table(names, texts, language)
            case "command-index":
                content = commands.format_index()
            case "shared-options":
                content = commands.format_shared_options()
            case "commands":
                content = commands.format_commands()
            case unknown:
                raise CannotGenerate(
                    f"a marker comment specifies the unknown content type {unknown!r}; check its spelling"
                )
        return f"{part['start']}\n\n{content}\n\n<!-- end -->"

    return _PART.sub(fill, page)


def generate_pages() -> dict[Path, str]:
    """Return the text that each page should have. Raises CannotGenerate."""
    english = keys.descriptions() | metrics.descriptions()
    texts = {"en": english, "zh": translate(english, CHINESE_FILE.read_text(encoding="utf-8"))}
    pages = {}
    for name in PAGES:
        path, language = ROOT / "docs" / name, "zh" if name.startswith("zh/") else "en"
        pages[path] = fill_page(path.read_text(encoding="utf-8"), texts[language], language)
    return pages


if __name__ == "__main__":
    try:
        for path, text in generate_pages().items():
            path.write_text(text, encoding="utf-8")
    except CannotGenerate as error:
        sys.exit(str(error))
