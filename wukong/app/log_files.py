"""Log files in `logger.dir`, in addition to stderr: `info.log` has every line, `error.log` the errors."""

import logging
import signal
import sys
from contextlib import suppress
from logging.handlers import RotatingFileHandler
from pathlib import Path
from queue import Full, Queue
from threading import Thread
from typing import Final

from wukong.limits import MIB
from wukong.util import paths
from wukong.util.process import reopen_if_moved

MAX_FILE_BYTES: Final = 100 * MIB
"""A larger file is rotated to `info.log.1`."""
ROTATED_FILES: Final = 4
"""Rotated files kept of each log; older ones are deleted."""
QUEUE_LINES: Final = 10_000
"""Lines that wait for a slow disk. Further lines are missing from the files; stderr has them."""
CLOSE_TIMEOUT_S: Final = 0.5
"""The process does not wait longer for a disk that hangs."""


class LogFileHandler(logging.Handler):
    """Logging handler that writes the files in a thread, so that a slow disk never blocks the event loop.

    Raises OSError if it cannot create the directory or the files.
    """

    def __init__(self, directory: Path) -> None:
        paths.check_links(directory)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._files = [_RotatingFile(directory / "info.log"), _RotatingFile(directory / "error.log")]
        self._files[1].setLevel(logging.ERROR)
        super().__init__()
        self._queue: Queue[logging.LogRecord | None] = Queue(QUEUE_LINES)
        self._writer = Thread(target=self._write_lines, name="log-files", daemon=True)
        # The thread inherits the signal mask: block all signals, so that the main thread gets them.
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        self._writer.start()
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)

    def emit(self, record: logging.LogRecord) -> None:
        line = logging.LogRecord(record.name, record.levelno, "", 0, self.format(record), None, None)
        with suppress(Full):
            self._queue.put_nowait(line)

    def close(self) -> None:
        with suppress(Full):
            self._queue.put_nowait(None)
            self._writer.join(CLOSE_TIMEOUT_S)
        super().close()

    def _write_lines(self) -> None:
        while (line := self._queue.get()) is not None:
            for file in self._files:
                # Also without a line for it, so that a quiet error.log releases a file that was rotated away.
                reopen_if_moved(file)
                if line.levelno >= file.level:
                    file.handle(line)
        for file in self._files:
            with suppress(OSError):
                file.close()


class _RotatingFile(RotatingFileHandler):
    def __init__(self, path: Path) -> None:
        super().__init__(path, maxBytes=MAX_FILE_BYTES, backupCount=ROTATED_FILES, encoding="utf-8")
        self._has_failed = False

    def handleError(self, record: logging.LogRecord) -> None:
        """Report a failed write to the log file on stderr once, not for every line."""
        if not self._has_failed:
            self._has_failed = True
            sys.stderr.write(
                f"wukong: {self.baseFilename} cannot be written, so log lines are being lost: {sys.exc_info()[1]}\n"
            )
