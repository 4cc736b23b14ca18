"""Encoding of rows and entries: truncated and corrupted data is detected."""

import random

import pytest

from tests.support.seeds import seeds
from wukong.backup.framing import (
    END_FRAME,
    FRAME_LIMIT_BYTES,
    FrameDecoder,
    count_pairs,
    decode_pairs,
    encode_frame,
    encode_pairs,
    encode_rows,
    entry_pair,
    read_entry,
)
from wukong.errors import DataError, ProtocolError

PAIRS = [(b"key", b"value"), (b"", b""), (b"\0" * 300, b"x"), (b"k", b"")]


def test_pairs_survive_encoding_and_decoding() -> None:
    assert decode_pairs(encode_pairs(PAIRS)) == PAIRS
    assert decode_pairs(b"") == []


def test_truncated_pairs_are_refused() -> None:
    data = encode_pairs(PAIRS)
    borders = {len(encode_pairs(PAIRS[:count])) for count in range(len(PAIRS) + 1)}
    for end in range(len(data)):
        if end in borders:
            continue
        for read in (decode_pairs, count_pairs):
            with pytest.raises(DataError):
                read(data[:end])


def test_pairs_are_counted_together_with_their_last_key() -> None:
    assert count_pairs(b"") == (0, b"")
    for count, (key, _) in enumerate(PAIRS, 1):
        assert count_pairs(encode_pairs(PAIRS[:count])) == (count, key)


def test_rows_are_encoded_in_pieces_without_their_prefix() -> None:
    pieces = encode_rows(((b"pre" + key, value) for key, value in PAIRS), 3, 20)
    assert list(pieces) == [encode_pairs(PAIRS[:2]), encode_pairs(PAIRS[2:3]), encode_pairs(PAIRS[3:])]


def test_entries_keep_index_and_term() -> None:
    assert read_entry(entry_pair(7, 3, b"\0x")) == (7, 3, b"\0x")
    with pytest.raises(DataError):
        read_entry((b"short", b""))


@pytest.mark.parametrize("seed", seeds(range(5)))
def test_frames_are_decoded_from_any_split_of_the_stream(seed: int) -> None:
    rng = random.Random(seed)
    sent = [PAIRS[:count] for count in (1, 4, 2)]
    stream = b"".join(map(encode_frame, sent)) + END_FRAME
    decoder, found = FrameDecoder(), []
    while stream:
        size = rng.randrange(1, 40)
        decoder.receive(stream[:size])
        stream = stream[size:]
        while (data := decoder.next_frame()) is not None:
            found.append(decode_pairs(data))
    assert found == sent
    assert decoder.done


def test_a_response_without_its_last_frame_is_not_done() -> None:
    decoder = FrameDecoder()
    decoder.receive(encode_frame(PAIRS))
    assert decoder.next_frame() is not None
    assert decoder.next_frame() is None
    assert not decoder.done


def test_corrupt_oversized_and_trailing_frames_are_refused() -> None:
    frame = bytearray(encode_frame(PAIRS))
    frame[-1] ^= 1
    for stream in (bytes(frame), (FRAME_LIMIT_BYTES + 1).to_bytes(4, "little") + bytes(4), END_FRAME + b"x"):
        decoder = FrameDecoder()
        decoder.receive(stream)
        with pytest.raises(ProtocolError):
            decoder.next_frame()
