"""The data directory of a node that is filled with another node's files."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from wukong.backup.data_copy import check_rows, filling
from wukong.errors import DataError
from wukong.limits import MIB
from wukong.store.datadir import UNFINISHED_COPY_FILE
from wukong.store.rocks import RocksStore


def test_a_second_run_deletes_nothing_if_the_remains_are_mixed_with_other_files(tmp_path: Path) -> None:
    for name in (UNFINISHED_COPY_FILE, "node.json", "notes.txt"):
        (tmp_path / name).touch()
    before = set(tmp_path.iterdir())
    with pytest.raises(DataError, match=r"it holds notes\.txt"), filling(tmp_path):
        pass
    assert set(tmp_path.iterdir()) == before


def test_an_interrupted_copy_leaves_only_what_a_new_file_system_has(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    with pytest.raises(KeyboardInterrupt), filling(tmp_path):
        (tmp_path / "store").mkdir()
        (tmp_path / "store" / "CURRENT").touch()
        raise KeyboardInterrupt
    assert [path.name for path in tmp_path.iterdir()] == ["lost+found"]


@pytest.mark.slow
def test_a_database_that_opens_without_its_last_rows_is_refused(tmp_path: Path) -> None:
    """RocksDB takes some damage in its list of files for an unfinished write, and ignores the rest of that list."""
    RocksStore(str(tmp_path / "store"), block_cache_bytes=MIB).close()
    with pytest.raises(OSError, match="copy from another node"):
        check_rows(tmp_path, Mock(node=1, slots=[Mock(index=5, term=1)]), lambda count: None)
