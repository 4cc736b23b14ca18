"""The walk through an election and an append in docs/design/raft.md."""

import ast
import re
from pathlib import Path

import pysyncobj.syncobj as syncobj
import pytest

from tests.support.server import ROOT


def methods_in(path: Path) -> set[str]:
    classes = [node for node in ast.parse(path.read_text()).body if isinstance(node, ast.ClassDef)]
    return {
        f"{owner.name}.{node.name}" for owner in classes for node in owner.body if isinstance(node, ast.FunctionDef)
    }


@pytest.mark.slow
def test_every_function_that_the_walk_names_exists() -> None:
    page = (ROOT / "docs/design/raft.md").read_text()
    walk = page.partition("\n## An election and an append\n")[2].partition("\n## ")[0]
    named = set(re.findall(r"`([A-Z]\w+\.\w+)`", walk))
    assert "SyncObj._onTick" in named, "the walk was not found"
    paths = [path for package in ("raft", "node", "cluster") for path in (ROOT / "wukong" / package).rglob("*.py")]
    existing = {method for path in (Path(syncobj.__file__), *paths) for method in methods_in(path)}
    assert named - existing == set(), "update docs/design/raft.md"
