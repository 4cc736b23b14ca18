"""The data directories of stopped nodes, opened read-only: their logs, and how much of them is committed."""

import zlib
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path

from wukong.backup.continuity import Log, continues
from wukong.backup.manifest import Mark
from wukong.errors import DataError
from wukong.node.archive.files import ReadOnlyArchiveFiles
from wukong.node.node import APPLIED_KEY, read_applied
from wukong.raft.log import FIRST_INDEX, Entry, GroupLog
from wukong.raft.wal import Wal
from wukong.store.datadir import DataDirInfo, prevent_server_start, read_info
from wukong.store.generations import current_prefixes
from wukong.store.rocks import REPAIR_ADVICE, RocksStore, open_read_only


@dataclass(frozen=True)
class DiskLog:
    """A stopped node's data directory, without its database."""

    path: Path
    info: DataDirInfo
    logs: list[GroupLog]
    torn_bytes: int
    """Size of an unreadable last write, which `logs` lacks."""
    archive: ReadOnlyArchiveFiles

    @property
    def cluster(self) -> str:
        """The cluster's id, hex."""
        return f"{self.info.formation.cluster if self.info.formation is not None else 0:x}"

    def read_entries(self, slot: int, after: int) -> list[Entry]:
        """Read the entry at an index, perhaps without its command, and some next ones. Empty if they are gone."""
        log = self.logs[slot]
        return self.archive.read(slot, after) if after < log.base_index else log[after - log.base_index :]

    def find_entry(self, slot: int, index: int) -> Mark:
        """Describe an entry, as far as the log or the archive still has it."""
        for command, _, term in self.read_entries(slot, index - 1)[1:2] if index > FIRST_INDEX else ():
            return Mark(index, term, zlib.crc32(command))
        return Mark(index, next((term for _, _, term in self.read_entries(slot, index)), 0))

    def find_end(self, slot: int) -> Mark:
        return self.find_entry(slot, self.logs[slot].last_index)


@dataclass(frozen=True)
class Disk(DiskLog):
    """A stopped node's data directory."""

    store: RocksStore
    prefixes: list[bytes]
    """Key prefix of each slot's rows."""

    def read_applied(self, slot: int) -> tuple[int, int]:
        """Index and term of the last entry that a slot's rows include. Both are 0 if it has no rows."""
        row = self.store.get(self.prefixes[slot] + APPLIED_KEY)
        return read_applied(row) if row else (0, 0)


def open_disks(folders: Sequence[Path], stack: ExitStack) -> list[Disk]:
    """Open data directories until the stack closes. Raises DataError unless they are of one cluster and history."""
    disks = [open_database(open_log(folder, stack), stack) for folder in folders]
    for one, other in combinations(disks, 2):
        if (one.cluster, one.info.slot_count) != (other.cluster, other.info.slot_count):
            raise DataError(f"{one.path} and {other.path} are of two clusters")
        if not continues(_log_of(one), _log_of(other)):
            raise DataError(
                f"{one.path} and {other.path} have different histories, because the cluster was rolled back or "
                "cloned. Back up the disks of each history with a separate command"
            )
    return disks


def furthest_disk(disks: Sequence[Disk], slot: int) -> Disk:
    """The disk that has every acknowledged entry of a slot that any of them has."""
    # The log with the latest last term has all entries committed before it, and within a term the longer log includes
    # the shorter one.
    return max(disks, key=lambda each: (each.logs[slot].last_term, each.logs[slot].last_index))


def confirmed_index(disks: Sequence[Disk], disk: Disk, slot: int) -> int:
    """The index of the last entry of a disk's slot that is known to be committed, with the help of all disks."""
    log = disk.logs[slot]
    holders = {each.info.node_id for each in disks if each.logs[slot].term_at(log.last_index) == log.last_term}
    if len(holders.intersection(log.voters())) > len(log.voters()) / 2:
        return log.last_index
    applied = [each.read_applied(slot) for each in disks]
    return max((index for index, term in applied if log.term_at(index) == term), default=log.base_index)


def _log_of(disk: Disk) -> Log:
    ends = [disk.find_end(slot) for slot in range(disk.info.slot_count)]
    return Log(ends, disk.find_entry, lambda slot: disk.find_entry(slot, confirmed_index([disk], disk, slot)))


def _find_data_dir(folder: Path) -> Path:
    """Return `folder` if it is a node's data directory, else the only one inside it. Raises DataError."""
    if (folder / "node.json").exists():
        return folder
    try:
        found = sorted(child for child in folder.iterdir() if (child / "node.json").exists())
    except OSError as error:
        raise DataError(f"{folder}: {error.strerror}") from error
    if len(found) == 1:
        return found[0]
    if found:
        raise DataError(f"{folder} holds several data directories. Name one: {', '.join(map(str, found))}")
    raise DataError(
        f"{folder} is no data directory: neither it nor a folder in it has a node.json. See `dataDir` in the node's "
        "configuration"
    )


def open_log(folder: Path, stack: ExitStack) -> DiskLog:
    """Read the log of a data directory, in which no server can start until the stack closes. Raises DataError."""
    path = _find_data_dir(folder)
    stack.enter_context(prevent_server_start(path))
    info = read_info(path)
    if info is None or not any((path / "wal").glob("*.wal")):
        raise DataError(f"{path} holds no data yet")
    wal = Wal.inspect(path / "wal", node_id=info.node_id, group_count=info.slot_count)
    archive = ReadOnlyArchiveFiles(path / "archive", info.slot_count, info.disk)
    archive.load([log.last_index for log in wal.logs])
    return DiskLog(path, info, wal.logs, wal.torn_bytes, archive)


def open_database(log: DiskLog, stack: ExitStack) -> Disk:
    """Open the database that belongs to a log until the stack closes. Raises DataError or OSError."""
    if not (path := log.path / "store").exists():
        raise DataError(f"{path} is missing. {REPAIR_ADVICE}")
    store = stack.enter_context(open_read_only(path))
    return Disk(**vars(log), store=store, prefixes=current_prefixes(store, log.info.slot_count))
