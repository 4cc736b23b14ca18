"""Generations (versions) of a slot's rows, so that a received snapshot can replace all of them atomically.

Key prefix: slot (u16) and generation (u32), big endian, 6 bytes. Slot 0xFFFF is reserved for the store itself; its only
generation is `META_PREFIX`. This module owns these rows in it:

    META_PREFIX "g" slot (u16)  -> current generation (u32); no row means 0
    META_PREFIX "n" slot (u16)  -> highest generation ever staged (u32); no row means none
    META_PREFIX "s"             staged generations of version 0.1; no longer read

Other first bytes are for other data about the whole store, such as that of stale_ranges.py.

A staged generation has one more row, whose key is the prefix alone. It describes the source of the other rows, so that
their transfer can continue after a restart. Because the row lies in the generation, it is deleted with that, also by
version 0.16, which doesn't know it.

Writes reach the disk in their order, so after a power loss a slot always has one complete generation: the switch is a
single write after all rows of the new generation, and the old one is deleted only after the switch was synced.
"""

import struct
from typing import Final, NamedTuple

from wukong.store.interface import Store
from wukong.store.overlay import prefix_end
from wukong.store.stale_ranges import StaleRanges

META_SLOT: Final = 0xFFFF
SLOT_LIMIT: Final = META_SLOT
GENERATION_LIMIT: Final = 0xFFFF_FFFF

_PREFIX: Final = struct.Struct(">HI")
_SLOT: Final = struct.Struct(">H")
_GENERATION: Final = struct.Struct(">I")

META_PREFIX: Final = _PREFIX.pack(META_SLOT, 0)


def slot_prefix(slot: int, generation: int) -> bytes:
    """Return the 6 bytes with which all keys of one generation (version) of a slot's rows begin."""
    if not 0 <= slot < SLOT_LIMIT:
        raise ValueError(f"slot {slot} is not in 0..{SLOT_LIMIT - 1}")
    if not 0 <= generation <= GENERATION_LIMIT:
        raise ValueError(f"generation {generation} of slot {slot} is not in 0..{GENERATION_LIMIT}")
    return _PREFIX.pack(slot, generation)


class Staged(NamedTuple):
    """A generation that is being received."""

    generation: int
    source: bytes
    """As passed to `Generations.stage`."""
    last_key: bytes
    """The highest key of its rows, without the prefix. Empty if it has none."""


class Generations:
    """Tracks which generation of each slot's rows is current, and switches it when a snapshot is installed.

    One object per open store.

    Creating it deletes all rows that are neither current nor staged. Calls for one slot must not overlap, except
    `current` and `prefix` while `activate` runs in another thread. Generation numbers are never reused, so late writes
    to an abandoned generation are harmless.

    is_read_only: another process writes the store, so nothing is deleted.
    """

    def __init__(self, store: Store, *, is_read_only: bool = False) -> None:
        self._store = store
        self.stale_ranges = StaleRanges(store, META_PREFIX)
        self._current = _read_rows(store, b"g")
        self._highest = _read_rows(store, b"n")
        self._staged: dict[int, int] = {}
        self._prefixes: dict[int, bytes] = {}
        for slot, generation in () if is_read_only else self._stored_generations():
            if generation == self.current(slot):
                continue
            if generation == self._highest.get(slot) and store.get(slot_prefix(slot, generation)) is not None:
                self._staged[slot] = generation
            else:
                self._delete_rows(slot, generation)

    def current(self, slot: int) -> int:
        """Number of the generation that holds a slot's present rows. 0 if the slot never received a snapshot."""
        return self._current.get(slot, 0)

    def prefix(self, slot: int) -> bytes:
        """Key prefix under which a slot's present rows are stored. It changes with `activate`."""
        prefix = self._prefixes.get(slot)
        if prefix is None:
            # `activate` may finish in another thread at this point; keep the prefix that it has set.
            prefix = self._prefixes.setdefault(slot, slot_prefix(slot, self.current(slot)))
        return prefix

    def stage(self, slot: int, source: bytes = b"") -> int:
        """Start an empty generation of a slot for the rows of an incoming snapshot, and return its number.

        Deletes an unfinished one. Write its rows under `slot_prefix(slot, generation)`, in the order of their keys."""
        generation = self._highest.get(slot, 0) + 1
        prefix = slot_prefix(slot, generation)  # validates slot and generation before anything is written
        abandoned = self._staged.get(slot)
        if abandoned is not None:
            self._delete_rows(slot, abandoned)
        self._store.write({_row(b"n", slot): _GENERATION.pack(generation), prefix: source})
        self._staged[slot] = self._highest[slot] = generation
        return generation

    def read_staged(self) -> dict[int, Staged]:
        """The staged generations by slot. A crash loses only the last writes, so their rows have no gap."""
        found = {}
        for slot, generation in self._staged.items():
            prefix = slot_prefix(slot, generation)
            ((last_key, _),) = self._store.scan(prefix, prefix_end(prefix), limit=1, reverse=True)
            found[slot] = Staged(generation, self._store.get(prefix) or b"", last_key.removeprefix(prefix))
        return found

    def activate(self, slot: int, generation: int) -> None:
        """Make the staged rows of a complete snapshot the slot's current ones, and sync that switch to disk.

        Blocks: call it in a worker thread, while no entries are applied to the slot. The old generation stays until
        `delete`. Raises ValueError if the generation is not staged, and OSError as `Store.flush`.
        """
        if self._staged.get(slot) != generation:
            raise ValueError(
                f"cannot activate generation {generation} of slot {slot}'s data, because it is not staged; call "
                "stage() first"
            )
        self._store.write({_row(b"g", slot): _GENERATION.pack(generation), slot_prefix(slot, generation): None})
        self._store.flush()
        self._current[slot] = generation
        self._prefixes[slot] = slot_prefix(slot, generation)
        del self._staged[slot]

    def delete(self, slot: int, generation: int) -> None:
        """Delete the rows of a slot's unused generation: the old one after `activate`, or that of an aborted snapshot.

        Raises ValueError for the current one."""
        if generation == self.current(slot):
            raise ValueError(
                f"cannot delete generation {generation} of slot {slot}'s data, because it is the current one"
            )
        self._delete_rows(slot, generation)
        if self._staged.get(slot) == generation:
            del self._staged[slot]

    def _delete_rows(self, slot: int, generation: int) -> None:
        prefix = slot_prefix(slot, generation)
        # The entries that a snapshot skips may have erasures of any age.
        self.stale_ranges.add(prefix, prefix_end(prefix))
        self.stale_ranges.add_erasure(0)
        self._store.delete_range(prefix, prefix_end(prefix))

    def _stored_generations(self) -> list[tuple[int, int]]:
        """(slot, generation) of every generation with rows, to delete leftovers at start. One seek per generation."""
        found: list[tuple[int, int]] = []
        start = b""
        while rows := self._store.scan(start, META_PREFIX, limit=1):
            prefix = rows[0][0][: _PREFIX.size]
            slot, generation = _PREFIX.unpack(prefix)
            found.append((slot, generation))
            start = prefix_end(prefix)
        return found


def current_prefixes(store: Store, slot_count: int) -> list[bytes]:
    """Key prefixes of the current generation of every slot, read without changing the store."""
    current = _read_rows(store, b"g")
    return [slot_prefix(slot, current.get(slot, 0)) for slot in range(slot_count)]


def _read_rows(store: Store, kind: bytes) -> dict[int, int]:
    prefix = META_PREFIX + kind
    return {
        _SLOT.unpack(key[len(prefix) :])[0]: _GENERATION.unpack(value)[0]
        for key, value in store.scan(prefix, prefix_end(prefix))
    }


def _row(kind: bytes, slot: int) -> bytes:
    return META_PREFIX + kind + _SLOT.pack(slot)
