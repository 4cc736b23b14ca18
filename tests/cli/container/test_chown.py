"""Access to a mounted directory of another user: only the data directory changes its owner."""

import os
from pathlib import Path

import pytest

from wukong.cli.container import chown

SERVER = 10_001

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="this user cannot give folders away")


def owners(folder: Path) -> dict[str, int]:
    return {str(path.relative_to(folder)): path.lstat().st_uid for path in folder.rglob("*")}


@pytest.fixture
def mounted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Create a directory of root with a user's file. os.access reports no access, as for a caller who is not root."""
    (tmp_path / "wk.yaml").write_text("mode: release\n")
    monkeypatch.setattr(os, "access", lambda path, mode: Path(path).stat().st_uid == SERVER)
    return tmp_path


def test_only_the_data_directory_changes_its_owner(mounted: Path) -> None:
    chown.chown_data_directory(mounted / "data", SERVER, SERVER)
    assert owners(mounted) == {"wk.yaml": 0, "data": SERVER}
    assert (mounted.stat().st_uid, mounted.stat().st_mode & 0o777) == (0, 0o701)


@pytest.mark.parametrize("marker", ["node.json", "owner"], ids=["of a node", "of a store of files"])
def test_existing_data_changes_its_owner_but_links_are_not_followed(mounted: Path, marker: str) -> None:
    (mounted / "data" / "wal").mkdir(parents=True)
    (mounted / "data" / marker).write_text("{}")
    (mounted / "data" / "link").symlink_to(mounted / "wk.yaml")
    chown.chown_data_directory(mounted / "data", SERVER, SERVER)
    assert owners(mounted) == {
        "wk.yaml": 0,
        "data": SERVER,
        **{f"data/{name}": SERVER for name in ("wal", marker, "link")},
    }


def test_wukongims_data_is_refused_with_a_hint_to_import_it(
    mounted: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (mounted / "data" / "db" / "wukongimdb").mkdir(parents=True)
    before = owners(mounted)
    monkeypatch.setattr("sys.argv", ["chown", str(mounted / "data")])
    assert chown.main() == 2
    assert "wukong import" in capsys.readouterr().err
    assert owners(mounted) == before
