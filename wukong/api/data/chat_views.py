"""The one reader of a user's lists of chats, for all dialects: it reads the rows in batches, and builds the views."""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from wukong.api.data.slots import Slots
from wukong.channel.messages.mentions import IsBlocked
from wukong.channel.messages.views.access import Access
from wukong.channel.messages.views.dialects import Dialect
from wukong.channel.schema.effects import decode_message
from wukong.channel.schema.row_keys import channel_of_part
from wukong.channel.schema.rows import Head, decode_head, decode_user
from wukong.limits import KIB
from wukong.node.chat_lists import Chat

# Chats whose last messages are read without a pause. Each message may have 640 KiB.
BATCH_MESSAGES: Final = 10
# A request keeps at most this many views, and of their last messages only the small ones.
_KEPT_VIEWS_COUNT: Final = 1_024
_KEPT_MESSAGE_BYTES: Final = KIB


class ChatViews:
    """Reads one user's views of chats for one request, from this node's state and without a barrier.

    A list first orders its chats, and then builds the entries of a page. Both steps use the same view, unless its slot
    has changed in between. is_blocked: as in ChatView."""

    def __init__(self, slots: Slots, uid: str, dialect: Dialect, is_blocked: IsBlocked | None = None) -> None:
        self.slots, self.uid = slots, uid
        self._dialect, self._is_blocked = dialect, is_blocked
        self._kept: dict[Chat, Access] = {}

    def read(self, chats: list[Chat]) -> list[Access]:
        """The views of one batch of chats, valid until the next await."""
        lists = self.slots.chat_lists
        rows = zip(chats, lists.heads(chats), lists.user_rows(chats, self.uid), lists.last_changes(chats), strict=True)
        return [
            self.build(chat, None if head is None else decode_head(head), row, may_have_feed=last_change is not None)
            for chat, head, row, last_change in rows
        ]

    def build(self, chat: Chat, head: Head | None, raw_row: bytes | None, *, may_have_feed: bool = True) -> Access:
        """The view of a chat whose head and user row have just been read."""
        slot, part = chat
        state, row = self.slots.local_slot_state(slot), None if raw_row is None else decode_user(raw_row)
        view = Access(state, channel_of_part(part), part, head, self.uid, row, self._dialect, self._is_blocked)
        view.may_have_feed, view.log_index = may_have_feed, state.index
        return view

    def keep(self, chat: Chat, view: Access) -> bool:
        """Keep a view for `with_last_messages`, and return whether there was room for it."""
        if has_room := len(self._kept) < _KEPT_VIEWS_COUNT:
            self._kept[chat] = view
        return has_room

    def with_last_messages(self, chats: Sequence[Chat]) -> Iterator[Access]:
        """Yield the view of each chat, with its last message and the other rows of its entry already read.

        The caller may pause between two views. Each view is up to date when it is yielded."""
        done_count = 0
        while batch := list(chats[done_count : done_count + BATCH_MESSAGES]):
            views = [view for chat in batch if (view := self._kept.get(chat)) is not None and self._is_current(view)]
            if len(views) < len(batch):
                views = self.read(batch)
            large = self._read_last_messages([view for view in views if view.loaded_own_seq is None])
            for view in views:
                if not self._is_current(view):
                    break
                done_count += 1
                yield view
            for view in large:
                view.loaded_message, view.loaded_own_seq = msgspec.UNSET, None

    def _is_current(self, view: Access) -> bool:
        # A snapshot replaces the whole state.
        state = view.state
        return view.log_index == state.index and state is self.slots.local_slot_state(state.slot)

    def _read_last_messages(self, views: list[Access]) -> list[Access]:
        """Complete the views with one call of the store. Returns those whose messages are too large to keep."""
        if not views:
            return []
        ends = [(view.state.slot, view.part, view.last_seq) for view in views]
        rows, large = self.slots.chat_lists.entry_rows(ends, self.uid), []
        for view, (message, own_seq, mentions) in zip(views, rows, strict=True):
            view.may_have_mentions = mentions is not None
            view.loaded_message = None if message is None else decode_message(message)
            view.loaded_own_seq = 0 if own_seq is None else int.from_bytes(own_seq)
            if message is not None and len(message) > _KEPT_MESSAGE_BYTES:
                large.append(view)
        return large
