"""Tells a silent node from a slow request, for `AdminClient`. A frozen machine closes no connections."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from wukong.constants import WUKONG_USER_AGENT
from wukong.tls import client_context

TICK_S: Final = 0.1
"""Silence is counted in ticks, so that the time in which the caller blocks its event loop doesn't count."""
PROBE_AFTER_TICKS: Final = 10
LEAVE_AFTER_TICKS: Final = 20


class SilenceDetector:
    """Watches one node from one event loop. Each request enters it as a context manager while it waits.

    While `is_needed()`, it probes a node that sends nothing, and calls `on_silence` if the probe gets no response.
    """

    def __init__(self, url: str, is_needed: Callable[[], bool], on_silence: Callable[[], None]) -> None:
        self._url = url
        self._is_needed = is_needed
        self._on_silence = on_silence
        self._requests_count = 0
        self._silent_ticks = 0
        self._timer: asyncio.TimerHandle | None = None
        self._probe: asyncio.Task[None] | None = None

    def __enter__(self) -> None:
        self._requests_count += 1
        if self._timer is None and self._is_needed():
            self._schedule_tick()

    def __exit__(self, *error: object) -> None:
        self._requests_count -= 1
        if not self._requests_count:
            self._stop()

    def reset(self) -> None:
        """Count the silence from now on, because the node has sent something."""
        self._silent_ticks = 0

    async def close(self) -> None:
        """Stop watching, and wait until the probe has closed its connection."""
        self._stop()
        if self._probe:
            await asyncio.wait([self._probe])

    def _stop(self) -> None:
        self.reset()
        self._cancel_probe()
        if self._timer:
            self._timer.cancel()
            self._timer = None

    def _schedule_tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(TICK_S, self._tick)

    def _tick(self) -> None:
        self._silent_ticks += 1
        if self._silent_ticks == PROBE_AFTER_TICKS:
            self._cancel_probe()
            self._probe = asyncio.create_task(self._send_probe())
        elif self._silent_ticks == LEAVE_AFTER_TICKS:
            self._on_silence()
        if self._is_needed():
            self._schedule_tick()
        else:
            self._stop()

    def _cancel_probe(self) -> None:
        if self._probe and not self._probe.cancelling():
            self._probe.cancel()

    async def _send_probe(self) -> None:
        import aiohttp

        # Slow requests may occupy all connections of the client's own session.
        connector = aiohttp.TCPConnector(ssl=client_context())
        with suppress(aiohttp.ClientError, OSError):
            async with (
                aiohttp.ClientSession(connector=connector, headers={"User-Agent": WUKONG_USER_AGENT}) as session,
                session.get(f"{self._url}/healthz", allow_redirects=False),
            ):
                # Any status counts, because WuKongIM or a proxy may not know this path.
                self.reset()
