"""Follows the edits and recalls of replies.

Each thread has its own feed of changes, and the list of chats doesn't say which has grown. So the client reads the
replies themselves again, by chat: the one that a hint names, and after a login its most recent ones.
"""

import asyncio
from itertools import islice
from typing import Final

from msgspec.structs import replace

from wukong.client.catch_up.epoch import ChannelKey
from wukong.client.catch_up.replies import PAGE_COUNT, ReplyFollower
from wukong.client.receive_buffer import ReceiveBuffer

REREAD_LIMIT_COUNT: Final = 1_000
"""The newest replies, of all chats together, that are checked for changes after a login."""


class ReplyChanges:
    """Queues the changed replies. `ChangeFollower` then drops the versions that the application already has."""

    def __init__(self, buffer: ReceiveBuffer, replies: ReplyFollower) -> None:
        self._buffer, self._replies = buffer, replies
        # By chat: the ids of the replies that may have changed.
        self._stale: dict[ChannelKey, range] = {}
        self._marked_stale = asyncio.Event()

    def mark_recent(self, chats: set[ChannelKey]) -> None:
        """After a login, check the recent replies of the chats in which the user is a member."""
        for message_id, key in islice(reversed(self._replies.recent.items()), REREAD_LIMIT_COUNT):
            if key in chats:
                self.mark_stale(key, range(message_id, message_id + 1))

    def mark_stale(self, key: ChannelKey, ids: range) -> None:
        known = self._stale.get(key, ids)
        self._stale[key] = range(min(known.start, ids.start), max(known.stop, ids.stop))
        self._marked_stale.set()

    async def follow(self) -> None:
        """Read the stale replies, a page at a time, until the connection ends."""
        while True:
            while not self._stale:
                self._marked_stale.clear()
                await self._marked_stale.wait()
            # A change must not overtake its reply.
            await self._replies.catch_up()
            key = next(iter(self._stale))
            ids = self._stale.pop(key)
            try:
                ids = await self._read(key, range(ids.start, min(ids.stop, self._replies.reached_id(key) + 1)))
            finally:
                if ids:
                    self.mark_stale(key, ids)

    async def _read(self, key: ChannelKey, ids: range) -> range:
        """Queue the changed replies of one page, and return the remaining ids."""
        if not ids:
            return ids
        page = await self._replies.read_page(key, ids.start - 1, min(ids.stop - ids.start, PAGE_COUNT))
        for reply in page.messages:
            if reply.version and reply.message_id in ids:
                self._buffer.add_reply(replace(reply, is_change=True), 0)
        return range(page.after + 1, ids.stop) if page.more else range(0)
