"""The committed files of scripts/generate are up to date. These tests must stay quick, so they don't use Node.

scripts/check compares the built JavaScript package with its sources.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

from scripts.docs.reference.pages import generate_pages
from scripts.lib import api_docs, deploy_samples, js_client

ROOT = Path(__file__).parents[1]
GENERATORS: dict[str, Callable[[], dict[Path, str]]] = {
    "generate-api-docs": lambda: {api_docs.DOCUMENT_FILE: api_docs.document_file_text()},
    "generate-deploy": lambda: {
        deploy_samples.DEPLOY / name: text for name, text in deploy_samples.render_samples().items()
    },
    "generate-js-client": js_client.generate,
    "generate-reference": generate_pages,
}
"""For each script, a function that returns the text that each of its files must have."""


@pytest.mark.parametrize("script", sorted(path.name for path in ROOT.glob("scripts/generate-*")))
def test_the_files_of_a_generator_are_up_to_date(script: str) -> None:
    wanted = GENERATORS[script]()
    stale = [str(path.relative_to(ROOT)) for path, text in wanted.items() if path.read_text("utf-8") != text]
    assert not stale, f"run scripts/generate to update {', '.join(stale)}"
