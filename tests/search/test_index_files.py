"""Linking and checking the files of a search index, for a copy to a new node."""

import os
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
import tantivy

from wukong.limits import MIB
from wukong.node.view_space import ViewSpace
from wukong.search.index import Index
from wukong.search.index_files import is_index_intact, link_index
from wukong.search.messages import Checkpoint, IndexedMessage
from wukong.store.own_files import delete_index_files
from wukong.store.rocks import RocksStore

pytestmark = pytest.mark.slow


def commit_round(index: Index, number: int) -> None:
    """Add two messages and delete an earlier one, so that the index has `number + 1`. The state records the number."""
    for seq in (2 * number, 2 * number + 1):
        index.add(IndexedMessage("2:room", seq, seq, "ann", f"hello {seq}"))
    index.remove("2:room", 2 * number - 1, 2 * number - 1)
    index.commit(Checkpoint(since=[number]))


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """An index with two segments, of which one has a deletion."""
    index = Index(tmp_path / "search")
    commit_round(index, 1)
    commit_round(index, 2)
    return tmp_path / "search"


def test_links_are_a_whole_commit_that_is_no_older_than_its_state_despite_commits_and_merges(tmp_path: Path) -> None:
    folder, stop = tmp_path / "search", threading.Event()
    index = Index(folder)
    commit_round(index, 1)

    def keep_committing() -> None:
        number = 1
        while not stop.is_set():
            commit_round(index, number := number + 1)

    with ThreadPoolExecutor(1) as thread:
        writing, number = thread.submit(keep_committing), 0
        try:
            # Eight segments are merged.
            while number < 30 and not writing.done():
                links = Path(tempfile.mkdtemp(dir=tmp_path), "links")
                assert link_index(folder, links) and is_index_intact(links)
                (number,) = msgspec.json.decode((links / "wukong.json").read_bytes(), type=Checkpoint).since
                assert tantivy.Index.open(str(links)).searcher().num_docs - number in (1, 2)
        finally:
            stop.set()
        writing.result()


def test_linking_starts_again_if_the_index_commits_meanwhile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    index, link = Index(tmp_path / "search"), os.link
    commit_round(index, 1)

    def link_and_commit(source: Path, target: Path) -> None:
        link(source, target)
        monkeypatch.undo()
        commit_round(index, 2)

    monkeypatch.setattr(os, "link", link_and_commit)
    assert link_index(tmp_path / "search", tmp_path / "links")
    assert Index(tmp_path / "links").checkpoint.since == [2]


def test_a_missing_index_leaves_no_links(tmp_path: Path) -> None:
    assert not link_index(tmp_path / "search", tmp_path / "links")
    assert not (tmp_path / "links").exists()


def test_a_flipped_bit_a_cut_or_a_loss_is_found_in_each_file_of_a_segment(folder: Path, tmp_path: Path) -> None:
    links = tmp_path / "links"
    assert link_index(folder, links)
    paths = [path for path in links.iterdir() if path.suffix != ".json"]
    assert ".del" in {path.suffix for path in paths}
    for path in paths:
        data = path.read_bytes()
        for damaged in (bytes([data[0] ^ 1]) + data[1:], data[:-1], b""):
            path.write_bytes(damaged)
            assert not is_index_intact(links), path.name
        path.unlink()
        assert not is_index_intact(links)
        path.write_bytes(data)
        assert is_index_intact(links)


async def test_the_disk_guard_counts_linked_files_once_the_index_has_dropped_them(folder: Path, tmp_path: Path) -> None:
    with closing(RocksStore(str(tmp_path / "store"), block_cache_bytes=MIB)) as store:
        space = ViewSpace(store, Mock(is_low=True, available_bytes=1_000, reserve_bytes=0))
        (checkpoint := store.scratch / "checkpoint").mkdir(parents=True)
        assert link_index(folder, checkpoint / "search")
        assert await space.excess_bytes(checkpoint) == 0
        delete_index_files(folder)
        linked_bytes = sum(path.stat().st_size for path in (checkpoint / "search").iterdir())
        assert await space.excess_bytes(checkpoint) == linked_bytes
