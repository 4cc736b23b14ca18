"""Leaky buckets: levels, their limit, and how many keys are kept."""

from tests.support.clock import FakeClock
from wukong.util.buckets import LeakyBuckets, SharedBuckets


def test_a_level_rises_up_to_its_limit_and_drains_with_time() -> None:
    buckets = LeakyBuckets(clock := FakeClock())
    for _ in range(3):
        buckets.add("a", 2, limit_s=5)
    assert (buckets.level_s("a"), buckets.level_s("b")) == (5, 0)
    clock.advance(8)
    buckets.add("a", 2)
    assert buckets.level_s("a") == 2
    assert buckets.empty_at("a") == buckets.empty_at("b") + 2


def test_empty_buckets_and_those_beyond_the_limit_are_forgotten() -> None:
    buckets = LeakyBuckets(clock := FakeClock(), limit_count=3)
    for key in "abcd":
        buckets.add(key, 1)
    assert [buckets.level_s(key) for key in "abcd"] == [0, 1, 1, 1]
    clock.advance(2)
    for key in "ef":
        buckets.add(key, 1)
    assert len(buckets) == 2


def test_processes_that_exchange_their_charges_have_the_same_levels() -> None:
    here, there = LeakyBuckets(clock := FakeClock()), LeakyBuckets(clock)
    shared_here, shared_there = SharedBuckets(here), SharedBuckets(there)
    here.add("a", 1)
    here.add("a", 2)
    there.add("a", 4)
    # The second exchange must not send back what the first one has brought.
    for _ in range(2):
        shared_there.add_charges(shared_here.pop_charges())
        shared_here.add_charges(shared_there.pop_charges())
        assert (here.level_s("a"), there.level_s("a")) == (7, 7)
