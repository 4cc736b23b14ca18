"""A step reads its own writes from the overlay, and the division into commits does not matter."""

import asyncio
import random
from collections.abc import Mapping
from concurrent.futures import Future
from itertools import accumulate

import pytest

from tests.store.conftest import everything, model_scan
from tests.support.memory_store import MemoryStore
from tests.support.seeds import few_quick, seeds
from wukong.limits import CHAT_ROWS_BYTES
from wukong.store.interface import Reader, Store
from wukong.store.overlay import Overlay, prefix_end
from wukong.util.tasks import cancel_and_wait

PREFIX = b"\x00\x01\x00\x00\x00\x07"
NEIGHBOURS = (b"\x00\x01\x00\x00\x00\x06\xff\xff", b"\x00\x01\x00\x00\x00\x08", b"\x00\x01\x00\x00", b"\xff\xff")


@pytest.fixture
def overlay(store: Store) -> Overlay:
    """An overlay whose store has rows in the neighbouring ranges, which views of PREFIX must never show."""
    store.write(dict.fromkeys(NEIGHBOURS, b"neighbour"))
    return Overlay(store)


def test_commit_writes_one_batch_and_clears(overlay: Overlay) -> None:
    written: list[dict[bytes, bytes | None]] = []
    write = overlay.store.write

    def recording(changes: Mapping[bytes, bytes | None]) -> None:
        written.append(dict(changes))
        write(changes)

    overlay.store.write = recording  # type: ignore[method-assign]
    one, two = overlay.view(PREFIX), overlay.view(b"\x00\x02")
    one.put(b"a", b"1")
    two.put(b"a", b"2")
    one.delete(b"b")
    overlay.commit()
    overlay.commit()
    assert written == [{PREFIX + b"a": b"1", b"\x00\x02a": b"2", PREFIX + b"b": None}]
    assert overlay.changes == {}
    assert (one.get(b"a"), two.get(b"a")) == (b"1", b"2")


def test_changes_are_kept_when_the_store_raises(overlay: Overlay) -> None:
    view = overlay.view(PREFIX)
    view.put(b"a", b"1")
    overlay.store.close()
    with pytest.raises(RuntimeError):
        overlay.commit()
    assert view.get(b"a") == b"1"


def test_prefix_end_is_above_all_keys_of_the_prefix() -> None:
    assert prefix_end(b"a") == b"b"
    assert prefix_end(b"a\xff\xff") == b"b"
    assert prefix_end(PREFIX) == PREFIX[:-1] + b"\x08"
    for prefix in (b"", b"\xff\xff"):
        with pytest.raises(ValueError, match="has no upper bound"):
            prefix_end(prefix)


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(4))))
def test_a_view_agrees_with_a_dict_whenever_its_changes_are_committed_or_discarded(overlay: Overlay, seed: int) -> None:
    chance = random.Random(seed)
    view, model, committed = overlay.view(PREFIX, kept_limit_bytes=20_000), dict[bytes, bytes](), dict[bytes, bytes]()

    def some_key() -> bytes:
        return bytes(chance.choices(b"\x00abc\xff", k=chance.randint(0, 3)))

    for _ in range(2000):
        action, key = chance.random(), some_key()
        if action < 0.45:
            model[key] = chance.randbytes(chance.choice((0, 5, 500)))
            view.put(key, model[key])
        elif action < 0.65:
            model.pop(key, None)
            view.delete(key)
        elif action < 0.78:
            keys = [some_key() for _ in range(5)]
            assert overlay.get_and_keep([(view, key) for key in keys[:4]]) == [model.get(key) for key in keys[:4]]
            assert view.get_many(keys) == [view.get(key) for key in keys] == [model.get(key) for key in keys]
        elif action < 0.96:
            end, limit, reverse = chance.choice((None, some_key())), chance.choice((None, 1, 4)), chance.random() < 0.5
            assert view.scan(key, end, limit=limit, reverse=reverse) == model_scan(model, key, end, limit, reverse)
        elif action < 0.97:
            overlay.discard()
            model = dict(committed)
        else:
            overlay.commit()
            committed = dict(model)
    stored = {PREFIX + key: value for key, value in committed.items()}
    assert everything(overlay.store) == stored | dict.fromkeys(NEIGHBOURS, b"neighbour")


@pytest.mark.slow
def test_kept_rows_need_no_store_and_the_oldest_make_room(overlay: Overlay) -> None:
    view, keys = overlay.view(PREFIX, kept_limit_bytes=1_000_000), [b"%d" % number for number in range(2_000)]
    overlay.store.write({PREFIX + key: bytes(1_000) for key in keys})
    overlay.get_and_keep([(view, key) for key in [*keys, b"missing"]])
    (kept,) = view.kept.parts
    assert 750 < len(kept) < 1_000
    overlay.store.close()
    assert overlay.get_and_keep([(view, keys[-1]), (view, b"missing")]) == [bytes(1_000), None]
    assert view.get(keys[-750]) == bytes(1_000)
    for key in list(kept):
        view.delete(key)
    assert not kept


def test_one_view_keeps_all_its_rows_in_small_dicts_and_drops_those_that_are_written() -> None:
    overlay, keys = Overlay(MemoryStore()), [b"%d" % number for number in range(4_000)]
    view = overlay.view(PREFIX, kept_limit_bytes=CHAT_ROWS_BYTES)
    overlay.store.write(dict.fromkeys((PREFIX + key for key in keys), row := bytes(8_000)))
    overlay.get_and_keep([(view, key) for key in keys])
    assert all(key in view.kept for key in keys)
    assert max(map(len, view.kept.parts)) < len(keys) / 8
    for key in keys[::2]:
        view.put(key, b"new")
    assert [view.get(key) for key in keys] == [b"new", row] * 2_000


def test_many_views_are_read_at_once_with_and_without_buffered_changes(overlay: Overlay) -> None:
    one, two = overlay.view(PREFIX), overlay.view(b"\xff\xff\x01")
    for view, keys in ((one, (b"t", b"u1", b"u2", b"u3", b"v")), (two, (b"u4",))):
        for key in keys:
            view.put(key, key)
    overlay.commit()
    one.delete(b"u2")
    for _ in range(2):
        assert overlay.suffixes_in_each([(two, 2), (one, 2), (one, 9)], b"u") == [[b"4"], [b"1", b"3"], [b"1", b"3"]]
        assert overlay.get_many([one.prefix + b"u1", one.prefix + b"u2", two.prefix + b"u4"]) == [b"u1", None, b"u4"]
        assert overlay.get_many([]) == []
        overlay.commit()


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(4))))
async def test_a_prefetch_never_keeps_a_row_that_was_written_after_it_began(seed: int) -> None:
    chance, store = random.Random(seed), MemoryStore()
    overlay, keys = Overlay(store), [bytes((number,)) for number in range(8)]
    view, model = overlay.view(PREFIX, kept_limit_bytes=1_000), dict[bytes, bytes]()
    reads, prefetches, kept_count = [], [], 0

    def read_now_and_end_later(keys, reader):
        reads.append((Future(), store.get_many(keys)))
        return reads[-1][0]

    store.get_many_in_thread = read_now_and_end_later
    for _ in range(2_000):
        action, key = chance.random(), chance.choice(keys)
        if action < 0.2:
            view.put(key, value := chance.randbytes(4))
            model[key] = value
        elif action < 0.3:
            view.delete(key)
            model.pop(key, None)
        elif action < 0.5:
            overlay.commit()
        elif action < 0.7:
            rows = [(view, each) for each in chance.sample(keys, 3)]
            prefetches.append(asyncio.ensure_future(overlay.prefetch(rows, Reader.LISTS, keeps=True)))
        elif action < 0.72 and prefetches:
            prefetches[-1].cancel()
        elif reads and not (read := reads.pop(chance.randrange(len(reads))))[0].cancelled():
            read[0].set_result(read[1])
        await asyncio.sleep(0)
        kept_count += len(view.kept.parts[0])
        assert [view.get(key) for key in keys] == [model.get(key) for key in keys]
    await cancel_and_wait(prefetches)
    assert kept_count > 0
    assert view.kept.loading == {}


@pytest.mark.slow
def test_a_scan_over_buffered_changes_ends_with_the_row_that_reaches_the_size(overlay: Overlay) -> None:
    chance, view, model = random.Random(1), overlay.view(PREFIX), dict[bytes, bytes]()
    for _ in range(1_500):
        first = chance.randrange(60)
        # Runs of deletions empty whole reads of the store.
        is_deletion = chance.random() < 0.3
        for key in [bytes((number,)) for number in range(first, first + chance.choice((1, 1, 20)))]:
            if is_deletion:
                view.delete(key)
                model.pop(key, None)
            else:
                model[key] = chance.randbytes(chance.choice((0, 1, 10, 100)))
                view.put(key, model[key])
        if chance.random() < 0.15:
            overlay.commit()
        start, end = bytes((chance.randrange(30),)), chance.choice((None, bytes((chance.randrange(80),))))
        limit, limit_bytes = chance.choice((None, 1, 3, 50)), chance.choice((1, 10, 11, 150, 10_000))
        reverse = chance.random() < 0.5
        rows = model_scan(model, start, end, limit, reverse)
        count = 1 + sum(size < limit_bytes for size in accumulate(len(value) for _, value in rows))
        assert view.scan(start, end, limit=limit, limit_bytes=limit_bytes, reverse=reverse) == rows[:count]
