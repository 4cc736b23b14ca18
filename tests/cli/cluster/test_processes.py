import asyncio
from pathlib import Path

import pytest

from tests.support.waiting import until
from wukong.cli.cluster import processes
from wukong.cli.cluster.processes import (
    LOG_FILE,
    PERIOD_S,
    SHOWN_LINES_LIMIT,
    TAIL_LINES,
    LogFilter,
    NodeProcess,
    describe_exit_status,
)

WITHIN_S = 60.0
WARNING = "2026-01-02 03:04:05,678 WARNING wukong: beware"
INFO = "2026-01-02 03:04:05,678 INFO wukong: ready"
ERROR = "2026-01-02 03:04:05,678 ERROR wukong: lost"


class Seen:
    """Records the callbacks of a NodeProcess."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.deaths: list[str] = []

    def show(self, node: int, line: str) -> None:
        self.lines.append(line)

    def died(self, node: int, text: str) -> None:
        self.deaths.append(text)


def a_node(tmp_path: Path, callbacks: Seen, *, restart: bool = False) -> NodeProcess:
    """Return a process that fails at once, because its configuration is invalid."""
    node = NodeProcess(1001, tmp_path, callbacks.show, callbacks.died, restart=restart)
    node.write_config({"httpAddr": "nonsense"})
    return node


@pytest.mark.slow
async def test_output_of_a_failed_start_is_shown_and_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Environment variables of the shell must not reach the node.
    monkeypatch.setenv("WK_ADDR", "more nonsense")
    callbacks = Seen()
    node = a_node(tmp_path, callbacks)
    async with asyncio.timeout(WITHIN_S):
        await node.run()
    assert any("httpAddr" in line for line in callbacks.lines)
    assert not any("WK_ADDR" in line for line in callbacks.lines)
    assert "httpAddr" in (tmp_path / LOG_FILE).read_text()
    assert callbacks.deaths[0].startswith("ended unexpectedly with exit status 2")
    assert not node.is_running


@pytest.mark.slow
async def test_repeated_crashes_are_restarted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "FIRST_RESTART_S", 0.01)
    monkeypatch.setattr(processes, "MAX_RESTART_S", 0.02)
    callbacks = Seen()
    node = a_node(tmp_path, callbacks, restart=True)
    running = asyncio.create_task(node.run())
    await until(lambda: len(callbacks.deaths) >= 3)
    node.request_stop()
    async with asyncio.timeout(WITHIN_S):
        await running
    assert all("restarting it in" in text for text in callbacks.deaths[:3])


@pytest.mark.slow
async def test_stop_during_the_restart_delay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "FIRST_RESTART_S", 10 * WITHIN_S)
    callbacks = Seen()
    node = a_node(tmp_path, callbacks, restart=True)
    running = asyncio.create_task(node.run())
    await until(lambda: len(callbacks.deaths) >= 1)
    node.request_stop()
    async with asyncio.timeout(WITHIN_S):
        await running
    assert len(callbacks.deaths) == 1


@pytest.mark.parametrize(
    ("status", "text"), [(0, "exit status 0"), (-9, "SIGKILL"), (-15, "SIGTERM"), (-99, "signal 99")]
)
def test_describe_exit_status(status: int, text: str) -> None:
    assert describe_exit_status(status) == text


# -- which of its lines are shown --


@pytest.mark.parametrize(
    ("log_filter", "lines", "shown"),
    [
        (LogFilter(hides_warnings=False), [INFO, WARNING], ["03:04:05 WARNING wukong: beware"]),
        (LogFilter(), ["wukong: addr: nonsense", WARNING], ["wukong: addr: nonsense"]),
        (
            LogFilter(),
            [ERROR, "  File x, line 1", "", INFO, "  more"],
            ["03:04:05 ERROR wukong: lost", "  File x, line 1"],
        ),
        (LogFilter(verbose=True), [INFO] * 50, ["03:04:05 INFO wukong: ready"] * 50),
    ],
    ids=["warnings", "while starting only faults", "an error with its traceback", "everything"],
)
def test_log_filter_shows_warnings_and_errors(log_filter: LogFilter, lines: list[str], shown: list[str]) -> None:
    assert [each for line in lines for each in log_filter.lines_to_show(line, 0)] == shown


def test_log_filter_limits_the_lines() -> None:
    log_filter = LogFilter()
    shown = [log_filter.lines_to_show(f"{ERROR} {number}", 1.0) for number in range(SHOWN_LINES_LIMIT + 5)]
    assert sum(map(len, shown)) == SHOWN_LINES_LIMIT
    assert (len(log_filter.tail), log_filter.tail[-1]) == (TAIL_LINES, f"{ERROR} {SHOWN_LINES_LIMIT + 4}")
    after = log_filter.lines_to_show(ERROR, 1.0 + PERIOD_S)
    assert after == ["... 5 more lines in the node's log file", "03:04:05 ERROR wukong: lost"]
