"""The timeout for a call of a provider, which a provider that reads many pages restarts after each page."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from typing import Final

# A context variable also reaches an `HttpSyncProvider` that the application's own provider calls.
_current: Final = ContextVar[tuple[asyncio.Timeout, float] | None]("provider_timeout", default=None)


@asynccontextmanager
async def provider_timeout(timeout_s: float | None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but the block can call `restart_provider_timeout`."""
    async with asyncio.timeout(timeout_s) as timeout:
        token = _current.set(None if timeout_s is None else (timeout, timeout_s))
        try:
            yield
        finally:
            _current.reset(token)


def restart_provider_timeout() -> None:
    if current := _current.get():
        timeout, timeout_s = current
        # The timeout is over if a task of the application has outlived the call.
        with suppress(RuntimeError):
            timeout.reschedule(asyncio.get_running_loop().time() + timeout_s)
