"""Rewriting the segments of an index removes the deleted messages from its files, and keeps all others."""

import asyncio
import os
import random
import shutil
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support.file_search import find_in_files
from wukong.search import index as index_module
from wukong.search import segments
from wukong.search.index import Index
from wukong.search.messages import Checkpoint, IndexedMessage, SearchQuery
from wukong.search.segments import RewriteFailed

SECRET = "quokkaword"


def add(index: Index, seq: int, text: str = "noon") -> None:
    index.add(IndexedMessage("2:g", seq, seq, "ann", text))


def found(index: Index) -> list[int]:
    return sorted(hit.seq for hit in index.search(SearchQuery("noon", ["2:g"], limit=10_000)))


def with_deletions(directory: Path, segment_count: int = 2) -> tuple[Index, list[int]]:
    """Return an index in which each segment has deleted secrets, and the seqs of its other messages."""
    index, kept = Index(directory), []
    for first in range(1, 20 * segment_count, 20):
        secret_seqs = random.sample(range(first, first + 20), random.randint(1, 19))
        for seq in range(first, first + 20):
            add(index, seq, f"noon {SECRET}" if seq in secret_seqs else "noon")
        index.commit(Checkpoint([1]))
        for seq in secret_seqs:
            index.remove("2:g", seq, seq)
        kept += sorted(set(range(first, first + 20)) - set(secret_seqs))
    index.commit()
    return index, kept


def files_of(directory: Path, pattern: str) -> list[Path]:
    return list(directory.glob(pattern))


async def purge(index: Index) -> None:
    for segment in await index.rewrite(""):
        await index.rewrite(segment)


@pytest.mark.slow
@pytest.mark.parametrize("segment_count", [1, 7, 12])
async def test_no_file_contains_a_deleted_word_afterwards(tmp_path: Path, segment_count: int) -> None:
    index, kept = with_deletions(tmp_path, segment_count)
    assert find_in_files(tmp_path, [SECRET])
    await purge(index)
    assert not find_in_files(tmp_path, [SECRET])
    assert (found(index), await index.rewrite("")) == (kept, [])


@pytest.mark.slow
async def test_later_merges_delete_the_files_of_a_rewritten_segment(tmp_path: Path) -> None:
    index, _ = with_deletions(tmp_path, 1)
    await purge(index)
    (rewritten,) = files_of(tmp_path, "*.term")
    for seq in range(100, 110):
        add(index, seq)
        index.commit()
    index._writer.wait_merging_threads()
    index._open()
    index._writer.garbage_collect_files()
    assert not rewritten.exists()


@pytest.mark.slow
async def test_a_lock_file_that_tantivy_creates_during_the_cleanup_does_not_fail_the_purge(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    index, kept = with_deletions(tmp_path)
    rmdir, late_files = os.rmdir, [".tantivy-meta.lock"] * 2

    def create_file_first(path, **options):
        if late_files:
            Path(path, late_files.pop()).touch()
        rmdir(path, **options)

    monkeypatch.setattr(os, "rmdir", create_file_first)
    await purge(index)
    assert (found(index), late_files, files_of(tmp_path, "rewriting")) == (kept, [], [])


@pytest.mark.slow
async def test_a_crash_at_any_step_loses_nothing_and_the_next_purge_completes_the_work(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, crashes = tmp_path / "search", []
    index, kept = with_deletions(directory)

    def copy_before(function):
        def wrapper(*arguments, **options):
            crashes.append(shutil.copytree(directory, tmp_path / str(len(crashes)), symlinks=True))
            return function(*arguments, **options)

        return wrapper

    with monkeypatch.context() as patch:
        for name in ("rename", "replace", "unlink", "symlink_to"):
            patch.setattr(Path, name, copy_before(getattr(Path, name)))
        patch.setattr(segments, "_verified_result", copy_before(segments._verified_result))
        await purge(index)

    assert len(crashes) > 40
    for crash in crashes:
        reopened = Index(crash)
        assert found(reopened) == kept, crash
        await purge(reopened)
        assert (found(reopened), find_in_files(crash, [SECRET])) == (kept, set()), crash


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["no merge", "full disk"])
async def test_a_rewrite_that_fails_says_so_and_leaves_a_working_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    index, kept = with_deletions(tmp_path)
    if fault == "no merge":
        monkeypatch.setattr(segments, "_SEGMENTS_PER_MERGE", 1)
    else:
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=100))
    with pytest.raises(RewriteFailed, match="expected" if fault == "no merge" else "free space"):
        await purge(index)
    add(index, 100)
    index.commit()
    assert found(index) == [*kept, 100]
    assert not files_of(tmp_path, "*/*")


async def test_changes_during_a_rewrite_are_searchable_and_wait_in_memory_only_up_to_a_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    index, kept = with_deletions(tmp_path, 1)
    (segment,), may_rewrite = await index.rewrite(""), threading.Event()
    monkeypatch.setattr(index_module, "HELD_LIMIT_COUNT", 50)
    monkeypatch.setattr(
        index_module, "rewrite_segment", lambda *given: may_rewrite.wait(60) and segments.rewrite_segment(*given)
    )
    rewriting = asyncio.create_task(index.rewrite(segment))
    await asyncio.sleep(0)
    for seq in range(100, 120):
        add(index, seq)
    index.remove("2:g", 100, 101)
    index.remove("2:g", kept[0], kept[0])
    assert found(index) == [*kept, *range(102, 120)]

    may_rewrite.set()
    for seq in range(120, 200):
        add(index, seq)
        assert len(index._held) < 50
    await rewriting
    index.commit()
    assert found(index) == [*kept[1:], *range(102, 200)]
    assert not find_in_files(tmp_path, [SECRET])
