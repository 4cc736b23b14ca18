"""Reads the pages of a store that stay in memory on a site whose users come daily. The simulated disk records them."""

import os
import sys
from pathlib import Path

from benchmarks.large_site.fill import read_prefixes
from wukong.channel.schema.row_keys import IDEMPOTENCY, MESSAGE, prefix_end
from wukong.store.rocks import RocksStore, open_read_only

_RANGES = [(b"", MESSAGE), (prefix_end(MESSAGE), IDEMPOTENCY), (prefix_end(IDEMPOTENCY), b"\xff")]
"""All rows of a slot except messages and their index by client_msg_no."""
_FIRST_OLD_LEVEL = 5
_CHUNK_BYTES = 1 << 20


def read_range(store: RocksStore, start: bytes, end: bytes) -> None:
    while rows := store.scan(start, end, limit=1_000):
        # Only look-ups read the filters.
        store.get_many([rows[0][0], rows[-1][0]])
        start = rows[-1][0] + b"\0"


def read_file(path: Path) -> None:
    with path.open("rb") as file:
        for offset in range(0, path.stat().st_size, _CHUNK_BYTES):
            os.pread(file.fileno(), _CHUNK_BYTES, offset)


def main(path: Path) -> None:
    """Read the rows of chats, and the newest table files in full."""
    with open_read_only(path) as store:
        for prefix in read_prefixes(path):
            for start, end in _RANGES:
                read_range(store, prefix + start, prefix + end)
        for table in store._db.live_files():
            if table["level"] < _FIRST_OLD_LEVEL:
                read_file(path / table["name"].lstrip("/"))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
