"""Logging for the HTTP servers. Request data never reaches the log.

Logs are copied to more places than requests, and a request may contain a secret or text that looks like a log line of
the server.
"""

import logging
import traceback
from typing import Final

from aiohttp import web

from wukong.util.internal_errors import INTERNAL_ERROR

log = logging.getLogger(__name__)

_CAUSES_LIMIT: Final = 4


def _remove_request_data(record: logging.LogRecord) -> bool:
    """Log filter that replaces aiohttp's record of an unreadable request by the error's type, at debug level.

    aiohttp logs such requests as errors with a traceback and with bytes of the request, and any client can cause them.
    """
    error = record.exc_info[1] if record.exc_info else None
    record.msg = "a request could not be read or answered" if error else str(record.msg).partition("%")[0]
    record.msg += f": {type(error).__name__}" if error else ""
    record.args, record.exc_info, record.exc_text = (), None, None
    record.levelno, record.levelname = logging.DEBUG, logging.getLevelName(logging.DEBUG)
    return aiohttp_logger.isEnabledFor(logging.DEBUG)


aiohttp_logger: Final = logging.getLogger(f"{__name__}.aiohttp")
"""Logger to pass to every aiohttp server."""
aiohttp_logger.addFilter(_remove_request_data)


def route_pattern(request: web.Request) -> str:
    """The request's route as registered, such as `/bot/{uid}`; empty for an unknown path."""
    resource = request.match_info.route.resource
    return "" if resource is None else resource.canonical


def format_exception(error: BaseException) -> str:
    """Types and tracebacks of an exception and its causes, without their messages, which may quote request data."""
    causes: list[str] = []
    cause: BaseException | None = error
    while cause is not None and len(causes) < _CAUSES_LIMIT:
        causes.append(f"{type(cause).__name__} at\n{''.join(traceback.format_tb(cause.__traceback__))}")
        cause = cause.__cause__ or (None if cause.__suppress_context__ else cause.__context__)
    return "caused by ".join(causes).rstrip()


def log_internal_error(request: web.Request, error: BaseException) -> None:
    """Log an unexpected exception of a request handler."""
    method, path = request.match_info.route.method, route_pattern(request) or "no route"
    log.error("internal error in %s %s: %s", method, path, format_exception(error), extra=INTERNAL_ERROR)
