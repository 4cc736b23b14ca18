"""The part of a simulated device that delivers replies as the SDKs do, with one position for all threads of a chat.

After a login it holds the pushes back until it has fetched what it missed. So a reply is lost if a push or a page of
the call `replies` moves the position past it. It fetches the changed replies only after logins, and for the last check.
"""

import asyncio
import json
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tests.simulation.calls import NotAccepted, UnknownOutcome, call
from wukong.api.chats.actor import Actor
from wukong.api.user_calls.answers import encode
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Fields
from wukong.api.user_calls.lists.chat_list import SyncFields
from wukong.api.user_calls.messages.replies import RepliesFields
from wukong.api.user_calls.table import CALLS
from wukong.channel.messages.views import dialects
from wukong.constants import USER_CALL_GRANTS
from wukong.errors import RequestRefused

if TYPE_CHECKING:
    from tests.simulation.process import Process
    from tests.simulation.world import World


class ReplyInbox:
    """delivered: the ids of the replies that the device's app has got."""

    def __init__(self, world: World, uid: str) -> None:
        self._world = world
        self._uid = uid
        self._positions: dict[str, int] = defaultdict(int)
        self._held: list[tuple[str, int]] | None = []
        self._change_numbers: dict[str, int] = defaultdict(int)
        self._versions: dict[int, str] = {}
        self.delivered: set[int] = set()

    def connected(self) -> None:
        self._held = []

    def pushed(self, chat: str, message_id: int) -> None:
        if self._held is not None:
            self._held.append((chat, message_id))
        elif message_id > self._positions[chat]:
            self._deliver(chat, message_id)

    def _deliver(self, chat: str, message_id: int) -> None:
        self._positions[chat] = message_id
        self.delivered.add(message_id)

    async def catch_up(self) -> bool:
        """Fetch the missed replies, and release the pushes. Returns False if a call has failed."""
        try:
            answer = await self._call("sync", SyncFields(unlisted=True))
            assert not answer["more"]
            for entry in answer["chats"]:
                chat = self._world.channel_name(entry["channel_id"], entry["channel_type"], self._uid)
                if int(entry.get("last_reply_id", 0)) > self._positions[chat]:
                    while await self._fetch_page(chat, entry):
                        pass
                await self._fetch_changes(chat, entry)
        except UnknownOutcome, NotAccepted:
            return False
        held, self._held = self._held or [], None
        for push in held:
            self.pushed(*push)
        return True

    async def _fetch_page(self, chat: str, entry: Any) -> bool:
        """Returns whether more pages follow."""
        world, after = self._world, str(self._positions[chat])
        try:
            page = await self._read_replies(entry, after=after, limit=world.rng.choice((3, 100)))
        except RequestRefused:
            return False  # a removal from a chat that hides its history
        for message_id in (int(each["message_idstr"]) for each in page["messages"]):
            if message_id <= self._positions[chat]:
                world.violations.report("order", f"{self._uid} fetched reply {message_id} of {chat} out of order")
            self._deliver(chat, message_id)
            world.counts["reply fetched"] += 1
        self._positions[chat] = int(page["after"])
        return page["more"]

    async def _fetch_changes(self, chat: str, entry: Any) -> None:
        while self._change_numbers[chat] < entry.get("reply_changes", 0):
            number = self._change_numbers[chat]
            try:
                page = await self._read_replies(entry, changed_after=number, limit=self._world.rng.choice((2, 100)))
            except RequestRefused:
                return
            self._versions |= {int(each["message_idstr"]): each["version"] for each in page["messages"]}
            self._world.counts["edit fetched"] += len(page["messages"])
            self._change_numbers[chat] = int(page["after"])
            if not page["more"]:
                return

    async def check_edits(self) -> None:
        """While nothing happens, check that the changes have led to the newest version of each reply."""
        while True:
            with suppress(UnknownOutcome, NotAccepted):
                for entry in (await self._call("sync", SyncFields(unlisted=True)))["chats"]:
                    if "reply_changes" in entry:
                        await self._check_edits_in(entry)
                return
            await asyncio.sleep(0.2)

    async def _check_edits_in(self, entry: Any) -> None:
        chat = self._world.channel_name(entry["channel_id"], entry["channel_type"], self._uid)
        await self._fetch_changes(chat, entry)
        page = {"after": "0", "more": True}
        while page["more"]:
            page = await self._read_replies(entry, after=page["after"])
            for reply in page["messages"]:
                if self._versions.get(int(reply["message_idstr"])) != reply.get("version"):
                    text = f"{self._uid} MISSED an edit of reply {reply['message_idstr']} of {chat}"
                    self._world.violations.report("delivery", text)

    async def _read_replies(self, entry: Any, **fields: Any) -> Any:
        named = RepliesFields(channel_id=entry["channel_id"], channel_type=entry["channel_type"], **fields)
        return await self._call("replies", named)

    async def _call(self, name: str, fields: Fields) -> Any:
        kind, actor = CALLS[name], Actor(self._uid, dialects.CALLS)

        async def run(server: Process) -> bytes:
            context = Call(server.use_cases.chats, server.use_cases.files, actor, USER_CALL_GRANTS, kind.action)
            return encode(await kind.run(context, fields))

        return json.loads(await call(self._world, self._world.any_node(), run))
