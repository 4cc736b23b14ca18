"""Store fixture for the tests of the interface: RocksDB, RocksDB with tiny buffers, and the in-memory store."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.memory_store import MemoryStore
from wukong.store.interface import Store
from wukong.store.rocks import RocksStore

ROCKS_OPTIONS = {
    "rocks": {},
    # The smallest buffers that RocksDB accepts: rows pass through memtables, SST files and compactions within a test.
    "rocks-small": {"write_buffer_bytes": 64 << 10, "block_cache_bytes": 64 << 10},
}
Rows = list[tuple[bytes, bytes]]


class Backend:
    """One kind of store with its location. `store` is the open one."""

    def __init__(self, kind: str, directory: Path) -> None:
        self._open_rocks = lambda: RocksStore(directory / "db", **ROCKS_OPTIONS[kind])
        self.store: Store = MemoryStore() if kind == "memory" else self._open_rocks()

    def reopen(self) -> Store:
        """The store as the next process finds it after a clean shutdown."""
        if isinstance(self.store, MemoryStore):
            self.store = self.store.reopen()
        else:
            self.store.close()
            self.store = self._open_rocks()
        return self.store


def everything(store: Store) -> dict[bytes, bytes]:
    return dict(store.scan(b"", b"\xff" * 8))


def model_scan(model: dict[bytes, bytes], start: bytes, end: bytes | None, limit: int | None, reverse: bool) -> Rows:
    """The rows that a scan of a store with this content must return."""
    keys = sorted((key for key in model if start <= key and (end is None or key < end)), reverse=reverse)
    return [(key, model[key]) for key in keys[:limit]]


@pytest.fixture(params=["memory", *ROCKS_OPTIONS])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Backend]:
    made = Backend(request.param, tmp_path)
    yield made
    made.store.close()


@pytest.fixture
def store(backend: Backend) -> Store:
    return backend.store
