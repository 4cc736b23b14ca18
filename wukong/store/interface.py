"""Interface between the replicated state and its key-value database.

`RocksStore` and an in-memory store for tests implement it, and pass the same conformance tests. Writes are atomic and
ordered. `write` does not wait for the disk: after a crash of the process all writes are there; after a power loss the
store contains everything up to some point after the last `flush`.
"""

from collections.abc import Mapping
from concurrent.futures import Future
from enum import StrEnum
from typing import Protocol


class Reader(StrEnum):
    """The purpose of a read in a thread, which selects its thread pool and its label in the metrics."""

    LISTS = "lists"
    """The rows that list a user's chats. They should fit into memory."""
    REQUESTS = "requests"
    """Messages and other rows that a request needs."""
    APPLY = "apply"


class StoreView(Protocol):
    """Read-only view of the store's rows as they were at one moment, for snapshots and backups.

    Use it in the thread that created it, and close it when done: it keeps old files (see `Store.snapshot`)."""

    def get(self, key: bytes) -> bytes | None: ...

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, limit_bytes: int | None = None
    ) -> list[tuple[bytes, bytes]]:
        """Rows with start <= key < end in byte order, up to limit rows or limit_bytes of keys and values.

        The first row is always included. A scan that starts directly after the last row of the previous one (its key +
        00) needs no seek."""
        ...

    def close(self) -> None:
        """Release the view. Closing it again does nothing; reading from it raises RuntimeError."""
        ...


class Store(Protocol):
    """Interface of the ordered key-value database that holds a node's state."""

    def get(self, key: bytes) -> bytes | None: ...

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Read several keys in one call. Returns their values in the same order, None for missing ones."""
        ...

    def is_cold(self) -> bool:
        """Whether so much has lately come from the disk that the rows of users' chats are probably not in memory.

        "Lately" is counted in calls of this method, so two calls in a row may differ. The result may only decide
        whether and when rows are loaded, never what a caller does with them. The same holds for `uses_disk`."""
        ...

    def uses_disk(self) -> bool:
        """Whether anything has lately come from the disk. Messages leave the memory long before the rows of chats.

        "Lately" is counted in calls of this method, so each call shortens that period."""
        ...

    def uncached(self, keys: list[bytes]) -> list[bytes]:
        """Those of the keys whose reads may wait for the disk. This call never does."""
        ...

    def get_many_in_thread(self, keys: list[bytes], reader: Reader) -> Future[list[bytes | None]]:
        """Like `get_many`, without blocking. The result may or may not have the writes that follow this call."""
        ...

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, limit_bytes: int = 0, reverse: bool = False
    ) -> list[tuple[bytes, bytes]]:
        """Rows with start <= key < end in byte order, or descending with reverse, up to limit rows.

        limit_bytes: unless 0, the last row is the one with which the values reach this size."""
        ...

    def first_keys(self, runs: list[tuple[bytes, int]]) -> list[list[bytes]]:
        """For each (start, count), the first `count` keys from start on. Faster than a `scan` for each.

        The caller must know that so many exist, because nothing else limits the deleted rows that it passes."""
        ...

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Put and delete several rows in one atomic write; the value None deletes a row.

        Fast and not synced, so it may be called on the event loop."""
        ...

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end. Used to drop a whole unused generation of a slot."""
        ...

    def compact(self, start: bytes, end: bytes) -> None:
        """Remove the deleted and overwritten rows of a range from the files, with their keys.

        Blocks while the rows around it are rewritten: call it in a worker thread."""
        ...

    def snapshot(self, end: bytes) -> StoreView:
        """Open a read-only view of the current rows below the key `end`, for a snapshot or backup. Cheap to create.

        An open view keeps the files of its moment on disk, in the worst case a second copy of the store. Closing the
        store closes its views.
        """
        ...

    def flush(self) -> None:
        """Sync all previous writes to disk, so that they survive a power loss.

        Blocks: call it in a worker thread. Raises OSError, after which the store must not be used."""
        ...

    def close(self) -> None: ...


class SecondaryStore(Store, Protocol):
    """Read-only view of a store that another process writes. It changes only with `catch_up`."""

    def catch_up(self) -> None:
        """Read what the other process has written since the last call. It may miss the newest write."""
        ...
