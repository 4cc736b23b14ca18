"""The table files that a restore writes, in its own process and in children."""

import errno
import os
import random
from contextlib import closing
from hashlib import blake2b
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest

from tests.backup.backup_files import applied, make, point_of, some_rows, write_file
from tests.store.test_rocks import table_property
from wukong.backup import tables
from wukong.backup.restore import Target, restore, restored_formation
from wukong.backup.slot_file import ROWS
from wukong.backup.tables import SlotRows, count_processes, load_rows
from wukong.errors import DataError
from wukong.limits import GIB, KIB, MIB
from wukong.store import table_writer
from wukong.store.generations import slot_prefix
from wukong.store.rocks import RocksStore
from wukong.store.table_writer import write_tables

SLOT_COUNT = 5
FORMATION = restored_formation(77, [1])


@pytest.fixture
def backup(tmp_path: Path):
    def rows():
        return [applied(9, 2), *((b"~" + key, value) for key, value in some_rows(random, 300))]

    return make(tmp_path / "backups" / "1", [("rows", 9, 2, rows()) for _ in range(SLOT_COUNT)])


@pytest.fixture
def slots(backup, monkeypatch: pytest.MonkeyPatch) -> list[SlotRows]:
    """The slots of the backup, which two children will convert."""
    monkeypatch.setattr(tables, "count_processes", lambda *_: 2)
    parts = backup.manifest.slots
    return [SlotRows(each.slot, backup.path / each.file, each.summary) for each in parts]


def children() -> list[psutil.Process]:
    return [
        each for each in psutil.Process().children() if each.status() == "zombie" or tables.__name__ in each.cmdline()
    ]


def ingested(tmp_path: Path, rows: list[tuple[bytes, bytes]], chunk_rows: int) -> closing[RocksStore]:
    write_tables(tmp_path / "tables", b"p", (rows[at : at + chunk_rows] for at in range(0, len(rows), chunk_rows)))
    with closing(RocksStore(tmp_path / "store")) as store:
        store.ingest(list((tmp_path / "tables").iterdir()))
    return closing(RocksStore(tmp_path / "store"))


@pytest.mark.slow
def test_children_restore_the_same_rows_as_one_process(backup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    found, steps = [], []
    for count in (1, 3):
        monkeypatch.setattr(tables, "count_processes", lambda *_, count=count: count)
        steps.clear()
        restore(point_of(backup.path), Target(1, tmp_path / str(count)), FORMATION, steps.append)
        assert not (tmp_path / str(count) / "store/scratch").exists()
        with closing(RocksStore(tmp_path / str(count) / "store")) as store:
            found.append(store.scan(b"", b"\xff"))
        assert sum(steps) == pytest.approx(backup.manifest.bytes, rel=0.01)
    assert found[0] == found[1]
    assert len(found[0]) >= backup.manifest.pairs


@pytest.mark.slow
def test_children_share_the_rows_of_a_single_slot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "count_processes", lambda *_: 2)
    monkeypatch.setattr(tables, "_MIN_SPAN_BYTES", 1)
    rows = [(b"%05d" % number, b"row %d" % number) for number in range(1_000)]
    summary = write_file(tmp_path / "rows", 0, ROWS, rows).summary
    with closing(RocksStore(tmp_path / "store")) as store:
        load_rows(store, [SlotRows(0, tmp_path / "rows", summary)], lambda size: None)
        assert store.scan(b"", b"\xff") == [(slot_prefix(0, 0) + key, value) for key, value in rows]
        levels = [each["level"] for each in store._db.live_files()]
    assert (len(levels) > 2, set(levels)) == (True, {6})


@pytest.mark.slow
def test_a_child_reports_a_damaged_file_and_all_children_end(slots: list[SlotRows], tmp_path: Path) -> None:
    earlier, whole = set(children()), slots[2].path.read_bytes()
    damaged = whole[:80] + bytes([whole[80] ^ 1]) + whole[81:]
    slots[2].path.write_bytes(damaged)
    # Otherwise the command might notice the damage first.
    slots[2] = slots[2]._replace(summary=slots[2].summary._replace(digest=blake2b(damaged, digest_size=32).hexdigest()))
    with (
        closing(RocksStore(tmp_path / "store")) as store,
        pytest.raises(DataError, match=r"slot-002.rows: byte \d+: a data block of \d+ bytes is damaged"),
    ):
        load_rows(store, slots, lambda size: None)
    assert set(children()) <= earlier


@pytest.mark.slow
def test_the_restore_fails_if_a_child_is_killed(slots: list[SlotRows], tmp_path: Path) -> None:
    earlier = set(children())

    def kill_children(size: int) -> None:
        for child in set(children()) - earlier:
            child.kill()

    with closing(RocksStore(tmp_path / "store")) as store, pytest.raises(OSError, match="of the restore was killed"):
        load_rows(store, slots, kill_children)
    assert set(children()) <= earlier


@pytest.mark.parametrize(
    ("rows_bytes", "cpus", "memory_bytes", "expected"),
    [
        (MIB, 8, 8 * GIB, 1),
        (GIB, 8, 8 * GIB, 8),
        (GIB, 64, 0, 16),
        (GIB, 2.5, 8 * GIB, 2),
        (GIB, 0.5, 8 * GIB, 1),
        (GIB, 8, 512 * MIB, 3),
        (GIB, 8, 200 * MIB, 1),
    ],
)
def test_the_number_of_processes_fits_the_cpus_and_the_memory(rows_bytes, cpus, memory_bytes, expected) -> None:
    assert count_processes(rows_bytes, cpus, memory_bytes) == expected


@pytest.mark.slow
def test_the_tables_have_filters_and_small_partitions_in_the_last_level(tmp_path: Path) -> None:
    keys = sorted(random.randbytes(16).hex().encode() for _ in range(100_000))
    with ingested(tmp_path, [(key, b"row" * 20) for key in keys], 2_000) as store:
        assert [each["level"] for each in store._db.live_files()] == [6]
        assert table_property(store, "filter block size") > len(keys)
        before = store.stats()["block_cache_bytes"]
        assert store.get(b"p" + keys[500]) == b"row" * 20
        assert 0 < store.stats()["block_cache_bytes"] - before < 64 * KIB


@pytest.mark.slow
@pytest.mark.parametrize("has_links", [True, False])
def test_tables_are_copied_only_without_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_links: bool) -> None:
    """If RocksDB tried a link on exFAT, it would get this error, and give up."""
    if not has_links:
        monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EPERM, "Operation not permitted")))
    write_tables(tmp_path / "tables", b"", [[(b"key", b"value")]])
    (table,) = (tmp_path / "tables").iterdir()
    inode = table.stat().st_ino
    with closing(RocksStore(tmp_path / "store", block_cache_bytes=MIB)) as store:
        store.ingest([table])
        assert store.get(b"key") == b"value"
    assert [each.stat().st_ino == inode for each in tmp_path.glob("store/*.sst")] == [has_links]


def test_the_longest_ids_share_partitions(tmp_path: Path) -> None:
    rows = [(bytes(65_535) + number.to_bytes(8, "big"), b"") for number in range(400)]
    with ingested(tmp_path, rows, 4) as store:
        assert table_property(store, "index partitions") < 10
        assert table_property(store, "top-level index size") < 2 * 65_535


@pytest.mark.slow
def test_many_rows_are_divided_into_tables_of_a_limited_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table_writer, "_FILE_LIMIT_BYTES", 100 * KIB)
    rows = [(b"%05d" % number, random.randbytes(KIB)) for number in range(1_000)]
    with ingested(tmp_path, rows, 10) as store:
        assert store.scan(b"", b"z") == [(b"p" + key, value) for key, value in rows]
        assert max(each["size"] for each in store._db.live_files()) < 130 * KIB
