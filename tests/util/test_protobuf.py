"""Compares the protobuf codec with recorded messages of compiled plugins and of WuKongIM."""

import random

import pytest

from wukong.plugins import schema
from wukong.util.protobuf import decode, encode

START = bytes.fromhex(
    "0a10776b2e706c7567696e2e7365617263681220776b2e706c7567696e2e7365617263682d6c696e75782d616d6436342e776b701a0c5065"
    "727369737441667465721a05526f7574652205302e302e3128014200"
)
STORED = bytes.fromhex(
    "0a6c0880a0fadf8e879fd01d10011a20303865343766383162373361346230393938373363306236313265623037656430eba5a2d9063a05"
    "616c6963654209626f6240616c69636548015a227b2274797065223a312c22636f6e74656e74223a22666972737420776f726473227d"
)


def test_a_compiled_plugins_message_survives_decoding_and_encoding() -> None:
    info = decode(START, schema.PluginInfo)
    assert (info.no, info.methods, info.version, info.priority) == (
        "wk.plugin.search",
        ["PersistAfter", "Route"],
        "0.0.1",
        1,
    )
    assert encode(info) == START


def test_a_stored_message_is_encoded_as_by_wukongim() -> None:
    (message,) = decode(STORED, schema.MessageBatch).messages
    assert (message.from_uid, message.channel_id, message.message_seq) == ("alice", "bob@alice", 1)
    assert encode(schema.MessageBatch([message])) == STORED


def test_numbers_may_be_negative_and_lists_of_them_packed() -> None:
    forward = schema.HttpForward("p", -1, schema.HttpRequest("GET", "/", {"A": "1", "B": ""}, {}, b"\x00\xff"))
    assert decode(encode(forward), schema.HttpForward) == forward
    slot = schema.ClusterSlot(1, 2, 3, [1, 300])
    assert decode(encode(slot), schema.ClusterSlot) == slot
    assert decode(b"\x22\x03\x01\xac\x02", schema.ClusterSlot).replicas == [1, 300]


def test_unknown_fields_are_skipped() -> None:
    later = b"\x08\x01" + b"\xa2\x06\x03new" + b"\xa8\x06\x01" + b"\xb5\x06abcd" + b"\xb9\x06abcdefgh"
    assert decode(later + encode(schema.User("bob")) + later, schema.User) == schema.User("bob")


@pytest.mark.parametrize("raw", [b"\x0a", b"\x0a\x05ab", b"\x0a\x01\xff", b"\xff" * 20, b"\x0b", b"\x0d\x01"])
def test_invalid_messages_raise_value_error(raw: bytes) -> None:
    with pytest.raises(ValueError, match="invalid protobuf message of type User"):
        decode(raw, schema.User)


def test_text_that_is_not_in_utf_8_is_refused_instead_of_replaced() -> None:
    with pytest.raises(ValueError, match="invalid protobuf message"):
        decode(b"\x0a\x02\xd5\xc5", schema.User)


def test_damaged_messages_raise_only_value_error() -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)
    for raw, kind in ((START, schema.PluginInfo), (STORED, schema.MessageBatch)):
        for _ in range(2_000):
            damaged = bytearray(raw)
            for _ in range(rng.randint(1, 4)):
                damaged[rng.randrange(len(damaged))] = rng.randrange(256)
            try:
                again = decode(bytes(damaged[: rng.randint(0, len(damaged))]), kind)
            except ValueError:
                continue
            encode(again)
