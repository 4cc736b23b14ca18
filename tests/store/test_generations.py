"""A slot always has one complete generation, after a crash or power loss at any moment."""

import threading
from pathlib import Path

import pytest

from tests.store.conftest import Backend
from tests.store.ending_store import Ended, EndingStore
from tests.support.memory_store import MemoryStore
from wukong.store.generations import META_PREFIX, Generations, Staged, slot_prefix
from wukong.store.interface import Store
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore


def rows(store: Store, slot: int, generation: int) -> list[bytes]:
    prefix = slot_prefix(slot, generation)
    return [key[len(prefix) :] for key, _ in store.scan(prefix, prefix_end(prefix))]


def test_the_prefix_is_slot_and_generation_in_byte_order() -> None:
    assert slot_prefix(0x0102, 0x03040506) == b"\x01\x02\x03\x04\x05\x06"
    assert slot_prefix(1, 0xFFFFFFFF) < slot_prefix(2, 0)
    assert slot_prefix(0xFFFE, 0xFFFFFFFF) < META_PREFIX


@pytest.mark.parametrize(("slot", "generation"), [(-1, 0), (0xFFFF, 0), (0, -1), (0, 1 << 32)])
def test_a_slot_or_generation_out_of_range_is_refused(slot: int, generation: int) -> None:
    with pytest.raises(ValueError, match="is not in 0"):
        slot_prefix(slot, generation)


def test_activating_a_generation_is_permanent(backend: Backend) -> None:
    store = backend.store
    generations = Generations(store)
    store.write({generations.prefix(3) + b"old": b"", generations.prefix(4) + b"other": b""})
    staged = generations.stage(3)
    assert (staged, generations.current(3), generations._staged.get(3)) == (1, 0, 1)
    store.write({slot_prefix(3, staged) + b"new": b""})
    generations.activate(3, staged)
    assert (generations.current(3), generations._staged.get(3)) == (1, None)
    assert generations.prefix(3) == slot_prefix(3, 1)
    generations.delete(3, 0)

    store = backend.reopen()
    generations = Generations(store)
    assert (generations.prefix(3), generations._staged.get(3)) == (slot_prefix(3, 1), None)
    assert (rows(store, 3, 0), rows(store, 3, 1), rows(store, 4, 0)) == ([], [b"new"], [b"other"])


def test_opening_deletes_generations_that_are_neither_current_nor_staged(backend: Backend) -> None:
    store = backend.store
    generations = Generations(store)
    for slot in (2, 3, 0xFFFE):
        store.write({slot_prefix(slot, 0) + b"old": b"", slot_prefix(slot, 9) + b"stray": b""})
    store.write({slot_prefix(2, generations.stage(2, b"source")) + b"half": b""})
    generations.activate(3, generations.stage(3))
    store.write({slot_prefix(3, 1) + b"new": b"", META_PREFIX + b"x": b"kept"})
    store = backend.reopen()
    assert Generations(store).read_staged() == {2: Staged(1, b"source", b"half")}
    assert (rows(store, 3, 0), rows(store, 3, 1), rows(store, 3, 9)) == ([], [b"new"], [])
    assert (rows(store, 2, 0), rows(store, 2, 1), rows(store, 2, 9)) == ([b"old"], [b"", b"half"], [])
    assert (rows(store, 0xFFFE, 0), rows(store, 0xFFFE, 9)) == ([b"old"], [])
    assert store.get(META_PREFIX + b"x") == b"kept"


def test_a_generation_that_an_earlier_version_has_staged_or_deleted_is_not_continued(store: Store) -> None:
    generations = Generations(store)
    unmarked, deleted = (slot_prefix(slot, generations.stage(slot, b"source")) for slot in (1, 2))
    store.write({unmarked: None, unmarked + b"half": b"", deleted + b"half": b""})
    store.delete_range(deleted, prefix_end(deleted))
    assert Generations(store).read_staged() == {}
    assert store.scan(b"", META_PREFIX) == []


def test_staging_again_deletes_the_unfinished_generation(store: Store) -> None:
    generations = Generations(store)
    first = generations.stage(5)
    store.write({slot_prefix(5, first) + b"half": b""})
    second = generations.stage(5)
    assert second == first + 1
    assert rows(store, 5, first) == []
    generations.delete(5, second)
    assert generations._staged.get(5) is None
    generations = Generations(store)
    assert generations._staged.get(5) is None
    assert generations.stage(5) == second + 1


def test_activating_a_generation_syncs_it() -> None:
    store = MemoryStore()
    generations = Generations(store)
    generations.activate(5, generations.stage(5))
    assert store.unflushed == 0


def test_only_the_staged_generation_can_be_activated_and_the_current_one_not_deleted(store: Store) -> None:
    generations = Generations(store)
    with pytest.raises(ValueError, match="current"):
        generations.delete(5, 0)
    with pytest.raises(ValueError, match="not staged"):
        generations.activate(5, 1)
    old = generations.stage(5)
    generations.stage(5)
    with pytest.raises(ValueError, match="not staged"):
        generations.activate(5, old)


@pytest.mark.slow
def test_activating_in_another_thread_leaves_no_old_prefix(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "db")
    generations = Generations(store)
    ended = threading.Event()

    def install() -> None:
        try:
            for _ in range(50):
                generations.activate(1, generations.stage(1))
        finally:
            ended.set()

    thread = threading.Thread(target=install)
    thread.start()
    written = 0
    while not ended.is_set():
        written += 1
        store.write({generations.prefix(2) + b"%06d" % written: b""})
        # The old prefix is returned for a moment at most.
        assert slot_prefix(1, 0) <= generations.prefix(1) <= slot_prefix(1, 50)
    thread.join(10)
    assert (generations.current(1), generations.prefix(1)) == (50, slot_prefix(1, 50))
    assert len(rows(store, 2, 0)) == written
    store.close()


def install(store: Store) -> None:
    """Install a snapshot in slot 1, which replaces two old rows by three new ones."""
    generations = Generations(store)
    staged = generations.stage(1)
    for key in (b"x", b"y", b"z"):
        store.write({slot_prefix(1, staged) + key: b""})
    generations.activate(1, staged)
    generations.delete(1, staged - 1)


@pytest.mark.parametrize("batches", range(8))
def test_a_crash_at_any_write_leaves_one_complete_generation(batches: int) -> None:
    for lost in range(batches + 1):
        store = EndingStore({slot_prefix(1, 0) + b"a": b"", slot_prefix(1, 0) + b"b": b""})
        store.batches_left = batches
        try:
            install(store)
        except Ended:
            pass
        else:
            assert batches >= 6
        store.lose(min(lost, store.unflushed))
        after = store.reopen()
        generations = Generations(after)
        state = rows(after, 1, generations.current(1))
        assert state == [b"a", b"b"] if batches - lost < 5 else state in ([b"a", b"b"], [b"x", b"y", b"z"])
        install(after)
        assert rows(after, 1, Generations(after).current(1)) == [b"x", b"y", b"z"]
