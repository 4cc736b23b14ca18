"""RocksDB's bindings free what they allocate. Python's own tools cannot see that memory."""

import subprocess
import sys
from pathlib import Path

import pytest

# In a new process, because a leak first fills the memory that earlier tests have freed.
LOOK_UP = """
import sys, psutil
from wukong.store.rocks import RocksStore
store = RocksStore(sys.argv[1])
store.write({b"stored": b"row", b"empty": b"", b"deleted": None})
keys = [b"stored", b"empty", b"deleted", b"absent"] * 100
for _ in range(2):
    before = psutil.Process().memory_info().rss
    for _ in range(300):
        store.uncached(keys), store.get_many(keys)
print(psutil.Process().memory_info().rss - before)
"""


@pytest.mark.slow
def test_looking_up_absent_and_stored_rows_leaks_no_memory(tmp_path: Path) -> None:
    grown_bytes = int(subprocess.check_output([sys.executable, "-c", LOOK_UP, tmp_path / "db"]))
    assert grown_bytes < 500_000
