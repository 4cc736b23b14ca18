"""Delays between retries."""

import random

from wukong.util.backoff import backoff_s


def test_retry_delays_grow_up_to_a_limit_and_have_jitter() -> None:
    rng = random.Random(3)
    for tries, whole in [(1, 1.0), (2, 2.0), (3, 4.0), (5, 16.0), (6, 30.0), (1_000_000, 30.0)]:
        delays = [backoff_s(tries, 1.0, 30.0, rng) for _ in range(200)]
        assert whole / 2 <= min(delays) < max(delays) <= whole
        assert len(set(delays)) > 100
