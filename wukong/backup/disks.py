"""The data directories of stopped nodes, opened read-only: their logs, and how much of them is committed."""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from itertools import combinations
from pathlib import Path

from wukong.backup.access import LOST_AND_FOUND
from wukong.backup.continuity import Log, continues
from wukong.backup.manifest import Mark
from wukong.channel.cluster.nodes import node_table
from wukong.channel.state import State
from wukong.errors import DataError, LogDamaged, file_error_advice
from wukong.node.archive.files import ReadOnlyArchiveFiles
from wukong.node.node import APPLIED_KEY, read_applied
from wukong.raft.log import FIRST_INDEX, Entry, GroupLog, Member, Snapshot
from wukong.raft.rawnode import start_index
from wukong.raft.wal import Wal
from wukong.store.datadir import DataDirInfo, check_log_exists, prevent_server_start, read_info
from wukong.store.generations import META_PREFIX, current_prefixes, slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import REPAIR_ADVICE, RocksStore, open_read_only
from wukong.util import paths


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
    log_fault: str = ""
    """Why the log is unusable, if it is. `logs` then has no entries, and ends where the rows do."""

    def read_applied(self, slot: int) -> tuple[int, int]:
        """Index and term of the last entry that a slot's rows include. Both are 0 if it has no rows."""
        row = self.store.get(self.prefixes[slot] + APPLIED_KEY)
        return read_applied(row) if row else (0, 0)


def open_disks(folders: Sequence[Path], stack: ExitStack) -> list[Disk]:
    """Open data directories until the stack closes. Raises DataError unless they are of one cluster and history."""
    if len(folders) == 1:
        return [_open_only_disk(folders[0], stack)]
    disks = [open_database(open_log(folder, stack), stack) for folder in folders]
    for one, other in combinations(disks, 2):
        if (one.cluster, one.info.slot_count) != (other.cluster, other.info.slot_count):
            raise DataError(
                f"{one.path} and {other.path} belong to different clusters. Back up each cluster with a separate "
                "command"
            )
        if not continues(_log_of(one), _log_of(other)):
            raise DataError(
                f"{one.path} and {other.path} have different histories, because the cluster was rolled back or "
                "cloned. Back up the disks of each history with a separate command"
            )
    return disks


def _open_only_disk(folder: Path, stack: ExitStack) -> Disk:
    """Open a data directory, which needs no intact log if it belongs to a single server."""
    path, info = _lock_data_dir(folder, stack)
    try:
        disk = open_database(_read_log(path, info), stack)
        for log in disk.logs:
            # Only the rows show that a log has lost its end.
            start_index(log, disk.read_applied(log.group))
    except LogDamaged as error:
        return _open_without_log(path, info, error.fault, stack)
    return disk


def _open_without_log(path: Path, info: DataDirInfo, fault: str, stack: ExitStack) -> Disk:
    """Open a single server's database as if its log had been trimmed up to the rows. Raises DataError."""
    logs = [GroupLog(slot) for slot in range(info.slot_count)]
    archive = ReadOnlyArchiveFiles(path / "archive", info.slot_count, info.disk)
    disk = open_database(DiskLog(path, info, logs, 0, archive), stack)
    # node.json has only the founders, so it doesn't show that a server has grown into a cluster.
    nodes = list(node_table(State(0, Overlay(disk.store).view(disk.prefixes[0]))))
    # A new or restored node serves for a moment before it has entered the table.
    if not nodes and info.formation is not None and info.formation.members == ((info.node_id, info.disk),):
        nodes = [info.node_id]
    if nodes != [info.node_id]:
        raise DataError(
            f"{fault}. Nothing was saved, because only a single server can be backed up without its log (nodes in "
            f"this database: {', '.join(map(str, nodes)) or 'none'}). Keep the data directory, and follow "
            '"Repair a node of a cluster" in docs/damaged-data.md, or restore an earlier backup'
        )
    for log in logs:
        index, term = disk.read_applied(log.group)
        log.finish_install(Snapshot(index or FIRST_INDEX, term, (Member(info.node_id, info.disk, voter=True),)))
    archive.load([log.last_index for log in logs])
    return replace(disk, log_fault=fault)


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
    if paths.exists(folder / "node.json"):
        return folder
    children = (child for child in folder.iterdir() if child.name != LOST_AND_FOUND)
    found = sorted(child for child in children if paths.exists(child / "node.json"))
    if len(found) == 1:
        return found[0]
    if found:
        raise DataError(f"{folder} holds several data directories. Specify one of them: {', '.join(map(str, found))}")
    if paths.exists(folder / "wal"):
        return folder  # `read_info` has the advice for a lost node.json
    raise DataError(
        f"{folder} is not a data directory: neither it nor a folder in it has a node.json. See `dataDir` in the "
        "node's configuration"
    )


def open_log(folder: Path, stack: ExitStack) -> DiskLog:
    """Read the log of a data directory, in which no server can start until the stack closes. Raises DataError."""
    return _read_log(*_lock_data_dir(folder, stack))


@contextmanager
def _explaining_read_errors() -> Iterator[None]:
    """Raise DataError for a path that cannot be read. Commands would take an OSError for one of the backup's disk."""
    try:
        yield
    except OSError as error:
        if error.filename is None:
            raise
        advice = file_error_advice(error.errno) or "check the path in --data"
        raise DataError(f"{error.filename}: {error.strerror}; {advice}") from error


@_explaining_read_errors()
def _lock_data_dir(folder: Path, stack: ExitStack) -> tuple[Path, DataDirInfo]:
    path = _find_data_dir(folder)
    stack.enter_context(prevent_server_start(path))
    if (info := read_info(path)) is None:
        raise DataError(f"{path} holds no data yet, so there is nothing to back up. Check the path in --data")
    return path, info


@_explaining_read_errors()
def _read_log(path: Path, info: DataDirInfo) -> DiskLog:
    check_log_exists(path, info)
    if not paths.list_dir(path / "wal", "*.wal"):
        raise DataError(f"{path} holds no data yet, so there is nothing to back up. Check the path in --data")
    wal = Wal.inspect(path / "wal", node_id=info.node_id, group_count=info.slot_count)
    archive = ReadOnlyArchiveFiles(path / "archive", info.slot_count, info.disk)
    archive.load([log.last_index for log in wal.logs])
    return DiskLog(path, info, wal.logs, wal.torn_bytes, archive)


@_explaining_read_errors()
def open_database(log: DiskLog, stack: ExitStack) -> Disk:
    """Open the database that belongs to a log until the stack closes. Raises DataError or OSError."""
    if not paths.exists(path := log.path / "store"):
        raise DataError(f"{path} is missing. {REPAIR_ADVICE}")
    store = stack.enter_context(open_read_only(path))
    # An operator may have written node.json, and a damaged log doesn't show the right number.
    if store.scan(slot_prefix(log.info.slot_count, 0), META_PREFIX, limit=1):
        raise DataError(
            f"{path} has more slots than node.json specifies. Set slot_count in that file to the server's number of "
            "slots, which is 16 by default for data that was created before version 0.17"
        )
    return Disk(**vars(log), store=store, prefixes=current_prefixes(store, log.info.slot_count))
