"""Adapts the number of concurrent requests to what a bot's program accepts (docs/design/webhooks.md, "Bots")."""

import asyncio
import math
from collections.abc import Callable
from typing import Final

RAISE_INTERVAL_S: Final = 1.0


class RequestLimit:
    """Limit of concurrent requests to one program. It drops at an overload, and rises with answers and with time."""

    def __init__(self, max_count: int) -> None:
        self._max_count = max_count
        self._limit: float = max_count
        # What the timer adds next.
        self._step_count = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timed_out_s = math.inf
        # The timer has raised the limit after timeouts, and the program has yet to handle the highest limit.
        self._has_tried_raising = False

    @property
    def count(self) -> int:
        return min(int(self._limit), self._max_count)

    def set_max_count(self, max_count: int) -> None:
        """Change the highest limit. A program that is not overloaded gets it at once."""
        if max_count != self._max_count:
            if self._limit >= self._max_count:
                self._limit = max_count
            self._max_count = max_count

    def record_refusal(self, others_count: int) -> None:
        """Allow only as many requests as the program is still working on."""
        self._lower(min(self.count - 1, others_count), step_count=1)

    def record_timeout(self) -> None:
        """Allow one request less. The timer stops, because the next timeout takes long to show."""
        self._lower(self.count - 1, step_count=0)
        self._timed_out_s = asyncio.get_running_loop().time()

    def record_success(self, started_s: float) -> None:
        """Allow one more request after each full round of answers. started_s: of the request, by the loop's clock."""
        self._limit += 1 / self.count
        if self._limit > self._max_count + 1:
            self._timed_out_s, self._has_tried_raising = math.inf, False
        elif started_s >= self._timed_out_s and not self._has_tried_raising:
            # The program may only have hung for a while. If it has a queue instead, the timeouts return.
            self._step_count, self._has_tried_raising = 1, True

    def raise_later(self, on_raised: Callable[[], None]) -> None:
        """Raise the limit unless a request fails soon, so that questions need not wait for the end of long answers."""
        if self._timer is None and self._step_count and self.count < self._max_count:
            self._timer = asyncio.get_running_loop().call_later(RAISE_INTERVAL_S, self._raise, on_raised)

    def _raise(self, on_raised: Callable[[], None]) -> None:
        self._timer = None
        self._limit = min(self._limit + self._step_count, self._max_count)
        self._step_count *= 2
        on_raised()

    def _lower(self, limit_count: int, *, step_count: int) -> None:
        self._limit, self._step_count = max(1, limit_count), step_count
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
