"""Which reads from disk start the prefetch."""

import resource
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from wukong.store import disk_reads
from wukong.store.interface import Reader


@pytest.mark.skipif(not hasattr(resource, "RUSAGE_THREAD"), reason="macOS counts only the reads of the whole process")
@pytest.mark.parametrize("thread", ["loop", "store", "other"])
def test_only_reads_of_the_loop_and_of_the_stores_threads_count(thread: str, monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = Counter[int]()

    def read_disk() -> None:
        blocks[threading.get_ident()] += 1_000

    def read_usage(who: int) -> SimpleNamespace:
        is_process = who == resource.RUSAGE_SELF
        return SimpleNamespace(ru_inblock=blocks.total() if is_process else blocks[threading.get_ident()])

    monkeypatch.setattr(resource, "getrusage", read_usage)
    activity = disk_reads.DiskActivity()
    with closing(disk_reads.ReaderThreads(activity)) as readers, ThreadPoolExecutor(1) as others:
        if thread == "loop":
            read_disk()
        elif thread == "store":
            readers.submit(Reader.LISTS, read_disk).result()
        else:
            others.submit(read_disk).result()
    assert activity.uses_disk() == activity.is_cold() == (thread != "other")
