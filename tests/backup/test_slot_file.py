"""Backup files of slots: damage is detected, with its position."""

import random
import re
import zlib
from pathlib import Path

import pytest

from tests.backup.backup_files import CHUNK, write_file
from wukong.backup import fast_zlib, slot_file
from wukong.backup.framing import Pair, encode_pairs
from wukong.backup.slot_file import ENTRIES, ROWS, SlotWriter, read_slot, read_span, search_rows, split_rows
from wukong.errors import DataError

ROWS_OF_IT = [(b"key %03d" % number, bytes((number,)) * 9) for number in range(3 * CHUNK - 5)]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    found = tmp_path / "slot-003.rows"
    write_file(found, 3, ROWS, ROWS_OF_IT)
    return found


def read(path: Path) -> list[Pair]:
    return [pair for chunk in read_slot(path, 3, ROWS) for pair in chunk]


def test_rows_survive_writing_and_reading(path: Path) -> None:
    assert read(path) == ROWS_OF_IT


@pytest.mark.parametrize(("writer", "reader"), [(zlib, fast_zlib.zlib), (fast_zlib.zlib, zlib)])
def test_machines_with_and_without_isal_read_the_files_of_each_other(tmp_path, monkeypatch, writer, reader) -> None:
    assert writer is not reader
    monkeypatch.setattr(slot_file, "zlib", writer)
    part = write_file(tmp_path / "rows", 3, ROWS, ROWS_OF_IT)
    assert part.size_bytes < part.bytes
    monkeypatch.setattr(slot_file, "zlib", reader)
    assert read(tmp_path / "rows") == ROWS_OF_IT


def test_a_file_without_rows_is_complete(tmp_path: Path) -> None:
    part = write_file(tmp_path / "empty", 0, ENTRIES, [])
    assert list(read_slot(tmp_path / "empty", 0, ENTRIES, part.summary)) == []


def test_incompressible_data_is_stored_uncompressed(tmp_path: Path) -> None:
    noise = [(b"key", random.Random(2).randbytes(10_000))]
    part = write_file(tmp_path / "noise", 0, ROWS, noise)
    assert part.size_bytes < part.bytes + 200
    assert [pair for chunk in read_slot(tmp_path / "noise", 0, ROWS) for pair in chunk] == noise


@pytest.mark.slow
def test_every_changed_byte_is_detected_with_its_position(path: Path) -> None:
    whole = path.read_bytes()
    for at in range(len(whole)):
        path.write_bytes(whole[:at] + bytes((whole[at] ^ 1 << at % 8,)) + whole[at + 1 :])
        with pytest.raises(DataError, match=re.escape(str(path))) as caught:
            read(path)
        told = re.search(r": byte (\d+): ", str(caught.value))
        assert told, caught.value
        assert "specify an earlier backup" in str(caught.value)
        if "it was truncated" not in str(caught.value):
            # The reported position is the start of the damaged part, at most one part before the byte.
            assert int(told[1]) <= at < int(told[1]) + len(whole) // 2


@pytest.mark.slow
def test_every_truncation_is_detected(path: Path) -> None:
    whole = path.read_bytes()
    for end in range(len(whole)):
        path.write_bytes(whole[:end])
        with pytest.raises(DataError, match=f"byte {end}: the file ends unexpectedly"):
            read(path)


def test_bytes_after_the_trailer_are_detected(path: Path) -> None:
    path.write_bytes(path.read_bytes() + b"\0")
    with pytest.raises(DataError, match="unexpected data after its trailer"):
        read(path)


def test_missing_repeated_and_exchanged_parts_are_detected(tmp_path: Path) -> None:
    path = tmp_path / "f"
    starts = []
    writer = SlotWriter(path, 3, ROWS)
    for number in range(3):
        starts.append(writer._size)
        pairs = [(b"key %d" % number, b"v" * 9)]
        writer.write_chunk(encode_pairs(pairs), 1)
    starts.append(writer._size)
    writer.close()
    whole = path.read_bytes()
    head, first, second, third, tail = (
        whole[start:end] for start, end in zip([0, *starts], [*starts, len(whole)], strict=True)
    )
    for parts in ([first, third], [first, second, second, third], [second, first, third], [first, second]):
        path.write_bytes(head + b"".join(parts) + tail)
        with pytest.raises(DataError, match="is damaged"):
            read(path)


def test_a_missing_file_and_one_of_another_slot_are_reported(path: Path) -> None:
    with pytest.raises(DataError, match="is missing"):
        list(read_slot(path.with_name("none"), 3, ROWS))
    with pytest.raises(DataError, match="it belongs to slot 3"):
        list(read_slot(path, 4, ROWS))


def test_a_complete_file_that_differs_from_the_manifest_is_reported(path: Path) -> None:
    other = write_file(path.with_name("other"), 3, ROWS, ROWS_OF_IT[:-1])
    with pytest.raises(DataError, match="not the file that the manifest describes"):
        list(read_slot(path, 3, ROWS, other.summary))


@pytest.mark.parametrize("prefix", [b"a", b"key", b"key 000", b"key 01", b"key 020", b"key 03", b"key 054", b"z"])
def test_a_search_finds_all_rows_with_a_prefix(path: Path, prefix: bytes) -> None:
    expected = {key: value for key, value in ROWS_OF_IT if key.startswith(prefix)}
    assert dict(search_rows(path, path.stat().st_size, [prefix])) == expected


@pytest.mark.parametrize("span_bytes", [1, 500, 1 << 30])
def test_spans_have_all_rows_in_order_and_reveal_every_changed_byte(tmp_path: Path, span_bytes: int) -> None:
    path = tmp_path / "rows"
    summary = write_file(path, 3, ROWS, ROWS_OF_IT).summary

    def read_spans() -> list[tuple[bytes, bytes]]:
        spans = split_rows(path, 3, summary, span_bytes)
        return [row for span in spans for rows in read_span(path, span) for row in rows]

    assert read_spans() == ROWS_OF_IT
    whole = path.read_bytes()
    for at in range(0, len(whole), 7):
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        with pytest.raises(DataError):
            read_spans()
