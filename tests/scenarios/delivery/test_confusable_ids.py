"""Ids that are easily confused or have colliding hashes."""

import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.room import Room, commands_of, unread_seqs
from tests.support.http import Api
from tests.support.wire import PERSON, SUCCESS, unique

EQUAL_CRC32 = ("u2c98d205c6db", "u57808413f291")
# WuKongIM keys its rows by 64-bit FNV-1a.
EQUAL_FNV1A_64 = (
    ("8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ"),
    ("gMPflVXtwGDXbIhP73TX", "LtHf1prlU1bCeYZEdqWf"),
)
PAIRS = [
    EQUAL_CRC32,
    *EQUAL_FNV1A_64,
    ("bob", "bob____cmd"),
    ("____cmd", "____cmd____cmd"),
    ("张三", "张三丰"),
    ("caf\u00e9", "cafe\u0301"),  # composed and decomposed
    ("😀" * 30, "😀" * 31),
    ("u" * 500, "u" * 501),
    ("Case", "case"),
    ("dot.and/slash", "dot.and|bar"),
    ("with space", "with  space"),
]


@pytest.mark.parametrize("pair", PAIRS, ids=lambda pair: ascii(pair[0])[1:25])
async def test_two_easily_confused_uids_are_two_members(
    api: Api, clients: Clients, room: Room, pair: tuple[str, str]
) -> None:
    sender = await clients.connect(unique("a"))
    one, other = await clients.connect_all(pair)
    await room.create([sender.uid, one.uid])
    await room.send(sender)
    await room.command(sender.uid)
    await room.add(other.uid)
    await room.send(sender)
    await room.command(sender.uid)
    await room.remove(one.uid)
    await room.send(sender)
    await room.command(sender.uid)
    assert (await room.send(one)).reason_code == 3
    assert (await room.send(other)).reason_code == SUCCESS
    assert set(await commands_of(api, one.uid, room.id)) == {1, 2}
    assert set(await commands_of(api, other.uid, room.id)) == {2, 3}
    # The two users share one direct channel.
    ping = await one.send(other.uid, b"ping", kind=PERSON)
    pong = await other.send(one.uid, b"pong", kind=PERSON)
    assert pong.message_seq == ping.message_seq + 1
    await room.check([sender, one, other], members=[sender.uid, other.uid])
    assert [each.payload for each in other.of(one.uid)] == [b"ping"]
    assert [each.payload for each in one.of(other.uid)] == [b"pong"]


@pytest.mark.parametrize("name", ["g____cmd-", "群组", "g" * 500, "g.with/slash|bar space", "0"], ids=ascii)
async def test_channels_with_easily_confused_ids_are_separate(api: Api, clients: Clients, name: str) -> None:
    sender, member = await clients.connect_all([unique("a"), unique("u")])
    one = Room(api, name + unique(""))
    other = Room(api, one.id + "____cmd-too")
    for room in (one, other):
        await room.create([sender.uid])
    await one.add(member.uid)
    for room in (one, other):
        await room.send(sender)
    assert await unread_seqs(api, member.uid, one.id) == [1]
    assert await unread_seqs(api, member.uid, other.id) == []
    await one.check([sender, member], members=[sender.uid, member.uid])
    await other.check([sender, member], members=[sender.uid])
