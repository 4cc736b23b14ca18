"""Exponential backoff with full jitter: how long a client waits before its next attempt to connect.

Full jitter draws the delay uniformly between zero and a bound. This spreads the reconnects after a server failure best;
see "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
"""

from random import Random

import msgspec


class Backoff(msgspec.Struct, frozen=True, kw_only=True):
    """Delays between reconnect attempts: doubling with each failure, randomized, with an upper bound."""

    base_s: float = 0.5
    """Upper bound of the first delay. It doubles with every failure."""
    cap_s: float = 5.0
    """The bound never exceeds this."""
    attempts_limit: int | None = None
    """The client raises GaveUp after this many failures in a row. None: it never gives up."""
    stable_s: float = 10.0
    """A connection that lasted this long resets the failure count. A shorter one counts as a failure, so that a server
    which accepts and closes connections is not flooded with logins."""

    def __post_init__(self) -> None:
        if not 0 < self.base_s <= self.cap_s:
            raise ValueError(f"base_s ({self.base_s}) must be greater than 0 and at most cap_s ({self.cap_s})")
        if self.attempts_limit is not None and self.attempts_limit < 1:
            raise ValueError("attempts_limit must be at least 1, or None")

    def bound_s(self, failures_count: int) -> float:
        """Return the longest possible reconnect delay after `failures_count` failures in a row (from 1)."""
        # Limit the exponent: 2.0 ** 1100 overflows.
        return min(self.cap_s, self.base_s * 2.0 ** min(failures_count - 1, 64))

    def delay_s(self, failures_count: int, random: Random) -> float:
        """Draw a random delay before the next reconnect, after `failures_count` failures in a row (from 1)."""
        return random.uniform(0.0, self.bound_s(failures_count))
