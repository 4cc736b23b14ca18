"""Log formats of a node: readable lines, or one JSON object per line for log collectors.

Log records quote names and messages of users. The formatters escape control characters, so that no user can forge a log
line.
"""

import json
import logging
import sys
import traceback
from datetime import UTC, datetime
from pathlib import Path
from types import TracebackType
from typing import TextIO

from wukong.app.log_files import LogFileHandler
from wukong.errors import describe_error
from wukong.util.journal import with_priority
from wukong.util.printable import printable, printable_json, printable_lines

CONSOLE = "console"
JSON = "json"

_ErrorInfo = tuple[type[BaseException], BaseException, TracebackType | None] | tuple[None, None, None]


class LineFormatter(logging.Formatter):
    """Formats a record as one line, followed by the lines of its traceback."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def formatMessage(self, record: logging.LogRecord) -> str:
        return printable(super().formatMessage(record))

    def formatException(self, ei: _ErrorInfo) -> str:
        return "".join(map(_printable_part, traceback.format_exception(*ei))).rstrip("\n")


def _printable_part(part: str) -> str:
    """Escape a part of a traceback. Line breaks stay in stack frames, but not in error texts, which may quote users."""
    has_fixed_text = part.startswith((" ", "\n", "Traceback "))
    return printable_lines(part) if has_fixed_text else f"{printable(part.rstrip())}\n"


class JsonFormatter(logging.Formatter):
    """Formats a record as a JSON object with time (RFC 3339, UTC), level, logger, message, node, and error.

    `error` has the traceback, if there is one.
    """

    def __init__(self, node_id: int) -> None:
        super().__init__()
        self._node_id = node_id

    def format(self, record: logging.LogRecord) -> str:
        moment = datetime.fromtimestamp(record.created, UTC)
        line: dict[str, str | int] = {
            "time": moment.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            "node": self._node_id,
        }
        if record.exc_info:
            line["error"] = self.formatException(record.exc_info)
        return printable_json(json.dumps(line, ensure_ascii=False))


class _StderrHandler(logging.StreamHandler[TextIO]):
    def format(self, record: logging.LogRecord) -> str:
        return with_priority(super().format(record), record.levelno)


def configure_logging(*, level: str, log_format: str, node_id: int, directory: Path | None = None) -> None:
    """When a node starts, set up its log: to stderr, and to files if a directory is given.

    log_format: CONSOLE or JSON.
    """
    handlers: list[logging.Handler] = [_StderrHandler(sys.stderr)]
    error_text = ""
    if directory is not None:
        try:
            handlers.append(LogFileHandler(directory))
        except OSError as error:
            error_text = describe_error(error)
    for handler in handlers:
        handler.setFormatter(JsonFormatter(node_id) if log_format == JSON else LineFormatter())
    logging.basicConfig(level=level, handlers=handlers)
    if error_text:
        logging.getLogger("wukong").warning("logger.dir: cannot write log files in %s: %s", directory, error_text)
