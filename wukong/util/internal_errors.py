"""Recognizes unexpected exceptions in the log, so that the status can report them without a rule for each cause."""

import logging
import math
import socket
import ssl
from typing import Final

from wukong.util.clock import Clock

RECENT_S: Final = 600

_MARK: Final = "is_internal_error"
INTERNAL_ERROR: Final = {_MARK: True}
"""Pass it as `extra` to log an unexpected exception without `exc_info`."""

# The event loop logs these if a client or backend fails after the last task has stopped waiting for it.
_NETWORK_ERRORS: Final = (ConnectionError, TimeoutError, socket.gaierror, ssl.SSLError)


def is_internal_error(record: logging.LogRecord) -> bool:
    """Whether a record reports an unexpected exception. Expected failures are logged without a traceback."""
    error = record.exc_info[1] if record.exc_info else None
    if record.levelno < logging.ERROR or (record.name == "asyncio" and isinstance(error, _NETWORK_ERRORS)):
        return False
    return error is not None or hasattr(record, _MARK)


class InternalErrors(logging.Handler):
    """Notices internal errors. On the root logger, it also gets those of the event loop and of child processes."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(logging.ERROR)
        self._clock = clock
        self._last_at = -math.inf

    def emit(self, record: logging.LogRecord) -> None:
        if is_internal_error(record):
            self._last_at = self._clock.monotonic()

    @property
    def are_recent(self) -> bool:
        return self._clock.monotonic() - self._last_at < RECENT_S
