"""Pytest plugin of `scripts/test --disturb`: pauses processes at random, as an overloaded machine does.

Each test process starts a helper, which pauses that process or one of its descendants, such as a server or a
browser. The helper holds a file lock during each pause.
"""

import contextlib
import fcntl
import os
import random
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

_MEAN_INTERVAL_S = 0.5
# The longest pause is shorter than the election timeout, so a cluster usually keeps its leaders.
_PAUSES_S = (0.02, 0.05, 0.1, 0.2, 0.5)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    terminalreporter.write_line(f"The tests were disturbed with DISTURBANCE_SEED={os.environ['DISTURBANCE_SEED']}.")


@pytest.fixture(scope="session")
def pause_lock(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Iterator[Path]:
    """Run the helper until the session ends. Returns the path of its lock."""
    path = tmp_path_factory.mktemp("pauses") / "lock"
    path.touch()
    command = [sys.executable, "-P", __file__, str(path), f"{os.environ['DISTURBANCE_SEED']} {worker_id}"]
    # In a session of its own, Ctrl-C doesn't end the helper in the middle of a pause.
    with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True) as helper:
        yield path
    assert helper.returncode == 0


@pytest.fixture(autouse=True)
def no_pauses_after_a_freeze(pause_lock: Path) -> Iterator[None]:
    """Stop the pauses for the rest of a test that freezes a process, because the end of a pause would wake it."""
    kill = os.kill
    with pause_lock.open() as lock, pytest.MonkeyPatch.context() as patch:

        def lock_and_kill(pid: int, number: int) -> None:
            if number == signal.SIGSTOP:
                fcntl.flock(lock, fcntl.LOCK_EX)
            kill(pid, number)

        patch.setattr(os, "kill", lock_and_kill)
        yield


def _read_cpu_times(tests: psutil.Process) -> dict[psutil.Process, float]:
    """Return the CPU time of the test process and of each descendant, except this helper."""
    times = {}
    for process in [tests, *tests.children(recursive=True)]:
        if process.pid != os.getpid():
            with contextlib.suppress(psutil.Error):
                times[process] = sum(process.cpu_times()[:2])
    return times


def _pause(process: psutil.Process, seconds: float, lock_path: Path) -> None:
    with lock_path.open() as lock, contextlib.suppress(BlockingIOError, psutil.Error):
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if process.status() != psutil.STATUS_STOPPED:
            process.suspend()
            time.sleep(seconds)
            process.resume()


def pause_at_random(lock_path: Path, draws: random.Random) -> None:
    """Pause processes that have recently been active, until the test process closes this helper's stdin."""
    tests = psutil.Process().parent()
    earlier: dict[psutil.Process, float] = {}
    while not select.select([sys.stdin], [], [], draws.expovariate(1 / _MEAN_INTERVAL_S))[0]:
        times = _read_cpu_times(tests)
        if active := [process for process in times if times[process] != earlier.get(process)]:
            _pause(draws.choice(active), draws.choice(_PAUSES_S), lock_path)
        earlier = times


if __name__ == "__main__":
    pause_at_random(Path(sys.argv[1]), random.Random(sys.argv[2]))
