"""Deleted content stays deleted when late requests follow, and users who are gone get nothing of it back."""

from pathlib import Path

import pytest

from tests.scenarios.deletion.marker_search import search_markers
from tests.scenarios.deletion.markers import BOT, LISTENERS, WRITERS, Chat, Story
from tests.support.http import Api
from tests.support.seeds import seeds
from tests.support.wire import PERSON


class LateStory(Story):
    """Adds resends, late events, a member whom `reset` removes, and a user who is forgotten."""

    STEPS = (*Story.STEPS, "resend", "stream_late", "erase_with_reactions")

    def __init__(self, api: Api, seed: int) -> None:
        super().__init__(api, seed)
        self.readers = ("ben", "removed", "forgotten")
        self.chats.append(Chat(PERSON, ("ann", "forgotten")))
        self.members = [*self.members, "removed", "forgotten"]
        self._hidden: dict[str, set[str]] = {}

    def is_hidden(self, marker: str, uid: str, chat: Chat | None) -> bool:
        # A back end that names a group has decided itself that the user may read it.
        return marker in self._hidden.get(uid, ()) and not (chat and chat.group_id)

    async def run(self, count: int) -> None:
        await super().run(count)
        await self.forget()
        await self.remove()

    async def resend(self) -> None:
        if message := self.choose(is_deleted=True):
            await self.api.call("POST", "/message/send", message.request)

    async def stream_late(self) -> None:
        if message := self.choose(is_stream=True, is_deleted=True):
            self.delete(marker := self.new_marker("stream"))
            await self.api.call("POST", "/message/event", self.delta(message, marker))

    async def erase_with_reactions(self) -> None:
        uid, chat = await self.erase_user(reactions=True)
        in_chat = (each for each in self.messages if each.chat.home == chat)
        markers = [each.reactions.pop(uid) for each in in_chat if uid in each.reactions]
        self.in_change_events.update(markers)
        self.delete(*markers)

    async def forget(self) -> None:
        await self.send(self.chats[-1])
        await self.until_done("/user/forget", {"uid": "forgotten"})
        self._hidden["forgotten"] = {marker for each in self.messages for marker in each.markers}
        for group in self.groups:
            await self.api.call("POST", "/conversations/clearUnread", group.stored | {"uid": "forgotten"})
        await self.send(self.chats[-1])

    async def remove(self) -> None:
        message = await self.send(self.groups[0])
        await self.api.add(self.groups[0].group_id, [*WRITERS, *LISTENERS, BOT], reset=True)
        await self.edit(message)
        self._hidden["removed"] = {message.payload}


@pytest.mark.cluster
@pytest.mark.parametrize("seed", seeds([4, 5]))
async def test_late_requests_bring_no_marker_back(tmp_path: Path, seed: int) -> None:
    sightings = await search_markers(tmp_path, LateStory, seed)
    assert not sightings.faults, sightings.report()
