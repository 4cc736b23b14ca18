"""A node deletes only its own files in a data directory that it shares with other programs."""

import os
from pathlib import Path

import pytest

from wukong.errors import DataError
from wukong.files.directory import DirectoryStore
from wukong.search.index import Index
from wukong.store.datadir import DataDir
from wukong.store.own_files import remove_login_history, remove_unused_index


def put(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("{}")
    return path


@pytest.mark.parametrize("name", ["indices/products.db", "meta.json", f"{'a' * 32}.html"])
def test_another_programs_search_folder_stops_a_new_node_and_is_never_deleted(tmp_path: Path, name: str) -> None:
    file = put(tmp_path / "search" / name)
    with pytest.raises(DataError, match="has files of another program"):
        DataDir(tmp_path, node_id=1, slot_count=1)
    remove_unused_index(tmp_path / "search")
    assert file.exists()


@pytest.mark.parametrize("deleted", [[], ["wukong.json"], ["wukong.json", "meta.json"]])
def test_a_partly_emptied_node_starts_and_can_delete_its_old_index(tmp_path: Path, deleted: list[str]) -> None:
    folder = tmp_path / "search"
    Index(folder)
    for name in deleted:
        (folder / name).unlink()
    DataDir(tmp_path, node_id=1, slot_count=1).close()
    remove_unused_index(folder)
    assert not folder.exists()


def test_a_new_index_keeps_other_files_in_its_folder(tmp_path: Path) -> None:
    other, segment = put(tmp_path / "products.db"), put(tmp_path / f"{'a' * 32}.7.del")
    Index(tmp_path)
    assert other.exists() and not segment.exists()


def test_only_the_login_history_is_deleted_from_its_folder(tmp_path: Path) -> None:
    put(tmp_path / "20260301.jsonl")
    put(tmp_path / f"{1:015}.jsonl")
    remove_login_history(tmp_path)
    assert os.listdir(tmp_path) == ["20260301.jsonl"]


def test_only_parts_of_uploads_are_deleted_from_a_file_store(tmp_path: Path) -> None:
    put(tmp_path / "incoming/invoice.pdf")
    put(tmp_path / f"incoming/wkfile{'0' * 36}.{'b' * 16}")
    DirectoryStore(tmp_path).delete_parts()
    assert os.listdir(tmp_path / "incoming") == ["invoice.pdf"]
