"""How long a pre-send hook needs for a response without load, and therefore which responses are late."""

from typing import Final

_ALWAYS_PROMPT_S: Final = 0.5
"""A faster response is not late even for a fast hook, because our own event loop may have delayed it."""
_LATE_FACTOR: Final = 1.5
_TIMEOUT_SHARE: Final = 0.45
"""Delays may use this share of the time between the baseline and the timeout. The rest is for overshooting."""
_SHORTEST_ROUND_S: Final = 0.25
_ROUND_MIN_COUNT: Final = 3


class Baseline:
    """The time of a hook's slower responses without load. Faster ones may be cache hits, or messages that it ignores.

    Only a response without load raises the baseline, so a long overload never becomes normal. A round of responses
    that are all faster lowers it, so a stall is soon forgotten."""

    def __init__(self) -> None:
        self._baseline_s = self._slowest_s = self._round_left_s = 0.0

    def prompt_limit_s(self, timeout_s: float) -> float:
        """The longest time of a response that is not late."""
        tolerated_s = max(_LATE_FACTOR * self._baseline_s, min(_ALWAYS_PROMPT_S, _TIMEOUT_SHARE * timeout_s))
        return min(tolerated_s, self._baseline_s + _TIMEOUT_SHARE * (timeout_s - self._baseline_s))

    def weigh(self, took_s: float) -> float:
        """How much a response says about the hook's capacity, from 0 to 1. A cache hit says almost nothing."""
        return min(1.0, took_s / max(self._baseline_s / 2, _SHORTEST_ROUND_S))

    def relative_time(self, took_s: float) -> float:
        """A response's time as a share of the baseline, at most 1."""
        return took_s / self._baseline_s if took_s < self._baseline_s else 1.0

    def record(self, took_s: float, limit: float, *, is_unloaded: bool) -> None:
        """Learn from a response. `limit` is the current concurrency limit."""
        if is_unloaded and took_s > self._baseline_s:
            self._baseline_s = took_s
            self._start_round(limit)
        self._slowest_s = max(self._slowest_s, took_s)
        self._round_left_s -= took_s
        if self._round_left_s <= 0:
            self._baseline_s = min(self._baseline_s, self._slowest_s)
            self._start_round(limit)

    def _start_round(self, limit: float) -> None:
        # A round adds up the times of its responses, so that it cannot end before the slow ones have arrived.
        self._round_left_s = max(_ROUND_MIN_COUNT, limit) * max(self._baseline_s, _SHORTEST_ROUND_S)
        self._slowest_s = 0.0
