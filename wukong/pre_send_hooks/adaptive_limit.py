"""Adaptive concurrency limit for requests to a pre-send hook: grows with prompt responses, shrinks with late ones.

Without it, a burst queues up inside the hook, which then answers too late or gives up on its checks. Plugins and most
backends keep working on requests that have timed out, so the limit must shrink before that happens.
docs/design/webhooks.md gives the reasons for the numbers.
"""

import asyncio
import math
from collections import deque
from typing import Final

from wukong.pre_send_hooks.baseline import Baseline
from wukong.util.clock import Clock

START_LIMIT_COUNT: Final = 8
_MIN_LIMIT_COUNT: Final = 2
"""So that one request that hangs does not block all others."""
UNUSED_LIMIT_S: Final = 30.0
"""A limit that has been less than half used for this long is lowered, because the hook may have become slower."""
_UNLOADED_COUNT: Final = 3
"""A request that starts with at most this load does not wait for our other requests."""
_MIN_GROWTH: Final = 0.125
_MAX_GROWTH: Final = 0.5
"""The share by which the limit grows in one round of prompt responses."""
_BACKOFF: Final = 1 / 3
"""Late responses lower the limit to this share of the load that the hook could have handled promptly."""


class AdaptiveLimit:
    """A semaphore whose limit follows the capacity of a hook. Waiting tasks proceed in order."""

    def __init__(self, max_limit: int, clock: Clock) -> None:
        self._max_limit = max_limit
        self._clock = clock
        self.current_limit = float(min(max_limit, START_LIMIT_COUNT))
        self.in_flight = 0
        self._waiting: deque[asyncio.Future[int]] = deque()
        self._used_at = -math.inf
        self._baseline = Baseline()
        # Timeouts that will not lower the limit. A prompt response earns up to one.
        self._tolerated_timeouts = 0.0

    async def acquire(self) -> int:
        """Wait until one more request may start. Call `release` when it has ended.

        Returns the request's load, which is the number of requests in flight including this one."""
        if self._clock.monotonic() > self._used_at + UNUSED_LIMIT_S:
            self.current_limit = min(self.current_limit, max(START_LIMIT_COUNT, 2 * self.in_flight))
        if self.in_flight + 1 <= self.current_limit and not self._waiting:
            return self._take_place()
        turn: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        try:
            return await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                self.release()
            raise

    def release(self) -> None:
        """End a request, and start the waiting ones that fit under the limit."""
        self.in_flight -= 1
        while self._waiting and self.in_flight + 1 <= self.current_limit:
            turn = self._waiting.popleft()
            if not turn.done():
                turn.set_result(self._take_place())

    def _take_place(self) -> int:
        self.in_flight += 1
        if 2 * self.in_flight >= self.current_limit:
            self._used_at = self._clock.monotonic()
        return self.in_flight

    def record_response(self, load: int, took_s: float, timeout_s: float) -> None:
        """Lower the limit after a late response, or raise it after a prompt one if other requests wait."""
        # A hook that shares its CPU among all requests also slows down the first ones of a burst.
        is_unloaded = load <= _UNLOADED_COUNT and self.in_flight <= START_LIMIT_COUNT
        self._baseline.record(took_s, self.current_limit, is_unloaded=is_unloaded)
        lateness = took_s / self._baseline.prompt_limit_s(timeout_s)
        if lateness > 1:
            self._shrink(load, lateness)
            return
        # Cache hits earn little, because they stay prompt while all real checks time out in the hook's queue.
        earned = self._baseline.relative_time(took_s)
        self._tolerated_timeouts = min(self.current_limit, self._tolerated_timeouts + earned)
        if self._waiting and took_s:
            # Less growth near the end of the prompt range, because its effect shows only in the next round.
            growth = min(_MAX_GROWTH, max(_MIN_GROWTH, 2 * (1 / lateness - 1)))
            ceiling = min(self._max_limit, load + max(1, growth * load))
            raised = min(ceiling, self.current_limit + growth * self._baseline.weigh(took_s))
            self.current_limit = max(self.current_limit, raised)

    def record_timeout(self, load: int, timeout_s: float) -> None:
        """Lower the limit as for a late response, unless the hook answers most requests promptly.

        Requests that hang would otherwise fill the lowered limit, and all other messages would wait for them."""
        if self._tolerated_timeouts >= 1:
            self._tolerated_timeouts -= 1
        else:
            self._shrink(load, timeout_s / self._baseline.prompt_limit_s(timeout_s))

    def _shrink(self, load: int, lateness: float) -> None:
        self._tolerated_timeouts = 0.0
        # In steps, so that a single slow request among many changes little.
        lowered = max(_MIN_LIMIT_COUNT, self.current_limit - lateness, _BACKOFF * load / lateness)
        self.current_limit = min(self.current_limit, lowered)

    def halve(self) -> None:
        """Halve the limit, down to a single request."""
        self.current_limit = max(1.0, min(self.current_limit / 2, self.in_flight))

    def restart_slowly(self) -> None:
        """Drop to a small limit after an outage of the hook, so that waiting requests do not flood it."""
        self.current_limit = min(self.current_limit, START_LIMIT_COUNT)
