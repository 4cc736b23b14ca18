"""Start and end of the search process."""

import asyncio
import os
import re
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.support.waiting import TIMEOUT_S, until
from wukong.errors import Unavailable
from wukong.search.index import Index
from wukong.search.messages import Checkpoint, IndexedMessage, LastSeqsRequest
from wukong.search.process_client import SearchProcess, SearchProcessKeeper
from wukong.util.tasks import cancel_and_wait

pytestmark = pytest.mark.slow


@asynccontextmanager
async def opened_process(directory: Path) -> AsyncIterator[SearchProcess]:
    """The first process that opens the index."""
    opened: list[SearchProcess] = []

    async def use(process: SearchProcess) -> None:
        opened.append(process)
        await asyncio.Event().wait()

    keeping = asyncio.create_task(SearchProcessKeeper(directory, use).run())
    try:
        await until(lambda: opened and opened[0].child.pid)
        yield opened[0]
    finally:
        await cancel_and_wait([keeping])


async def test_the_process_has_a_low_priority_and_its_requests_fail_when_it_is_killed(tmp_path: Path) -> None:
    async with opened_process(tmp_path / "search") as process:
        pid = process.child.pid
        assert pid is not None
        assert os.getpriority(os.PRIO_PROCESS, pid) == min(19, os.nice(0) + 5)
        os.kill(pid, signal.SIGKILL)
        for _ in ("in progress", "afterwards"):
            with pytest.raises(Unavailable, match="has stopped"):
                await process.request(lambda number: LastSeqsRequest(number, []), TIMEOUT_S)


async def test_the_log_of_the_node_says_why_an_index_cannot_be_opened(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    obstacle = tmp_path / "search"
    obstacle.touch()

    async def use(process: SearchProcess) -> None:
        await asyncio.Event().wait()

    keeping = asyncio.create_task(SearchProcessKeeper(obstacle, use).run())
    try:
        await until(lambda: "the search process has ended" in caplog.text)
    finally:
        await cancel_and_wait([keeping])
    assert re.search(r"the search index failed; .* restarted\nTraceback.*FileExistsError", caplog.text, re.DOTALL)


DAMAGES = {
    "written by a newer version": ("*", partial(re.sub, rb'("index_format_version"):\d', rb"\1:9")),
    "cut": ("*.term", lambda data: data[: len(data) // 2]),
    "unreadable": (".managed.json", lambda data: b""),
    "missing": ("meta.json", None),
}


@pytest.mark.parametrize("damage", DAMAGES)
async def test_an_index_that_cannot_be_read_is_rebuilt(tmp_path: Path, damage: str) -> None:
    directory = tmp_path / "search"
    index = Index(directory)
    index.add(IndexedMessage("2:g", 1, 1 << 32, "alice", "hello"))
    index.commit(Checkpoint([7]))
    del index
    pattern, change = DAMAGES[damage]
    for file in [file for file in directory.glob(pattern) if file.name != "wukong.json"]:
        content = file.read_bytes()
        file.unlink()
        if change is not None:
            file.write_bytes(change(content))
    async with opened_process(directory) as process:
        assert process.checkpoint.since == []
