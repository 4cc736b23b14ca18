"""Verification of a chain of backups with one changed byte in each file."""

import random
from pathlib import Path

from tests.backup.backup_files import applied, make, some_rows
from wukong.backup.framing import entry_pair
from wukong.backup.manifest import backup_chain, verify


def test_verify_reports_each_damaged_file_once(tmp_path: Path) -> None:
    rng = random.Random(3)
    first = make(tmp_path / "1", [("rows", 9, 1, [applied(9, 1), *some_rows(rng, 50)])] * 3)
    second = make(tmp_path / "2", [("entries", 10, 1, [entry_pair(10, 1, b"\1")])] * 3, first)
    backups = backup_chain(second)
    seen = []
    assert verify(backups, seen.append) == []
    assert sum(seen) == sum(each.manifest.bytes for each in backups)
    files = sorted(path for path in tmp_path.rglob("slot-*"))
    assert len(files) == 6
    for path in files:
        whole = path.read_bytes()
        at = rng.randrange(len(whole))
        path.write_bytes(whole[:at] + bytes((whole[at] ^ 255,)) + whole[at + 1 :])
        faults = verify(backups)
        assert len(faults) == 1
        assert faults[0].startswith(f"{path}: byte ")
        path.write_bytes(whole)
    files[0].unlink()
    files[5].write_bytes(b"")
    assert [fault.split()[0].rstrip(":") for fault in verify(backups)] == [str(files[0]), str(files[5])]
