"""Writes sorted rows directly as table files, which is several times as fast as writing them to a store."""

import errno
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from operator import itemgetter
from pathlib import Path
from typing import Final

from rocksdict import SstFileWriter

from wukong.limits import KIB, MIB
from wukong.store.disk_usage import MAX_WRITE_BUFFER_BYTES
from wukong.store.rocks_options import PARTITION_LIMIT_BYTES, make_options

# rocksdict cannot give a writer the options with which the store limits the keys in a partition of an index. So only
# the size limits a partition, and long keys get tables with larger ones.
_PARTITION_BYTES: Final = 8 * KIB
_LONG_KEY_BYTES: Final = KIB
_FILE_LIMIT_BYTES: Final = 2 * MAX_WRITE_BUFFER_BYTES
"""As for the store's own files."""
_KEYS_LIMIT_BYTES: Final = 64 * MIB
"""Limits a table's index and filter, which stay in memory until it is complete."""
_SMALLEST_BYTES: Final = MIB


class _Table:
    """A table file that is being written."""

    def __init__(self, path: Path, *, has_long_keys: bool) -> None:
        self.has_long_keys = has_long_keys
        self.keys_bytes = 0
        partition_bytes = PARTITION_LIMIT_BYTES if has_long_keys else _PARTITION_BYTES
        self.writer = SstFileWriter(make_options(MIB, MAX_WRITE_BUFFER_BYTES, 16, partition_bytes))
        self.writer.open(str(path))

    def can_take(self, *, has_long_keys: bool) -> bool:
        if has_long_keys != self.has_long_keys and self.keys_bytes >= _SMALLEST_BYTES:
            return False
        return self.keys_bytes < _KEYS_LIMIT_BYTES and self.writer.file_size() < _FILE_LIMIT_BYTES


def write_tables(folder: Path, prefix: bytes, chunks: Iterable[Sequence[tuple[bytes, bytes]]]) -> None:
    """Write rows into a new folder, for `RocksStore.ingest`. Their keys lack the prefix. Raises OSError."""
    folder.mkdir(parents=True)
    table: _Table | None = None
    for number, rows in enumerate(filter(None, chunks)):
        key_sizes = list(map(len, map(itemgetter(0), rows)))
        has_long_keys = max(key_sizes) > _LONG_KEY_BYTES
        with _as_os_error(folder):
            if table is not None and not table.can_take(has_long_keys=has_long_keys):
                table.writer.finish()
                table = None
            table = table or _Table(folder / f"{number}.table", has_long_keys=has_long_keys)
            table.keys_bytes += sum(key_sizes)
            writer = table.writer
            for key, value in rows:
                writer[prefix + key] = value
    if table is not None:
        with _as_os_error(folder):
            table.writer.finish()


@contextmanager
def _as_os_error(folder: Path) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # rocksdict reports errors only as text
        if (text := os.strerror(errno.ENOSPC)) in str(error):
            raise OSError(errno.ENOSPC, text, str(folder)) from error
        raise OSError(f"{folder}: {error}") from error
