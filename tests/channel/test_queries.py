"""Paged queries in key order."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.channel.slot import Slot
from wukong.channel import queries
from wukong.channel.commands import OpenSession, PutChannel, QuitDevices, SendMessage, SetToken
from wukong.channel.schema.ids import ChannelId
from wukong.channel.state import State
from wukong.constants import GROUP, PERSON

# Prefixes of one another, and longer than one byte per character.
NAMES = ["a", "ab", "abc", "b", "é", "x" * 100]
# Device 2 of ab was logged out.
WITH_TOKEN = [(name, flag) for name in NAMES for flag in (0, 2) if (name, flag) != ("ab", 2)]


@pytest.fixture
def slot() -> Slot:
    slot = Slot()
    for name in NAMES:
        slot.do(PutChannel(ChannelId(GROUP, name), add=[name, f"{name}-2"]))
        slot.do(SetToken(name, 0, b"hash", 1))
        slot.do(SetToken(name, 2, b"hash", 0))
        slot.do(OpenSession(name, 1, 0, "d", b"hash"))
        slot.do(OpenSession(name, 2, 1, "e", b"hash"))
    slot.do(SendMessage(ChannelId(PERSON, "a@b"), False, "a", b"hi"))
    slot.do(QuitDevices("ab", [2]))
    return slot


def all_pages(slot: Slot, queries: Callable[..., tuple[list[Any], bytes]], limit: int, **options: Any) -> list[Any]:
    found: list[Any] = []
    start = b""
    while True:
        page, start = queries(slot.state, start=start, limit=limit, **options)
        assert len(page) <= limit
        found += page
        if not start:
            return found


@pytest.mark.parametrize("limit", [1, 2, 3, 7, 1_000])
def test_every_row_is_there_once_however_long_a_page_is(slot: Slot, limit: int) -> None:
    heads = all_pages(slot, queries.channel_heads, limit)
    assert sorted(channel for channel, _ in heads) == sorted(
        [ChannelId(PERSON, "a@b"), *(ChannelId(GROUP, name) for name in NAMES)]
    )
    assert {channel.id: head.members for channel, head in heads}["abc"] == 2
    devices = all_pages(slot, queries.devices, limit)
    assert sorted((device.uid, device.device_flag) for device in devices) == sorted(WITH_TOKEN)
    assert set(all_pages(slot, queries.session_uids, limit)) == set(NAMES)
    chats = all_pages(slot, queries.conversation_page, limit)
    members = [(ChannelId(GROUP, name), uid) for name in NAMES for uid in (name, f"{name}-2")]
    assert sorted(chats) == sorted([*members, (ChannelId(PERSON, "a@b"), "a"), (ChannelId(PERSON, "a@b"), "b")])


def test_devices_can_be_limited_to_one_user(slot: Slot) -> None:
    for name in NAMES:
        found = all_pages(slot, queries.devices, 1, uid=name)
        assert [(device.uid, device.device_flag) for device in found] == [
            each for each in WITH_TOKEN if each[0] == name
        ]
    assert all_pages(slot, queries.devices, 5, uid="nobody") == []


def test_channels_are_found_by_their_id_alone(slot: Slot) -> None:
    slot.do(PutChannel(ChannelId(7, "ab")))
    assert queries.channels_with_id(slot.state, "ab") == [ChannelId(GROUP, "ab"), ChannelId(7, "ab")]
    assert queries.channels_with_id(slot.state, "nothing") == []


def test_an_empty_slot_has_nothing() -> None:
    state: State = Slot().state
    for query in (queries.channel_heads, queries.devices, queries.session_uids, queries.conversation_page):
        assert query(state, limit=5) == ([], b"")
