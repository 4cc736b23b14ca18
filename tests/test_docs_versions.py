"""The manual describes today's product. Earlier versions belong in the upgrade notes and the changelog."""

import re

import pytest

from tests.support.pages import ROOT, prose_of

USER_PAGES = [
    "docs/*.md",
    "docs/zh/*.md",
    "deploy/README*.md",
    "examples/README*.md",
    "examples/*/README*.md",
    "sdk/README*.md",
    "sdk/js/README*.md",
]

# Only the surrounding words distinguish a version from a quantity such as 0.5 seconds.
VERSION = r"0\.[1-9]\d?(?:\.\d+)?(?!\.?\d| ?(?:%|m?s\b|seconds|times|[KMG]i?B|毫?秒|倍))"
HISTORY = re.compile(
    rf"(?:\b(?:versions?|releases?|Wukong|from|since|before|until|in|of|runs?|back to)|版本|从|回滚到|升级到) {VERSION}"
    rf"|(?<![\d.])(?<!restic ){VERSION} (?:(?:or|and) (?:older|earlier|newer|later)|[或及]更|版|之前)"
    r"|(?:\bformats?|格式) \d+",
    re.IGNORECASE,
)


def history_in(page: str) -> list[str]:
    return HISTORY.findall(" ".join(prose_of(page).split()))


@pytest.mark.slow
def test_only_the_upgrade_notes_mention_earlier_versions_and_numbered_log_formats() -> None:
    pages = [page for pattern in USER_PAGES for page in ROOT.glob(pattern)]
    found = {str(page.relative_to(ROOT)): remarks for page in pages if (remarks := history_in(page.read_text()))}
    assert found.pop("docs/upgrade-notes.md")
    assert found.pop("docs/zh/upgrade-notes.md")
    assert found.pop("docs/old-upgrade-notes.md")
    assert found.pop("docs/zh/old-upgrade-notes.md")
    assert found == {}, "move these remarks to docs/upgrade-notes.md"
