"""A damaged manifest or write-ahead log of RocksDB never leaves a gap in the rows, and a crash is not damage."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.store.conftest import everything
from tests.support.disk import read_files
from wukong.errors import DataError
from wukong.store.rocks import RocksStore, open_read_only

pytestmark = pytest.mark.slow

KEYS = [b"%02d" % number for number in range(30)]


@pytest.fixture
def stages(tmp_path: Path) -> Path:
    """Copies of one database: `10`, `20` and `30` after a kill with that many rows, and `closed`."""
    with closing(RocksStore(tmp_path / "closed")) as store:
        for count in (10, 20, 30):
            store.flush_memtables()
            for key in KEYS[count - 10 : count]:
                store.write({key: key * 4000})
            # RocksDB deletes the older logs in the background.
            newest = max((tmp_path / "closed").glob("*.log"))
            shutil.copytree(store.path, tmp_path / str(count), ignore=shutil.ignore_patterns("*.log"))
            shutil.copy(newest, tmp_path / str(count))
    return tmp_path


def damaged_copies(file: Path, step_bytes: int) -> Iterator[Path]:
    """Copies of the file's database, in which the file is truncated, ends in zeros, or has a flipped bit."""
    content = file.read_bytes()
    for offset in range(0, len(content), step_bytes):
        rest = content[offset:]
        for end in (b"", bytes(len(rest)), bytes([rest[0] ^ 0x10]) + rest[1:]):
            copy = shutil.copytree(file.parent, file.parent.with_name("copy"))
            (copy / file.name).write_bytes(content[:offset] + end)
            yield copy
            shutil.rmtree(copy)


def keys_after_start(path: Path) -> list[bytes]:
    with closing(RocksStore(path)) as store:
        return list(everything(store))


@pytest.fixture
def unfinished_flush(stages: Path) -> Path:
    """The database with a table file whose rows are still in the older of two logs."""
    for file in (*stages.glob("30/*.log"), *stages.glob("30/*.sst")):
        shutil.copy(file, stages / "20")
    return stages / "20"


@pytest.mark.parametrize("stage", ["30", "closed"])
def test_a_damaged_manifest_gives_all_rows_or_an_error_that_deletes_nothing(stages: Path, stage: str) -> None:
    for copy in damaged_copies(max(stages.glob(f"{stage}/MANIFEST-*")), 23):
        files = set(copy.iterdir())
        try:
            is_right = keys_after_start(copy) == KEYS
        except DataError as error:
            is_right = "The database is damaged" in str(error) and files <= set(copy.iterdir())
        assert is_right


@pytest.mark.parametrize("pattern", ["MANIFEST-*", "*.sst"])
def test_a_reader_reports_damage_with_the_real_path(stages: Path, pattern: str) -> None:
    file = max(stages.glob(f"30/{pattern}"))
    file.write_bytes(file.read_bytes()[:-40])
    before = read_files(file.parent)
    with pytest.raises(DataError, match="The database is damaged") as raised, open_read_only(file.parent):
        pass
    assert str(raised.value).startswith(str(file.parent))
    assert "/wukong-" not in str(raised.value).replace(str(stages), "")
    assert read_files(file.parent) == before


def test_a_torn_manifest_of_an_unfinished_flush_is_not_damage(stages: Path, unfinished_flush: Path) -> None:
    (manifest,) = unfinished_flush.glob("MANIFEST-*")
    finished = (stages / "30" / manifest.name).read_bytes()
    for size in range(manifest.stat().st_size, len(finished), 13):
        manifest.write_bytes(finished[:size])
        assert keys_after_start(shutil.copytree(unfinished_flush, stages / f"torn-{size}")) == KEYS


def test_a_damaged_log_gives_the_writes_before_the_damage(stages: Path) -> None:
    for copy in damaged_copies(max(stages.glob("30/*.log")), 9001):
        keys = keys_after_start(copy)
        assert keys == KEYS[: max(20, len(keys))]


def test_a_torn_older_log_is_not_damage(unfinished_flush: Path) -> None:
    older = min(unfinished_flush.glob("*.log"))
    older.write_bytes(older.read_bytes()[:-1])
    assert keys_after_start(unfinished_flush) == KEYS[:19]
    assert keys_after_start(unfinished_flush) == KEYS[:19]


def test_a_gap_between_two_logs_is_refused(unfinished_flush: Path) -> None:
    min(unfinished_flush.glob("*.log")).write_bytes(b"")
    with pytest.raises(DataError, match="has lost changes before"):
        RocksStore(unfinished_flush)


@pytest.mark.parametrize("zero_bytes", [7, 4096, 32768])
def test_zeros_at_the_start_of_a_log_are_refused_if_later_writes_would_be_replayed(
    tmp_path: Path, zero_bytes: int
) -> None:
    with closing(RocksStore(tmp_path / "open")) as store:
        store.write({b"a": b"x" * 32743})
        assert max(tmp_path.glob("open/*.log")).stat().st_size == 32768, "the next record begins a block"
        store.write({b"b": b"x"})
        log = max(shutil.copytree(store.path, tmp_path / "killed").glob("*.log"))
    log.write_bytes(bytes(zero_bytes) + log.read_bytes()[zero_bytes:])
    with pytest.raises(DataError, match="has lost changes before"):
        RocksStore(log.parent)
    log.unlink()
    assert keys_after_start(log.parent) == []


@pytest.mark.parametrize("zero_bytes", [4096, 32768, 100_000])
def test_zeros_of_a_power_loss_that_leave_no_gap_are_not_damage(unfinished_flush: Path, zero_bytes: int) -> None:
    log = max(unfinished_flush.glob("*.log"))
    log.write_bytes(bytes(zero_bytes) + log.read_bytes()[zero_bytes:])
    assert keys_after_start(unfinished_flush) == KEYS[:20]
    assert keys_after_start(unfinished_flush) == KEYS[:20]
