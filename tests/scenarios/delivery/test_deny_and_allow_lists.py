"""Deny and allow lists take effect by the time of the response."""

import asyncio
from itertools import product

from tests.scenarios.conftest import Clients
from tests.scenarios.room import Room, unread_seqs
from tests.support.http import Api
from tests.support.wire import SUCCESS, unique

DENIED = 4
NOT_ALLOWED = 13


async def test_a_denied_member_still_receives_but_cannot_send_until_allowed_again(
    api: Api, clients: Clients, room: Room
) -> None:
    sender, denied = await clients.connect_all([unique("a"), unique("u")])
    await room.create([sender.uid, denied.uid])
    await room.send(sender)
    await room.send(denied)
    for _ in range(5):
        await api.change_list("blacklist_add", room.id, [denied.uid])
        assert (await room.send(denied)).reason_code == DENIED
        assert room.id not in await api.conversations(denied.uid)
        missed = await room.send(sender)
        await api.change_list("blacklist_remove", room.id, [denied.uid])
        assert await unread_seqs(api, denied.uid, room.id) == [missed.message_seq]
        assert (await room.send(denied)).reason_code == SUCCESS
    await room.check([sender, denied], members=[sender.uid, denied.uid])


async def test_filling_or_emptying_an_allowlist_takes_effect_with_the_response(
    api: Api, clients: Clients, room: Room
) -> None:
    allowed, outside, listener = await clients.connect_all([unique("in"), unique("out"), unique("u")])
    await room.create([allowed.uid, outside.uid, listener.uid])

    async def reason() -> int:
        """Return the reason code for the user who is not on the list. The allowed user is never refused."""
        always, tried = await asyncio.gather(room.send(allowed), room.send(outside))
        assert always.reason_code == SUCCESS
        return tried.reason_code

    fill = [("whitelist_add", [allowed.uid]), ("whitelist_set", [allowed.uid])]
    empty = [("whitelist_remove", [allowed.uid]), ("whitelist_set", []), ("whitelist_remove_all", [])]
    for change, undo in [*product(fill, empty)]:
        assert [await reason(), await reason()] == [SUCCESS, SUCCESS]
        # A SEND that is in flight when the list changes may get either result.
        _, open_reason = await asyncio.gather(api.change_list(change[0], room.id, change[1]), reason())
        assert [await reason(), await reason()] == [NOT_ALLOWED, NOT_ALLOWED]
        _, other_reason = await asyncio.gather(api.change_list(undo[0], room.id, undo[1]), reason())
        assert {open_reason, other_reason} <= {SUCCESS, NOT_ALLOWED}
    await room.check([allowed, outside, listener], members=[allowed.uid, outside.uid, listener.uid])
