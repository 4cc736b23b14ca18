"""The guard's records of a slot in memory, with the newest one for each key (docs/design/state.md, "Guards")."""

from collections import deque

import msgspec

_RECORD_WEIGHT = 3  # a record takes as much memory as this many keys


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A guarded command that was applied, or the claim of one that was handed back."""

    index: int
    at_ms: int
    node: int
    request: int
    """See `Guarded.request`."""
    keys: list[int]
    """What it has changed (`subjects.Keys`). A negated key begins or ends a claim."""
    is_claim: bool = False


class Expired(msgspec.Struct, array_like=True, gc=False):
    """Summary of the records that are deleted. It counts as a change of everything."""

    count: int = 0
    """Their number, which is also the number of the oldest record that remains."""
    index: int = 0
    node: int = 0
    request: int = 0
    """The index and node of the newest one, and the highest request of that node after `other_index`."""
    other_index: int = 0
    """Index of the newest one that has another node, or the request 0."""
    legacy_from: bytes = b""
    """Key from which rows of formats 8 and 9 remain. Empty if there are none."""


_decode_record = msgspec.msgpack.Decoder(Record).decode
decode_expired = msgspec.msgpack.Decoder(Expired).decode


class ChangeRecords:
    """The records that have not expired. rows: their values, oldest first."""

    def __init__(self, expired: Expired, rows: list[bytes]) -> None:
        self.expired = expired
        self.queue: deque[Record] = deque()
        """Oldest first."""
        self.newest: dict[int, Record] = {}
        """Key -> the newest record that has it."""
        self.weight = 0
        """The size of all records, in keys."""
        for row in rows:
            self.append(_decode_record(row))

    def append(self, record: Record) -> None:
        self.queue.append(record)
        self.weight += len(record.keys) + _RECORD_WEIGHT
        for key in record.keys:
            self.newest[key] = record

    def expire_oldest(self) -> None:
        """Move the oldest record into the summary."""
        record, expired = self.queue.popleft(), self.expired
        self.weight -= len(record.keys) + _RECORD_WEIGHT
        for key in record.keys:
            if self.newest.get(key) is record:
                del self.newest[key]
        expired.count += 1
        if record.is_claim:
            return
        if record.node != expired.node:
            expired.other_index, expired.node, expired.request = expired.index, record.node, 0
        expired.index, expired.request = record.index, max(expired.request, record.request)
        if not record.request:
            expired.other_index = record.index
