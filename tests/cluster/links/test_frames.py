"""Encryption and decoding of frames; frames.py documents the format."""

import os
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from wukong.cluster.links.frames import (
    ARRAY_HEADER_BYTES,
    TAG_BYTES,
    FrameReader,
    MalformedFrame,
    Opener,
    Sealer,
    UnauthenticFrame,
    encode_message,
    frame,
    join_messages,
    split_messages,
)
from wukong.errors import FrameTooLarge

KEY = bytes(range(32))

leaves = st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats(allow_nan=False) | st.text()
values = leaves | st.binary(max_size=300)
flat = st.lists(values, max_size=4) | st.dictionaries(st.text() | st.binary(), values, max_size=4)
bodies = values | flat | st.lists(flat, max_size=3) | st.dictionaries(st.text(), flat, max_size=3)
messages = st.tuples(st.integers(0, 255), st.integers(0, 65_535), bodies)


def read_in_pieces(data: bytes, cuts: list[int], limit_bytes: int = 1 << 20) -> list[bytes]:
    reader = FrameReader(limit_bytes)
    found = []
    ends = sorted({cut % (len(data) + 1) for cut in cuts} | {len(data)})
    start = 0
    for end in ends:
        reader.receive(data[start:end])
        start = end
        while (body := reader.next_frame()) is not None:
            found.append(bytes(body))
    return found


@pytest.mark.slow
@settings(max_examples=25)
@given(st.lists(st.lists(messages, max_size=20), max_size=5), st.lists(st.integers(0, 1 << 16), max_size=30))
def test_messages_survive_encryption_and_any_split_of_the_stream(
    frames: list[list[tuple[int, int, Any]]], cuts: list[int]
) -> None:
    sealer, opener = Sealer(KEY), Opener(KEY)
    stream = b"".join(b"".join(sealer.seal(join_messages([encode_message(*m) for m in each]))) for each in frames)
    read = [split_messages(opener.open(body)) for body in read_in_pieces(stream, cuts)]
    assert read == frames


@settings(max_examples=150)
@given(st.binary(max_size=2_000), st.lists(st.integers(0, 1 << 16), max_size=30))
def test_random_bytes_are_an_oversized_or_incomplete_frame(data: bytes, cuts: list[int]) -> None:
    try:
        for body in read_in_pieces(data, cuts, 1_000):
            with pytest.raises(UnauthenticFrame):
                Opener(KEY).open(body)
    except FrameTooLarge as fault:
        assert fault.limit_bytes == 1_000 < fault.body_bytes


@settings(max_examples=200)
@given(st.binary(max_size=200) | messages.map(msgspec.msgpack.encode))
def test_authentic_bytes_are_either_messages_or_malformed(body: bytes) -> None:
    try:
        found = split_messages(body)
    except MalformedFrame:
        return
    assert all(isinstance(kind, int) and isinstance(group, int) for kind, group, _ in found)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\x90\x90",  # more than one value
        b"\x93\x01\x01\xc0",  # one message instead of an array of them
        b"\x91\x92\x01\x01",
        b"\x91\x93\xff\x01\xc0",  # negative kind
        b"\x91\x93\x01\xd2\xff\xff\xff\xff\xc0",  # negative group
        b"\x91\x93\x01\xd2\x00\x01\x00\x00\xc0",  # group 65536
        b"\x91\x93\x01\x01\xa2\xff\xff",  # invalid UTF-8 text
        b"\x91\x93\x01\x01\x81\x81\x01\x01\x01",  # a map as the key of a map
        b"\xdd\xff\xff\xff\xff",  # four billion messages announced
        b"\x91\x93\x01\x01\xdf\xff\xff\xff\xff",
        b"\x91\x93\x01\x01\xc6\xff\xff\xff\xff",
        b"\x91\x93\x01\x01" + b"\x91" * 100_000,  # nested deeply
    ],
)
def test_invalid_messages_are_malformed(body: bytes) -> None:
    with pytest.raises(MalformedFrame):
        split_messages(body)


@pytest.mark.parametrize("count", [0, 1, 15, 16, 65_535, 65_536])
def test_a_frame_holds_any_number_of_messages(count: int) -> None:
    body = join_messages([encode_message(1, 2, b"")] * count)
    assert len(body) <= count * len(encode_message(1, 2, b"")) + ARRAY_HEADER_BYTES
    assert split_messages(body) == [(1, 2, b"")] * count


def test_a_frame_with_a_changed_bit_does_not_decrypt() -> None:
    header, sealed = Sealer(KEY).seal(join_messages([encode_message(1, 2, b"pay 100 to alice")]))
    for bit in range(8 * len(sealed)):
        flipped = bytearray(sealed)
        flipped[bit // 8] ^= 1 << bit % 8
        with pytest.raises(UnauthenticFrame):
            Opener(KEY).open(bytes(flipped))
    assert int.from_bytes(header, "big") == len(sealed)
    assert split_messages(Opener(KEY).open(sealed)) == [(1, 2, b"pay 100 to alice")]


def test_a_frame_with_another_length_does_not_decrypt() -> None:
    _, sealed = Sealer(KEY).seal(b"\x90")
    for wrong in (*(sealed[:end] for end in range(len(sealed))), sealed + b"\0"):
        with pytest.raises(UnauthenticFrame):
            Opener(KEY).open(wrong)


def test_frames_decrypt_only_once_in_order_and_with_their_key() -> None:
    sealer = Sealer(KEY)
    first, second, third = (sealer.seal(join_messages([]))[1] for _ in range(3))
    for order in ((first, first), (second,), (first, third), (first, second, second), (first, second, first)):
        opener = Opener(KEY)
        for sealed in order[:-1]:
            opener.open(sealed)
        with pytest.raises(UnauthenticFrame):
            opener.open(order[-1])
    with pytest.raises(UnauthenticFrame):
        Opener(os.urandom(32)).open(first)


def test_equal_bodies_are_encrypted_differently() -> None:
    sealer = Sealer(KEY)
    assert len({sealer.seal(b"secret words")[1] for _ in range(100)}) == 100
    assert b"secret" not in sealer.seal(b"secret words" * 100)[1]


def test_an_oversized_length_is_refused_before_the_body_arrives() -> None:
    reader = FrameReader(100)
    reader.receive(frame(bytes(100)) + (101).to_bytes(4, "big"))
    body = reader.next_frame()
    assert body is not None and len(body) == 100
    with pytest.raises(FrameTooLarge):
        reader.next_frame()


def test_the_limit_can_change_between_two_frames_of_one_read() -> None:
    reader = FrameReader(10)
    reader.receive(frame(bytes(10)) + frame(bytes(1_000)))
    assert reader.next_frame() == bytes(10)
    reader.limit_bytes = 1_000
    assert reader.next_frame() == bytes(1_000)
    assert reader.next_frame() is None


def test_a_slow_frame_is_buffered_in_few_chunks() -> None:
    reader = FrameReader(100_000)
    for byte in frame(bytes(20_000)):
        assert reader.next_frame() is None
        reader.receive(bytes([byte]))
        assert len(reader._chunks) < 1_024
    assert reader.next_frame() == bytes(20_000)


def test_an_encrypted_frame_has_the_documented_length() -> None:
    header, sealed = Sealer(KEY).seal(bytes(50))
    assert len(header) == 4
    assert len(sealed) == 50 + TAG_BYTES
