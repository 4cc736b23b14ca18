"""Delays between retries."""

import random


def backoff_s(attempt: int, first_s: float, max_s: float, rng: random.Random) -> float:
    """Seconds to wait before the next retry: doubles with each attempt, up to max_s.

    Random jitter of up to one half keeps nodes and requests from retrying at the same moment."""
    return min(first_s * 2.0 ** min(attempt - 1, 30), max_s) * rng.uniform(0.5, 1.0)
