"""Sized cache: which entries it keeps, and how it counts their bytes."""

from wukong.util.sized_cache import SizedCache


def cache_of(limit_bytes: int) -> SizedCache[bytes]:
    return SizedCache(limit_bytes, lambda _, value: len(value))


def test_entries_that_were_put_or_renewed_last_stay() -> None:
    cache = cache_of(1_000)
    for key in (b"a", b"b", b"c", b"a"):
        cache.put(key, bytes(300))
    cache.renew(b"b")
    cache.put(b"d", bytes(300))
    assert (list(cache.entries), cache.size_bytes) == ([b"a", b"b", b"d"], 900)


def test_replaced_and_dropped_entries_free_their_bytes() -> None:
    cache = cache_of(1_000)
    for key, size_bytes in ((b"a", 500), (b"b", 200), (b"a", 100)):
        cache.put(key, bytes(size_bytes))
    cache.drop(b"b")
    cache.drop(b"unknown")
    assert cache.size_bytes == 100
    cache.clear()
    assert (cache.entries, cache.size_bytes) == ({}, 0)


def test_an_eviction_makes_room_for_several_small_entries() -> None:
    cache = cache_of(10_000)
    for number in range(10_001):
        cache.put(b"%d" % number, b"x")
    assert 9_900 < len(cache.entries) == cache.size_bytes < 9_990


def test_a_cache_without_room_keeps_nothing() -> None:
    cache = cache_of(0)
    cache.put(b"a", b"x")
    assert (cache.entries, cache.size_bytes) == ({}, 0)
