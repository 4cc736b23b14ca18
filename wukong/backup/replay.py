"""Replay of one slot from backup files: loads its rows into a store, and applies log entries one at a time."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from wukong.backup.framing import read_entry
from wukong.backup.manifest import SlotPart, SlotSource, read_part
from wukong.backup.tables import SlotRows, load_rows
from wukong.channel.commands import Pack, decode_entry
from wukong.channel.machine import apply_pack
from wukong.channel.state import State
from wukong.errors import DataError
from wukong.node.node import APPLIED_KEY, read_applied
from wukong.raft.log import REGULAR
from wukong.store.generations import slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore

# Entries per write to the store.
_BATCH_ENTRIES: Final = 100


class Entry(NamedTuple):
    """A decoded entry of a slot's log."""

    position: tuple[int, int]
    """Its index and term."""
    packs: list[Pack]
    size_bytes: int


def decode_packs(command: bytes) -> list[Pack]:
    """Decode the packs of a log entry; Raft's own entries have none. Raises ValueError for an unknown format."""
    return decode_entry(command[1:]) if command[0] == REGULAR and len(command) > 1 else []


def read_entries(path: Path, part: SlotPart) -> Iterator[Entry]:
    """Yield the log entries of a backup file. Raises DataError if one is missing or unreadable."""
    position = part.from_index, part.from_term
    for pairs in () if part.is_empty_log else read_part(path, part):
        for pair in pairs:
            index, term, command = read_entry(pair)
            if index != position[0] + 1 or not command:
                raise DataError(
                    f"{path} is damaged: log entry {index} is empty or out of order after entry {position[0]}. Use "
                    "another backup"
                )
            try:
                packs = decode_packs(command)
            except ValueError as error:
                raise DataError(f"{path}: log entry {index} cannot be applied: {error}. Use another backup") from error
            position = index, term
            yield Entry(position, packs, len(command))
    _check_position(position, path, part)


def _check_position(position: tuple[int, int] | None, path: Path, part: SlotPart) -> None:
    if position != part.position:
        raise DataError(
            f"{path} does not match the backup's manifest: it ends at log position {position} instead of "
            f"{part.position}. Use another backup"
        )


def load_sources(store: RocksStore, sources: Sequence[SlotSource], progress: Callable[[int], None]) -> None:
    """Load the rows with which the replay of slots begins. See `load_rows`."""
    files = (source.rows for source in sources)
    load_rows(store, [SlotRows(part.slot, path, part.summary) for path, part in files], progress)


class SlotReplay:
    """Rebuilds a slot in a store. Blocks, and raises DataError or OSError.

    The store must have the source's rows. `run` applies all its entries, and `packs` leaves that to the caller.
    progress: gets the bytes read since its previous call.
    """

    def __init__(self, overlay: Overlay, source: SlotSource, progress: Callable[[int], None]) -> None:
        self._overlay = overlay
        self._source = source
        self._progress = progress
        path, part = source.rows
        self._view = overlay.view(slot_prefix(part.slot, 0))
        applied = self._view.get(APPLIED_KEY)
        _check_position(read_applied(applied) if applied is not None else None, path, part)
        self.state = State(part.slot, self._view)

    def run(self) -> None:
        """Apply all entries as a running node would, but without their effects."""
        for index, pack in self.packs():
            apply_pack(self.state, index, pack)

    def packs(self) -> Iterator[tuple[int, Pack]]:
        """Yield each pack with its log index. The caller applies it to `state` before it takes the next one."""
        read_bytes = 0
        for (index, term), packs, size_bytes in self._entries():
            for pack in packs:
                yield index, pack
                self.state.effects.clear()
            self._view.put(APPLIED_KEY, index.to_bytes(8, "big") + term.to_bytes(8, "big"))
            self._overlay.commit_if_large()
            read_bytes += size_bytes
            if index % _BATCH_ENTRIES == 0:
                self._overlay.commit()
                self._progress(read_bytes)
                read_bytes = 0
        self._overlay.commit()
        self._progress(read_bytes)

    def _entries(self) -> Iterator[Entry]:
        (_, rows), files, cut = self._source
        reached = rows.index
        for number, (path, part) in enumerate(files, 1):
            # Where two files overlap, the later one counts: the earlier one may be of a disk, and end uncommitted.
            last = files[number][1].from_index if number < len(files) else part.index
            for entry in read_entries(path, part):
                if cut is not None and entry.position[0] > cut[0]:
                    return
                if reached < entry.position[0] <= last:
                    reached = entry.position[0]
                    yield entry
