"""Gateway workers (`wukong.workers`): no client misses a message when a worker fails.

For a longer run: python -m tests.cluster.nemesis --nodes 1 --workers 2 --faults kill-worker,hang-worker --cycles 200
"""

import asyncio
import random
import signal
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

from tests.cluster.nemesis import line, run
from tests.support.server import ServerProcess
from tests.support.wire import PERSON, Client, Kind


async def test_no_message_is_lost_and_no_recipient_is_missed_when_workers_die_under_load(tmp_path: Path) -> None:
    seed = random.randrange(1 << 32)
    nemesis = await run(tmp_path, ["kill-worker"], seed, nodes=1, workers=2, report=lambda row: print(line(row)))
    assert nemesis.faults == [], "\n".join(nemesis.faults[:20])
    for what in ("acknowledged", "changes", "reads"):
        assert nemesis.totals[what] > 10, f"the load did nothing: {nemesis.totals}"


async def test_on_four_processors_two_workers_start_and_stop_with_the_server(
    own_server: Callable[..., ServerProcess], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("DEFAULT_WK_WUKONG_WORKERS")
    server = own_server()
    server.before = (
        "from wukong.util import process\n"
        "process.available_cpus, process.available_memory_bytes = lambda root: 4, lambda root=None: 1 << 34"
    )
    for end in (server.kill, server.stop):
        await asyncio.to_thread(server.start)
        assert "gateway workers: 2, for 4 processors and 16.0 GiB of memory" in server.log_tail()
        workers = psutil.Process(server.pid).children()
        assert len(workers) == 2
        alice, bob = [await Client(uid, Kind.TCP).open("127.0.0.1", server.tcp_port) for uid in ("alice", "bob")]
        assert (await alice.send("bob", b"hi", kind=PERSON)).reason_code == 1
        await bob.until_received(1)
        for worker in workers:
            # Signal all processes at once, as a terminal or service manager does. The server decides when workers stop.
            worker.send_signal(signal.SIGTERM)
        assert (await alice.send("bob", b"hi", kind=PERSON)).reason_code == 1
        # A worker that hangs during shutdown is killed too.
        workers[0].suspend()
        await asyncio.to_thread(end)
        for client in (alice, bob):
            await asyncio.wait_for(client.closed.wait(), 60)
        _, alive = await asyncio.to_thread(psutil.wait_procs, workers, 60)
        assert alive == [], [_status(each) for each in alive]


def _status(process: psutil.Process) -> str:
    """Return the status of a process, including its parent and pending signals."""
    return Path(f"/proc/{process.pid}/status").read_text()
