"""Follows the edits and recalls of replies, with one number per chat (docs/design/python-client.md).

The list of chats has each chat's present number, so only the chats whose replies have changed are read after a login.
"""

import asyncio

from msgspec.structs import replace

from wukong.client.catch_up.chat_list import ChatList
from wukong.client.catch_up.epoch import ChannelKey
from wukong.client.catch_up.replies import ReplyFollower
from wukong.client.receive_buffer import ReceiveBuffer


class ReplyChanges:
    """Queues the changed replies. `ChangeFollower` then drops the versions that the application already has."""

    def __init__(self, buffer: ReceiveBuffer, replies: ReplyFollower, chats: ChatList) -> None:
        self._buffer, self._replies, self._list = buffer, replies, chats
        # By chat: the number up to which its changes are queued. A chat without one is read from the beginning.
        self._numbers: dict[ChannelKey, int] = {}
        # The tags of the chats that the user had left at the last list. None before the first list.
        self._left_tags: set[str] | None = None
        self._stale: dict[ChannelKey, None] = {}
        self._marked_stale = asyncio.Event()

    def compare_list(self) -> None:
        """After a login, and before `ReplyFollower.compare_list`, find the chats in which replies have changed."""
        entries, left_tags = self._list.reply_entries(), self._left_tags
        known = self._replies.chats() | self._numbers.keys()
        for key, entry in entries.items():
            if entry.reply_changes is None:
                if left_tags is not None and not entry.cursor and entry.last_reply_id and entry.tag not in left_tags:
                    self.mark_stale(key)
            elif left_tags is None or key not in known:
                # The replies that the client fetches from now on have these changes already.
                self._set_number(key, entry.reply_changes)
            elif entry.reply_changes != self._numbers.get(key, 0):
                self._check_rollback(key, entry.reply_changes)
                self.mark_stale(key)
        if left_tags is not None and not self._list.is_complete:
            for key in known - entries.keys():
                self.mark_stale(key)
        self._left_tags = {entry.tag for entry in entries.values() if not entry.cursor}

    def forget_numbers(self) -> None:
        """After a restore, read all changes again, because the server gives their numbers out again."""
        self._numbers = dict.fromkeys(self._numbers, 0)

    def _check_rollback(self, key: ChannelKey, present_number: int) -> bool:
        """If the server has lost changes of a chat, go back to the beginning, and return True."""
        if is_lower := present_number < self._numbers.get(key, 0):
            self._numbers[key] = 0
        return is_lower

    def _set_number(self, key: ChannelKey, number: int) -> None:
        self._numbers.pop(key, None)
        self._numbers[key] = number
        if len(self._numbers) > self._buffer.channels_limit_count:
            del self._numbers[next(iter(self._numbers))]

    def mark_stale(self, key: ChannelKey) -> None:
        self._stale[key] = None
        self._marked_stale.set()

    async def follow(self) -> None:
        """Read the changes of the stale chats, which take turns, until the connection ends."""
        while True:
            while not self._stale:
                self._marked_stale.clear()
                await self._marked_stale.wait()
            key, has_more = next(iter(self._stale)), True
            del self._stale[key]
            try:
                has_more = await self._read(key)
            finally:
                if has_more:
                    self.mark_stale(key)

    async def _read(self, key: ChannelKey) -> bool:
        """Queue a page of a chat's changed replies, and return whether more may follow."""
        page = await self._replies.read_page(key, self._numbers.get(key, 0), of_changes=True)
        if self._check_rollback(key, page.after):
            return True
        changed = [reply for reply in page.messages if reply.version]
        # A change must not overtake its reply.
        self._replies.fall_behind(key, max((reply.message_id for reply in changed), default=0))
        await self._replies.catch_up()
        for reply in changed:
            self._buffer.add_reply(replace(reply, is_change=True), 0)
        self._set_number(key, page.after)
        return page.more
