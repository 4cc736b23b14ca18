"""Tests of paths that raise for an unreachable one, and the rule that the server uses them."""

import ast
import errno
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.server import ROOT
from wukong.errors import DataError
from wukong.store.datadir import lock_directory
from wukong.util import paths

READERS = [paths.exists, paths.is_dir, paths.is_file, paths.is_symlink, paths.list_dir]
ERROR_IGNORING_NAMES = {
    "exists", "lexists", "is_dir", "isdir", "is_file", "isfile", "is_symlink", "islink", "is_socket", "is_fifo",
    "glob", "iglob", "rglob", "walk",
}  # fmt: skip


@pytest.mark.parametrize("read", [*READERS, lambda path: list(paths.list_tree(path))])
def test_a_missing_path_is_false_and_an_unreachable_one_raises(read: Callable[[Path], object], tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "loop").symlink_to("loop")
    assert not read(tmp_path / "none")
    assert not read(tmp_path / "file" / "below")
    with pytest.raises(OSError, match="loop/below") as raised:
        read(tmp_path / "loop" / "below")
    assert raised.value.errno == errno.ELOOP


@pytest.mark.parametrize("name", ["link", "link/below"])
def test_a_link_to_an_unmounted_disk_is_named_as_the_cause(tmp_path: Path, name: str) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "disk")
    with pytest.raises(DataError, match=r"link links to .*disk, which is missing"):
        lock_directory(tmp_path / name)
    (tmp_path / "disk").mkdir()
    paths.check_links(tmp_path / name)


def test_files_folders_and_links_are_told_apart_and_listed(tmp_path: Path) -> None:
    folder, file, link = tmp_path / "b", tmp_path / "b" / "1.log", tmp_path / "a"
    folder.mkdir()
    file.touch()
    link.symlink_to("none")
    assert [[each for each in (folder, file, link) if test(each)] for test in READERS[:4]] == [
        [folder, file], [folder], [file], [link],
    ]  # fmt: skip
    assert paths.exists(link, follow_symlinks=False)
    assert paths.list_dir(tmp_path) == [link, folder]
    assert (paths.list_dir(folder, "*.log"), paths.list_dir(folder, "*.wal")) == ([file], [])
    assert set(paths.list_tree(tmp_path)) == {link, folder, file}


def test_no_code_takes_an_unreachable_path_for_a_missing_one() -> None:
    """Use `wukong.util.paths`, or give the reason in a comment on the same line: `# ignores errors: REASON`."""
    found = []
    for path in sorted(set((ROOT / "wukong").rglob("*.py")) - {Path(paths.__file__)}):
        text = path.read_text()
        tree, lines = ast.parse(text), text.splitlines()
        calls = {node.func: node for node in ast.walk(tree) if isinstance(node, ast.Call)}
        for node in ast.walk(tree):
            if not isinstance(node, ast.Attribute) or node.attr not in ERROR_IGNORING_NAMES:
                continue
            owner = ast.unparse(node.value)
            # A DirEntry raises errors itself, and `exists` is also the name of some fields.
            is_other = owner in ("paths", "entry", "tantivy.Index") or (
                node.attr == "exists" and node not in calls and owner not in ("Path", "os.path")
            )
            if not is_other and "# ignores errors: " not in lines[node.end_lineno - 1]:
                found.append(f"{path.relative_to(ROOT)}:{node.lineno}: {ast.unparse(node)}")
    assert found == []
