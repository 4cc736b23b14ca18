"""Checks of what a server has done. A row with a wrong result gets no figure."""

import asyncio
import time
from collections.abc import Callable

from wukong.protocol.reasons import ReasonCode

ARRIVAL_TIMEOUT_S = 30.0
_V3_BUSY = 30
_TEMPORARY_REASONS = (ReasonCode.SYSTEM_ERROR, ReasonCode.NODE_NOT_MATCH, _V3_BUSY)


class WrongResult(Exception):
    """A server has refused an operation, or has not done what it should."""


class Busy(WrongResult):
    """A server asks for a request to be repeated later."""


def check(is_right: object, problem: str) -> None:
    if not is_right:
        raise WrongResult(problem)


def check_reason(reason: int) -> None:
    if reason != ReasonCode.SUCCESS:
        raise (Busy if reason in _TEMPORARY_REASONS else WrongResult)(f"refused with reason {reason}")


def error_of_status(status: int, text: str) -> WrongResult:
    """The error for a failed HTTP request or user call."""
    return (Busy if status in (408, 429, 503) else WrongResult)(f"status {status}: {text:.200}")


async def wait_for_all(count_missing: Callable[[], int], what: str) -> None:
    """Wait until nothing is missing, as long as the number keeps falling. what: such as "events"."""
    last_count, end = 0, 0.0
    while missing_count := count_missing():
        if missing_count != last_count:
            last_count, end = missing_count, time.monotonic() + ARRIVAL_TIMEOUT_S
        check(time.monotonic() < end, f"{missing_count} {what} have not arrived")
        await asyncio.sleep(0.01)
