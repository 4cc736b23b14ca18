"""Encoding of messages of a snapshot transfer, and rejection of invalid ones."""

import random
from typing import Any

import msgspec
import pytest

from tests.node.snapshots.environment import MEMBERS
from tests.support.seeds import seeds
from wukong.node.snapshots.messages import Chunk, Done, Gone, Message, Offer, Pull, checksum, decode, encode

ROWS = [(b"a", b""), (b"b", b"\x00" * 300), (b"\xff", b"x")]
MESSAGES: list[Message] = [
    Offer(1, 7, 100, 6, MEMBERS),
    Pull(1, 7, b""),
    Pull(1, 7, b"\x00\xff"),
    Chunk(1, 7, b"", ROWS, False, checksum(ROWS)),
    Chunk(1, 7, b"\xff", [], True, checksum([])),
    Gone(1, 7),
    Done(1, 7),
]


def carried(message: Message) -> dict[str, Any]:
    return msgspec.msgpack.decode(msgspec.msgpack.encode(encode(message)))


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_messages_arrive_unchanged(message: Message) -> None:
    assert decode(carried(message)) == message


def test_the_checksum_covers_the_boundaries_of_keys_and_values() -> None:
    assert len({checksum(rows) for rows in ([(b"ab", b"c")], [(b"a", b"bc")], [(b"a", b"b"), (b"c", b"")], [])}) == 4


@pytest.mark.parametrize("body", [None, 1, b"", "offer", [], {}, {"op": "offer"}, {"op": ["pull"], "id": 1, "term": 1}])
def test_invalid_messages_are_refused(body: object) -> None:
    assert decode(body) is None


@pytest.mark.parametrize("message", MESSAGES[:5], ids=lambda message: type(message).__name__)
def test_a_message_with_a_missing_or_wrong_field_is_refused(message: Message) -> None:
    whole = carried(message)
    for name in whole:
        # Earlier versions don't send these.
        is_optional = name in ("log_base", "size_bytes")
        assert (decode({key: value for key, value in whole.items() if key != name}) is None) != is_optional
        for wrong in (None, -1, 1 << 70, 1.5, "text", {"a": 1}, [[1]], [[1, 2, 3]], [[b"k", "text"]], [b"kv"]):
            if name == "crc" and type(wrong) is int:
                continue  # a number, but never the right one
            assert decode({**whole, name: wrong}) is None, (name, wrong)
    assert decode({**whole, "id": True}) is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(3)))
def test_decoding_never_raises(seed: int) -> None:
    print(f"seed {seed}")
    chance = random.Random(seed)
    values: list[object] = [
        None,
        True,
        0,
        1,
        -1,
        1 << 63,
        1.0,
        b"",
        b"x",
        "",
        "offer",
        [],
        [[]],
        [[b"a", b"b"]],
        {},
        [None],
    ]
    for _ in range(5000):
        body = dict(carried(chance.choice(MESSAGES)))
        for name in chance.sample(sorted(body), chance.randint(0, 2)):
            body[name] = chance.choice(values)
        decode(body)
