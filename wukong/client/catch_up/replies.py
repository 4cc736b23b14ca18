"""Delivers the replies in a chat's threads with one position per chat: a message id (docs/design/python-client.md).

Pushes come in the order of their ids, so they move the position while nothing is missing. Otherwise they only name the
id up to which the call `replies` has to fetch. Without calls, the client delivers the pushes and keeps no position.
"""

import asyncio
import logging
from collections import OrderedDict, deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final

from wukong.client.catch_up.call_provider import RepliesPage
from wukong.client.catch_up.chat_list import ChatList, ReplyStart
from wukong.client.catch_up.epoch import ChannelKey
from wukong.client.catch_up.recovery import PULLS_LIMIT_COUNT, Recovery
from wukong.client.errors import SyncRefused
from wukong.client.message import Message
from wukong.client.receive_buffer import EVICTION_PROBES_COUNT, ReceiveBuffer
from wukong.client.thread_names import ThreadName

log = logging.getLogger("wukong.client")

PAGE_COUNT: Final = 100
RECENT_LIMIT_COUNT: Final = 10_000
"""Ids of received and sent replies that are kept for deduplication."""


@dataclass(slots=True)
class _Chat:
    """The client's progress in the replies of one chat."""

    key: ChannelKey
    """Its key in `Client.positions`."""
    reached_id: int
    """All replies up to this id are queued, delivered or the client's own."""
    position: int
    """The same without the queued ones. Other threads may read it."""
    queued_ids: deque[int] = field(default_factory=deque)
    start: ReplyStart | None = None
    """Until the first catch-up of a chat that had no position is complete."""

    def advance(self, message_id: int = 0) -> None:
        self.reached_id = max(self.reached_id, message_id)
        self.position = self.queued_ids[0] - 1 if self.queued_ids else self.reached_id


class ReplyFollower:
    """Keeps the replies of each chat complete and in order. After each login, call `note_login` and `compare_list`.

    saved: the application's positions that name threads.
    """

    def __init__(
        self, buffer: ReceiveBuffer, recovery: Recovery, chats: ChatList | None, saved: Mapping[ThreadName, int]
    ) -> None:
        self._buffer, self._recovery, self._list = buffer, recovery, chats
        self._chats: OrderedDict[ChannelKey, _Chat] = OrderedDict()
        # The chats that lack replies, each with the highest id that is known to be missing.
        self._targets: dict[ChannelKey, int] = {}
        # The chats whose missed replies are known since the login; None for all.
        self._checked: set[ChannelKey] | None = set()
        self._is_behind, self._fetching = asyncio.Event(), asyncio.Lock()
        self._recent_ids: OrderedDict[int, None] = OrderedDict()
        for thread, message_id in saved.items():
            if chats is not None and not thread.root_id:
                self._open(thread[:2], message_id)

    def positions(self) -> dict[ChannelKey, int]:
        # Other threads may call this, as in `ReceiveBuffer.positions`.
        return {chat.key: chat.position for chat in list(self._chats.values())}

    def chats(self) -> set[ChannelKey]:
        """The chats of which the application may have replies."""
        return {*self._chats, *self._targets}

    def _reached_id(self, key: ChannelKey) -> int:
        return chat.reached_id if (chat := self._chats.get(key)) else 0

    @property
    def _start_id(self) -> int:
        return 0 if self._list is None else self._list.start_id

    def _open(self, key: ChannelKey, start_id: int | None = None) -> _Chat:
        """Return a chat's state. A new one begins at this id, or else at the program's start."""
        if key not in self._chats:
            start_id = self._start_id if start_id is None else start_id
            self._evict()
            self._chats[key] = _Chat(ThreadName(*key, 0).channel, start_id, start_id)
        self._chats.move_to_end(key)
        return self._chats[key]

    def _evict(self) -> None:
        """At the limit, forget the least recently used idle chat, as the buffer does."""
        is_full = len(self._chats) >= self._buffer.channels_limit_count
        for key, chat in islice(self._chats.items(), EVICTION_PROBES_COUNT * is_full):
            if not chat.queued_ids and key not in self._targets:
                self._buffer.evicted_id = max(self._buffer.evicted_id, self._chats.pop(key).reached_id)
                if self._checked:
                    self._checked.discard(key)
                return

    # -- live replies --

    def add(self, reply: Message, connection_number: int) -> bool:
        """Queue a pushed reply. Return False if it is a duplicate, or is fetched later instead."""
        key = reply.channel_id, reply.channel_type
        if self._is_current(key):
            return self._queue(key, reply, connection_number)
        self.fall_behind(key, reply.message_id)
        return False

    def sent(self, key: ChannelKey, message_id: int) -> None:
        """Record a reply that this client has sent. Its SENDACK follows the pushes of all earlier replies."""
        self._remember(message_id)
        if not self._is_current(key):
            self.fall_behind(key, message_id)
        elif self._list is not None:
            self._open(key).advance(message_id)

    def note_taken(self, reply: Message) -> None:
        """Move the position when the application takes a reply."""
        if chat := self._chats.get((reply.channel_id, reply.channel_type)):
            chat.queued_ids.popleft()
            chat.advance()

    def _is_current(self, key: ChannelKey) -> bool:
        return self._list is None or (key not in self._targets and (self._checked is None or key in self._checked))

    def _queue(self, key: ChannelKey, reply: Message, connection_number: int) -> bool:
        if reply.message_id in self._recent_ids or reply.message_id <= self._reached_id(key):
            return False
        self._remember(reply.message_id)
        self._buffer.add_reply(reply, connection_number)
        if self._list is not None:
            chat = self._open(key)
            chat.queued_ids.append(reply.message_id)
            chat.advance(reply.message_id)
        return True

    def _remember(self, message_id: int) -> None:
        self._recent_ids[message_id] = None
        if len(self._recent_ids) > RECENT_LIMIT_COUNT:
            self._recent_ids.popitem(last=False)

    # -- missed replies --

    def note_login(self) -> None:
        self._checked = set()

    def compare_list(self, chats: ChatList) -> None:
        """Find the chats with missed replies. A chat that has no entry is checked at its next reply."""
        starts, chats.reply_starts = chats.reply_starts, {}
        for key, start in starts.items():
            if key not in self._chats:
                self._open(key, start.after_id).start = start
        entries, start_id = chats.reply_entries(), self._start_id
        for key, entry in entries.items():
            if key in self._chats or entry.last_reply_id > start_id:
                self._open(key, start_id)
                self.fall_behind(key, entry.last_reply_id)
        self._checked = None if chats.is_complete else set(entries)

    def fall_behind(self, key: ChannelKey, message_id: int) -> None:
        """Fetch a chat's replies at least up to an id, and drop its pushes until then."""
        if self._list is None or message_id <= self._reached_id(key):
            return
        self._targets[key] = max(self._targets.get(key, 0), message_id)
        self._is_behind.set()

    async def follow(self) -> None:
        """Fetch the missed replies whenever a chat is behind, until the connection ends."""
        while await self._is_behind.wait():
            self._is_behind.clear()
            await self.catch_up()

    async def catch_up(self) -> None:
        """Fetch replies until no chat is behind. The chats take turns, a page at a time."""
        async with self._fetching:
            while self._targets:
                async with asyncio.TaskGroup() as tasks:
                    for key in islice(self._targets, PULLS_LIMIT_COUNT):
                        tasks.create_task(self._catch_up_in(key))

    async def _catch_up_in(self, key: ChannelKey) -> None:
        chat, known_id = self._open(key), self._targets[key]
        page = await self.read_page(key, chat.reached_id)
        for reply in page.messages:
            if not (self._recovery.is_own(reply) or self._is_before_start(chat.start, reply)):
                self._queue(key, reply, 0)
        chat.advance(page.after if page.more else max(page.after, known_id))
        target_id = self._targets.pop(key)
        if page.more or chat.reached_id < target_id:
            self._targets[key] = target_id
            return
        chat.start = None
        if self._checked is not None:
            self._checked.add(key)

    def _is_before_start(self, start: ReplyStart | None, reply: Message) -> bool:
        if start is None or start.unread_ids is None or reply.message_id > start.last_id:
            return False
        root_id = reply.thread_root_message_id
        return root_id not in start.unread_ids or reply.message_id < start.unread_ids[root_id]

    async def read_page(self, key: ChannelKey, after: int, *, of_changes: bool = False) -> RepliesPage:
        """Read replies, and wait until the application's queue has room for them. A refusal counts as the end."""
        assert self._list is not None
        try:
            read = partial(self._list.provider.replies, *key, after, PAGE_COUNT, of_changes=of_changes)
            page = await self._recovery.call_provider("replies", read)
        except SyncRefused as fault:
            log.warning("cannot fetch the replies in the threads of channel %s, skipping them: %s", key[0], fault)
            return RepliesPage([], after, more=False)
        await self._buffer.wait_for_queue()
        return page
