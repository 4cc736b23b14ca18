"""The wire format between a node and its plugins."""

import random

import pytest

from wukong.plugins import framing
from wukong.plugins.framing import Frame, FrameDecoder, encode

# As a compiled plugin and the old server wrote them.
CONNECT = b"WUKONG\x01" + bytes.fromhex("0000002401000000000000001400") + b"wk.plugin.ai-example" + bytes(6)
CONNACK = b"WUKONG\x02" + bytes.fromhex("0000000d01000000000000000000000000")

FRAMES = [
    Frame(framing.CONNECT, 1, "wk.plugin.x"),
    Frame(framing.CONNACK, 1),
    Frame(framing.PING),
    Frame(framing.REQUEST, 1 << 40, "/plugin/send", body=b"body"),
    Frame(framing.RESPONSE, 7, status=framing.FAILED, body="nein, é".encode()),
    Frame(framing.MESSAGE, type=3, body=b"x" * 300),
    Frame(framing.PING),
]


def test_frames_equal_those_of_compiled_plugins() -> None:
    assert encode(Frame(framing.CONNECT, 1, "wk.plugin.ai-example")) == CONNECT
    assert encode(Frame(framing.CONNACK, 1)) == CONNACK
    assert list(FrameDecoder().feed(CONNECT + CONNACK)) == [
        Frame(framing.CONNECT, 1, "wk.plugin.ai-example"),
        Frame(2, 1),
    ]


def test_frames_are_decoded_from_chunks_of_any_size() -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)
    stream = b"".join(map(encode, FRAMES))
    for _ in range(200):
        frames, found, at = FrameDecoder(), [], 0
        while at < len(stream):
            step = rng.choice((1, 2, 7, 50, 1000))
            found += frames.feed(stream[at : at + step])
            at += step
        assert found == FRAMES


@pytest.mark.parametrize(
    ("raw", "why"),
    [
        (b"GET / HTTP/1.1\r\n", "not a valid frame"),
        (b"WUKONG\x03\xff\xff\xff\xff", "the limit is"),
        (b"WUKONG\x09\x00\x00\x00\x08" + bytes(8), "type 9"),
        (b"WUKONG\x03\x00\x00\x00\x02ab", "truncated"),
        (b"WUKONG\x04\x00\x00\x00\x15" + bytes(17) + b"\x09\x00\x00\x00", "truncated"),
    ],
)
def test_invalid_data_raises_an_error(raw: bytes, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        list(FrameDecoder().feed(raw))
