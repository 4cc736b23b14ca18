"""Identifiers: joined person ids, ids as users see them, implicit members, slots."""

from itertools import permutations
from zlib import crc32

import pytest

from tests.channel import model_state
from tests.channel.steps import UIDS
from wukong.channel.schema.ids import (
    ChannelId,
    has_reserved_characters,
    implicit_members,
    peer_of,
    person_id,
    shown_id,
    slot_of,
    split_pair,
    stored_channel,
)


@pytest.mark.parametrize(
    ("a", "b", "joined"),
    [
        # Recorded from WuKongIM
        ("u1", "u2", "u2@u1"),
        ("alice", "bob", "bob@alice"),
        ("____system", "u1", "u1@____system"),
        ("u1", "u1", "u1@u1"),
        # Equal CRC-32: the larger text first, for either user.
        ("plumless", "buckeroo", "plumless@buckeroo"),
        ("lwhuxoij", "tcfiejin", "tcfiejin@lwhuxoij"),
    ],
)
def test_a_person_channel_has_one_id_for_both(a: str, b: str, joined: str) -> None:
    assert person_id(a, b) == person_id(b, a) == joined


@pytest.mark.parametrize(("a", "b"), [("plumless", "buckeroo"), ("lwhuxoij", "tcfiejin")])
def test_the_colliding_uids_of_these_tests_collide(a: str, b: str) -> None:
    assert crc32(a.encode()) == crc32(b.encode())


@pytest.mark.slow
@pytest.mark.parametrize(("a", "b"), list(permutations(UIDS, 2)))
def test_joined_ids_follow_the_rule_for_hard_uids(a: str, b: str) -> None:
    joined = person_id(a, b)
    assert joined == model_state.stored_pair_id(a, b)
    assert set(split_pair(joined)) == {a, b}
    assert (peer_of(joined, a), peer_of(joined, b)) == (b, a)


@pytest.mark.parametrize(
    ("channel_id", "channel_type", "uid", "stored"),
    [
        ("bob", 1, "alice", ChannelId(1, "bob@alice")),
        ("alice", 1, "bob", ChannelId(1, "bob@alice")),
        ("alice", 1, "alice", ChannelId(1, "alice@alice")),
        # The agent's channel is never reordered.
        ("agent", 11, "alice", ChannelId(11, "alice@agent")),
        ("alice", 11, "agent", ChannelId(11, "agent@alice")),
        ("g", 2, "alice", ChannelId(2, "g")),
        ("bob____cmd", 1, "alice", ChannelId(1, person_id("alice", "bob____cmd"))),
    ],
)
def test_the_stored_channel_and_what_its_user_sees(
    channel_id: str, channel_type: int, uid: str, stored: ChannelId
) -> None:
    assert stored_channel(channel_id, channel_type, uid) == stored
    assert shown_id(stored, uid) == channel_id


def test_both_sides_of_an_agent_channel_see_the_agent() -> None:
    assert {shown_id(ChannelId(11, "alice@agent"), uid) for uid in ("alice", "agent")} == {"agent"}


@pytest.mark.parametrize(
    ("channel", "members"),
    [
        (ChannelId(1, "bob@alice"), ("bob", "alice")),
        (ChannelId(1, "u@u"), ("u",)),
        (ChannelId(11, "alice@agent"), ("alice", "agent")),
        (ChannelId(3, "visitor|desk"), ("visitor",)),
        (ChannelId(3, "visitor|desk|two"), ("visitor",)),
        (ChannelId(3, "desk"), ()),
        (ChannelId(3, "|desk"), ()),
        (ChannelId(10, "visitor"), ("visitor",)),
        *((ChannelId(kind, "a@b"), ()) for kind in (2, 4, 5, 6, 7, 8, 9, 12)),
    ],
)
def test_implicit_members(channel: ChannelId, members: tuple[str, ...]) -> None:
    assert implicit_members(channel) == members


def test_a_uid_with_the_command_suffix_does_not_collide_with_a_command_log() -> None:
    """In WuKongIM the command log of alice@bob and the chat of alice with bob____cmd have the same id."""
    assert implicit_members(ChannelId(1, person_id("alice", "bob____cmd"))) != implicit_members(
        ChannelId(1, person_id("alice", "bob"))
    )


@pytest.mark.parametrize(
    ("key", "count", "slot"), [("", 16, 0), ("g", 16, crc32(b"g") % 16), ("群", 64, crc32("群".encode()) % 64)]
)
def test_a_slot_is_the_crc_of_the_key(key: str, count: int, slot: int) -> None:
    assert slot_of(key, count) == slot


def test_special_characters_are_found() -> None:
    assert all(map(has_reserved_characters, ["@", "a#", "&a", "a@b#c", "a\n", "\x00", "\x85", "\ufffd"]))
    assert not any(map(has_reserved_characters, ["", "a", "a|b", "用户", "____cmd", "a-b:c", " a", "a\u200db"]))
