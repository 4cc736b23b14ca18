"""The index of members: what it saves, and its limit. The random tests compare it with the model."""

from random import Random
from typing import Any

from tests.channel.slot import Slot
from tests.channel.stored_lists import indexed_members, member_uids
from wukong.channel.commands import PutChannel, RemoveMembers, SendMessage, SetChat
from wukong.channel.indexes.member_pages import MemberPages
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part

GROUP = ChannelId(2, "g")
PART = channel_part(GROUP)
UIDS = [f"u{number:03}" for number in range(200)]


def scanned_rows(slot: Slot) -> int:
    """List the group's members in pages of 10, and count the rows that this reads."""
    scan, counts = slot.state.scan, []

    def counting_scan(*bounds: bytes, **options: Any) -> Any:
        counts.append(len(rows := scan(*bounds, **options)))
        return rows

    slot.state.scan = counting_scan
    found, _ = indexed_members(slot.state, PART, limit=10)
    slot.state.scan = scan
    assert found == member_uids(slot.state, PART)
    return sum(counts)


def test_only_the_page_of_a_user_who_joins_leaves_or_mutes_is_read_again() -> None:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, UIDS))
    assert [scanned_rows(slot), scanned_rows(slot)] == [200, 0]
    for command, rows in (
        (SendMessage(GROUP, False, "u000", b"x"), 0),
        (SetChat(GROUP, "u015", True), 10),
        (RemoveMembers(GROUP, ["u009", "u010"]), 20),
        (PutChannel(GROUP, None, ["u055a"]), 11),
    ):
        slot.do(command)
        assert [scanned_rows(slot), scanned_rows(slot)] == [rows, 0]


def test_pages_that_grow_and_shrink_have_the_members_of_the_rows() -> None:
    slot, random = Slot(), Random(1)
    for _ in range(300):
        uids = random.sample(UIDS, random.choice((1, 3, 30)))
        slot.do(PutChannel(GROUP, None, uids) if random.random() < 0.5 else RemoveMembers(GROUP, uids))
        # A reader whose earlier pages were dropped leaves pages that overlap those of the next one.
        start = random.choice(UIDS[::40])
        page = slot.state.member_pages.read(slot.state.scan, PART, 1, start=start, limit=3)
        members = member_uids(slot.state, PART)
        assert page.uids == [uid for uid in members if start <= uid < (page.next_start or "v")]
        assert indexed_members(slot.state, PART, limit=3)[0] == members


def test_the_index_keeps_its_limit_and_the_channel_that_was_read_last() -> None:
    slot = Slot()
    index = slot.state.member_pages = MemberPages(limit_bytes=5_000)
    slot.do(PutChannel(GROUP, None, UIDS[:15]))
    scanned_rows(slot)
    for number, size in enumerate([200, *[5] * 20]):
        other = ChannelId(2, str(number))
        slot.do(PutChannel(other, None, UIDS[:size]))
        assert indexed_members(slot.state, channel_part(other), limit=10)[0] == UIDS[:size]
        assert index._channels.size_bytes <= 5_000
        assert scanned_rows(slot) == 0
