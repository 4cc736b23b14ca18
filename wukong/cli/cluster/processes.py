"""Child server processes of `wukong cluster dev` and `wukong bench machine`: start, restart, stop and log filter.

Each node has its own process group, so that Ctrl-C reaches only this process, which then stops the nodes in order. If
this process dies, the kernel sends them SIGTERM.
"""

import asyncio
import contextlib
import logging
import os
import re
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import Any, Final

from wukong.cli.common.output import os_errors_at
from wukong.limits import MIB
from wukong.util.process import die_with_parent, reopen_if_moved

STOP_TIMEOUT_S: Final = 10.0
FIRST_RESTART_S: Final = 1.0
MAX_RESTART_S: Final = 30.0
# After a run of this length the restart delay starts from the beginning.
STABLE_RUN_S: Final = 60.0

LOG_FILE: Final = "server.log"
LOG_LIMIT_BYTES: Final = 16 * MIB
"""At this size the log is renamed to server.log.1, which replaces the previous one."""
LINE_LIMIT_BYTES: Final = MIB
"""Longer lines are skipped."""
SHOWN_LINES_LIMIT: Final = 20
PERIOD_S: Final = 10.0
TAIL_LINES: Final = 8

_LOG_LINE: Final = re.compile(r"^\d{4}-\d\d-\d\d (\d\d:\d\d:\d\d),\d+ ([A-Z]+) (.*)$", re.DOTALL)

NodeCallback = Callable[[int, str], None]


class LogFilter:
    """Selects the log lines of a child node that `wukong cluster dev` prints: warnings, errors and tracebacks.

    It shows at most SHOWN_LINES_LIMIT lines in PERIOD_S, and keeps the last lines for the report of a failed start.
    `verbose` shows all lines.
    """

    def __init__(self, *, verbose: bool = False, hides_warnings: bool = True) -> None:
        # Set while the cluster starts or stops: then each node warns about the others.
        self.hides_warnings = hides_warnings
        self.tail: deque[str] = deque(maxlen=TAIL_LINES)
        self._verbose = verbose
        # Output before the first log line is an error.
        self._level = "ERROR"
        self._period_started = 0.0
        self._count = 0

    def lines_to_show(self, line: str, now_s: float) -> list[str]:
        """Return what to show for a line of the log: nothing, the line, or also a note about skipped lines."""
        self.tail.append(line)
        if match := _LOG_LINE.match(line):
            self._level = match[2]
            line = f"{match[1]} {match[2]} {match[3]}"
        if self._verbose:
            return [line]
        is_quiet = self._level in ("DEBUG", "INFO") or (self.hides_warnings and self._level == "WARNING")
        if is_quiet or not line.strip():
            return []
        skipped_count = 0
        if now_s - self._period_started >= PERIOD_S:
            skipped_count = self._count - SHOWN_LINES_LIMIT
            self._period_started, self._count = now_s, 0
        self._count += 1
        lines = [line] if self._count <= SHOWN_LINES_LIMIT else []
        return [f"... {skipped_count:,} more lines in the node's log file", *lines] if skipped_count > 0 else lines


@dataclass
class NodeProcess:
    """Runs and supervises one `wukong serve` child process, for a development cluster or a benchmark.

    It has its own directory and log file.
    `run` starts the process and returns when it has ended; `request_stop` ends it. With `restart` it is started again
    after a crash.
    """

    node: int
    directory: Path
    on_log_line: NodeCallback
    """Called with the node's id and each log line to show."""
    on_exit: NodeCallback
    """Called with the node's id and a description when the process ends without a request."""
    restart: bool = False
    verbose: bool = False
    on_restart: NodeCallback | None = None
    """Called with the node's id and a description when another process has replaced the first one."""

    def __post_init__(self) -> None:
        self.pid = 0
        self.log_filter = LogFilter(verbose=self.verbose)
        self._process: asyncio.subprocess.Process | None = None
        self._stopping = asyncio.Event()

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.returncode is None

    def write_config(self, values: Mapping[str, Any]) -> None:  # any: values of YAML
        """Write the configuration file with which `run` starts the process."""
        import yaml

        with os_errors_at(self.directory):
            self.directory.mkdir(exist_ok=True)
            (self.directory / "wk.yaml").write_text(yaml.safe_dump(dict(values), sort_keys=False))

    async def run(self) -> None:
        """Run the process until it ends or `request_stop` is called, with restarts if enabled."""
        delay_s = FIRST_RESTART_S
        log = RotatingFileHandler(self.directory / LOG_FILE, maxBytes=LOG_LIMIT_BYTES, backupCount=1)
        # Ignore write errors: a full disk must not stop the node.
        log.handleError = lambda record: None  # type: ignore[method-assign]
        with contextlib.closing(log):
            while not self._stopping.is_set():
                started = time.monotonic()
                status = await self._run_once(log)
                if self._stopping.is_set():
                    return
                duration_s = time.monotonic() - started
                text = f"ended unexpectedly with {describe_exit_status(status)} after {duration_s:.0f} s"
                if not self.restart:
                    self.on_exit(self.node, text)
                    return
                delay_s = FIRST_RESTART_S if duration_s > STABLE_RUN_S else delay_s
                self.on_exit(self.node, f"{text}; restarting it in {delay_s:.0f} s")
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(delay_s):
                        await self._stopping.wait()
                delay_s = min(2 * delay_s, MAX_RESTART_S)

    async def _run_once(self, log: logging.FileHandler) -> int:
        """Run one process until it has ended and its output is read. Returns its exit status."""
        # Environment variables for a single node or a container must not apply to these nodes.
        environ = {name: value for name, value in os.environ.items() if not name.startswith("WK_")}
        process = self._process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "wukong", "serve", "--config", str(self.directory / "wk.yaml")),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            limit=LINE_LIMIT_BYTES,
            # There is no load balancer to wait for, so Ctrl-C ends the nodes at once.
            env={**environ, "PYTHONUNBUFFERED": "1", "DEFAULT_WK_WUKONG_STOPDELAY": "off"},
            start_new_session=True,
            preexec_fn=_terminate_with_parent(os.getpid()),
        )
        if self.pid and self.on_restart is not None:
            self.on_restart(self.node, f"restarted with pid {process.pid}")
        self.pid = process.pid
        if self._stopping.is_set():
            self._signal(signal.SIGTERM)
        assert process.stdout is not None
        while True:
            try:
                data = await process.stdout.readline()
            except ValueError:
                continue  # a line over the limit is skipped
            if not data:
                return await process.wait()
            line = data.decode(errors="replace").rstrip("\r\n")
            reopen_if_moved(log)
            log.handle(logging.makeLogRecord({"msg": line}))
            for shown in self.log_filter.lines_to_show(line, time.monotonic()):
                self.on_log_line(self.node, shown)

    def request_stop(self) -> None:
        """Send SIGTERM and prevent restarts. `run` returns when the process has ended."""
        self._stopping.set()
        self._signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL and prevent restarts: after a second Ctrl-C, or if the node does not stop in time."""
        self._stopping.set()
        self._signal(signal.SIGKILL)

    def _signal(self, number: signal.Signals) -> None:
        if self._process is not None and self.is_running:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(number)


def describe_exit_status(status: int) -> str:
    """Describe how a process ended: "exit status 1", or the name of the signal."""
    if status >= 0:
        return f"exit status {status}"
    try:
        return signal.Signals(-status).name
    except ValueError:
        return f"signal {-status}"


def _terminate_with_parent(parent: int) -> Callable[[], None]:
    """Return a function for the child process that makes the kernel send it SIGTERM when the parent dies."""

    def configure_child() -> None:
        die_with_parent(signal.SIGTERM)
        if os.getppid() != parent:
            # The parent died before the call.
            os._exit(1)

    return configure_child
