"""Tests of the store interface (wukong/store/interface.py) for RocksDB and the in-memory store."""

import random
from itertools import accumulate
from typing import Any

import pytest

from tests.store.conftest import Backend, everything, model_scan
from tests.support.seeds import few_quick, seeds
from wukong.store.interface import Store

END = b"\xff" * 8


def some_key(chance: random.Random) -> bytes:
    """Short keys of few letters, which collide often, and of 00 and FF, where errors of the byte order appear."""
    return bytes(chance.choices(b"\x00\x01ab\xfe\xff", k=chance.randint(1, 4)))


def check_view(view: Any, model: dict[bytes, bytes], chance: random.Random) -> None:
    """Compare look-ups and slices in any order with the model. Half of the slices continue the one before."""
    assert view.scan(b"", END) == sorted(model.items())
    behind = b""
    for _ in range(100):
        key = some_key(chance)
        assert chance.random() < 0.7 or view.get(key) == model.get(key)
        start, end = chance.choice((behind, key)), chance.choice((some_key(chance), END))
        limit, limit_bytes = chance.choice((None, 0, 1, 3, 50)), chance.choice((None, 1, 50, 5000))
        rows = model_scan(model, start, end, limit, False)
        if limit_bytes:
            sizes = accumulate(len(key) + len(value) for key, value in rows)
            rows = rows[: max(1, sum(size <= limit_bytes for size in sizes))]
        assert view.scan(start, end, limit=limit, limit_bytes=limit_bytes) == rows
        behind = rows[-1][0] + b"\0" if rows else behind
    view.close()


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(4))))
def test_a_store_agrees_with_a_dict_and_a_view_with_an_earlier_copy_of_it(backend: Backend, seed: int) -> None:
    chance = random.Random(seed)
    store, model = backend.store, dict[bytes, bytes]()
    for _ in range(6):
        view, earlier = store.snapshot(END), dict(model)
        for _ in range(100):
            action, start, end = chance.random(), some_key(chance), some_key(chance)
            if action < 0.4:
                # Large values, so that the small buffers are flushed and compacted several times.
                values = (None, None, b"", chance.randbytes(10), chance.randbytes(2000))
                changes = {some_key(chance): chance.choice(values) for _ in range(chance.randint(1, 20))}
                store.write(changes)
                model = {key: value for key, value in (model | changes).items() if value is not None}
            elif action < 0.44:
                store.delete_range(start, end)
                model = {key: value for key, value in model.items() if not start <= key < end}
            elif action < 0.46:
                store.flush()
            elif action < 0.48:
                store.compact(start, chance.choice((start, end)))
            elif action < 0.65:
                keys = [some_key(chance) for _ in range(10)]
                assert store.get_many(keys) == [store.get(key) for key in keys] == [model.get(key) for key in keys]
            else:
                limit, reverse = chance.choice((None, 0, 1, 2, 5, 50)), chance.random() < 0.5
                end = chance.choice((start, end, end, end))
                expected = model_scan(model, start, end, limit, reverse)
                assert store.scan(start, end, limit=limit, reverse=reverse) == expected
        check_view(view, earlier, chance)
        store = backend.reopen()
        assert everything(store) == model


def test_a_view_is_read_in_slices_bounded_by_rows_and_bytes(store: Store) -> None:
    store.write({b"a": b"1" * 9, b"b": b"2" * 9, b"c": b"3" * 99, b"d": b"4", b"e": b"5"})
    view = store.snapshot(b"\xff")
    assert [key for key, _ in view.scan(b"a", b"z", limit=2)] == [b"a", b"b"]
    assert view.scan(b"a", b"z", limit=0) == []
    assert [key for key, _ in view.scan(b"a", b"z", limit_bytes=20)] == [b"a", b"b"]
    assert [key for key, _ in view.scan(b"a", b"z", limit_bytes=19)] == [b"a"]
    assert [key for key, _ in view.scan(b"b\0", b"z", limit_bytes=20)] == [b"c"], "a larger row is returned alone"
    assert [key for key, _ in view.scan(b"c\0", b"e", limit_bytes=100)] == [b"d"]
    assert view.scan(b"z", b"a") == []


def test_closed_views_raise_and_closing_the_store_closes_its_views(backend: Backend) -> None:
    store = backend.store
    store.write({b"a": b"1"})
    closed, open_one = store.snapshot(b"b"), store.snapshot(b"b")
    closed.close()
    closed.close()
    with pytest.raises(RuntimeError, match="the view is closed"):
        closed.get(b"a")
    assert open_one.get(b"a") == b"1"
    backend.reopen()
    with pytest.raises(RuntimeError, match="the view is closed"):
        open_one.scan(b"a", b"b")
    open_one.close()


def test_a_closed_store_raises_except_on_a_second_close(store: Store) -> None:
    store.write({b"a": b"1"})
    store.close()
    store.close()
    for call in (
        lambda: store.get(b"a"),
        lambda: store.get_many([b"a"]),
        lambda: store.scan(b"a", b"b"),
        lambda: store.write({b"a": b"2"}),
        lambda: store.delete_range(b"a", b"b"),
        store.flush,
        lambda: store.snapshot(b"b"),
    ):
        with pytest.raises(RuntimeError, match="closed"):
            call()


@pytest.mark.slow
@pytest.mark.parametrize(("limit_bytes", "count"), [(1, 1), (10, 1), (11, 2), (30, 3), (31, 3), (0, 3)])
def test_a_scan_ends_with_the_row_that_reaches_its_size_limit(store: Store, limit_bytes: int, count: int) -> None:
    rows = [(key, bytes(10)) for key in (b"a", b"b", b"c")]
    store.write(dict(rows))
    assert store.scan(b"", END, limit_bytes=limit_bytes) == rows[:count]
    assert store.scan(b"", END, limit_bytes=limit_bytes, reverse=True) == rows[::-1][:count]
