"""The archive's files return the right entries or none, whatever happens to them."""

import random

import pytest

from tests.support.seeds import few_quick, seeds
from wukong.node.archive import files as module
from wukong.node.archive.files import ArchiveFiles

LOG = [(b"\0entry %d" % index, index, index // 7) for index in range(101)]


@pytest.fixture
def files(tmp_path, monkeypatch):
    """Entries 2 to 61 of slot 0, in files with the times 1, 21 and 41."""
    monkeypatch.setattr(module, "CHUNK_ENTRIES", 3)
    files = ArchiveFiles(tmp_path, 2, disk=7)
    for base in range(1, 61, 10):
        files.append(0, LOG[base : base + 11], base // 20 * 20 + 1)
    return files


def reopened(path, disk=7, last_index=100):
    files = ArchiveFiles(path, 2, disk)
    files.load([last_index] * 2)
    return files


def read_all(files, after):
    found = []
    while entries := files.read(0, after):
        assert entries[0][1:] == LOG[after][1:] and 1 < len(entries) <= 4
        found += entries[1:]
        after = entries[-1][1]
    return found


def test_entries_are_read_from_any_index_also_after_a_restart(files, tmp_path):
    for each in (files, reopened(tmp_path)):
        assert (each.ranges, each.oldest_ms) == ([(1, 61), (0, 0)], 1)
        assert each.size_bytes == sum(path.stat().st_size for path in tmp_path.iterdir())
        assert read_all(each, 0) == []
        for after in range(1, 63):
            assert read_all(each, after) == LOG[after + 1 : 62]
    assert [path.stat().st_mode & 0o777 for path in tmp_path.iterdir()] == [0o600] * 3


@pytest.mark.slow
def test_a_write_that_is_torn_at_any_byte_leaves_no_gap(files, tmp_path):
    *older, last = sorted(tmp_path.iterdir())
    data = last.read_bytes()
    for size in range(len(data)):
        for path in set(tmp_path.iterdir()) - set(older):
            path.unlink()
        last.write_bytes(data[:size])
        files = reopened(tmp_path)
        files.append(0, LOG[files.ranges[0][1] :], 41)
        assert read_all(files, 1) == LOG[2:]


@pytest.mark.parametrize("seed", few_quick(1, seeds(range(40))))
def test_a_flipped_bit_ends_the_reading_and_the_rest_stays_readable(files, tmp_path, seed):
    rng = random.Random(seed)
    number, path = rng.choice(list(enumerate(sorted(tmp_path.iterdir()), 1)))
    data = bytearray(path.read_bytes())
    data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    path.write_bytes(data)
    found = read_all(files, 1)
    assert found == LOG[2 : 2 + len(found)] and not path.exists()
    assert files.ranges[0] == (20 * number + 1, 61)
    assert read_all(files, 20 * number + 1) == LOG[20 * number + 2 : 62]


def test_a_missing_file_ends_the_reading(files, tmp_path):
    sorted(tmp_path.iterdir())[1].unlink()
    files = reopened(tmp_path)
    assert read_all(files, 1) == LOG[2:22]
    assert files.ranges[0] == (41, 61)


@pytest.mark.parametrize("other", [{"disk": 8}, {"last_index": 60}])
def test_files_of_another_log_are_deleted(files, tmp_path, other):
    assert reopened(tmp_path, **other).ranges[0] == (0, 0)
    assert not list(tmp_path.iterdir())


def test_files_before_a_gap_are_deleted(files, tmp_path):
    files.append(0, LOG[70:], 41)
    assert files.ranges[0] == (70, 100) and len(list(tmp_path.iterdir())) == 1


def test_a_busy_slot_gives_up_its_file_before_a_quiet_one(files):
    files.append(1, LOG[1:3], 1)
    files.shrink(files.size_bytes - 1)
    assert files.ranges == [(21, 61), (1, 2)]
    files.shrink(files.size_bytes - 1)
    assert files.ranges == [(21, 61), (2, 2)]


def test_another_programs_dated_log_is_not_taken_for_a_file_of_the_archive(tmp_path):
    (other := tmp_path / "01-15-2026.log").write_text("text")
    assert reopened(tmp_path).size_bytes == 0 and other.exists()
