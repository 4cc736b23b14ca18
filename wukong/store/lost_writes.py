"""Finds writes that RocksDB's recovery would skip without an error.

RocksDB takes a damaged end of its manifest for an unfinished write. It then deletes the table files that the lost
records name, and replays its newer write-ahead logs. The applied indexes move past the missing rows, so Raft does not
restore them. The same happens if a log that is not the newest one ends early, between two records, or if
a log begins with zeros.

Every change has a sequence number, so each log must continue where the table files and the older logs end. An
unfinished flush or compaction leaves no gap, because a log is deleted only after the manifest has been synced.
"""

import struct
from collections.abc import Callable
from pathlib import Path

from wukong.util import paths

# A log begins with the checksum, length and type of a record, followed by the sequence number of its first change.
_LOG_START = struct.Struct("<4xHBQ")


def find_log_after_gap(directory: Path, last_sequence_without: Callable[[list[Path]], int]) -> Path | None:
    """Return the write-ahead log of a closed database that RocksDB would replay although earlier writes are missing.

    last_sequence_without: returns the last sequence number that RocksDB recovers if some files are left out."""
    logs = [each for each in paths.list_dir(directory, "*.log") if each.stem.isdecimal()]
    logs.sort(key=lambda each: int(each.stem))
    for position, log in enumerate(logs):
        with log.open("rb") as file:
            start = file.read(_LOG_START.size)
        if len(start) < _LOG_START.size:
            continue
        length, kind, first_sequence = _LOG_START.unpack(start)
        if length == kind == 0:
            # RocksDB skips this block of 32 KiB, and continues if a later one begins with a new record. Zeros after
            # which it replays nothing are normal after a power loss.
            if last_sequence_without(logs[position:]) < last_sequence_without(logs[position + 1 :]):
                return log
            continue
        previous = first_sequence - 1
        # The second comparison excludes a log that RocksDB discards, because it is torn or follows a torn record.
        if last_sequence_without(logs[position:]) < previous <= last_sequence_without(logs[position + 1 :]):
            return log
    return None
