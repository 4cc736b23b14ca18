"""The one reader of a user's lists of chats, for all dialects: it reads the rows in batches, and builds the views."""

from collections.abc import Iterator
from typing import Final

import msgspec

from wukong.api.data.slots import Slots
from wukong.channel.messages.mentions import IsBlocked
from wukong.channel.messages.views.access import Access
from wukong.channel.messages.views.dialects import Dialect
from wukong.channel.schema.effects import decode_message
from wukong.channel.schema.row_keys import channel_of_part
from wukong.channel.schema.rows import Head, decode_user
from wukong.channel.users.blocks import blocked_uids
from wukong.limits import KIB
from wukong.node.chat_lists import Chat
from wukong.util.work_queue import TimeSlice

# Chats whose last messages are read without a pause. Each message may have 640 KiB.
BATCH_MESSAGES: Final = 10
# A request keeps at most this many views, and of their last messages only the small ones.
_KEPT_VIEWS_COUNT: Final = 1_024
_KEPT_MESSAGE_BYTES: Final = KIB


class ChatViews:
    """Reads one user's views of chats for one request, from this node's state and without a barrier.

    A list first orders its chats, and then builds the entries of a page. Both steps use the same view, unless its slot
    has changed in between. Create it after the barrier. is_blocked: as in ChatView. is_for_sync: the entries need the
    changes and mentions of chats, so these rows are read in batches too."""

    def __init__(
        self,
        slots: Slots,
        uid: str,
        dialect: Dialect,
        is_blocked: IsBlocked | None = None,
        *,
        is_for_sync: bool = False,
    ) -> None:
        self.slots, self.uid = slots, uid
        self.time_slice = TimeSlice()
        """Shared by the steps that order a list, which would otherwise each begin a new slice without a pause."""
        self._dialect, self._is_blocked, self._is_for_sync = dialect, is_blocked, is_for_sync
        self._blocked_uids = () if is_blocked is None else blocked_uids(slots.local_state(uid), uid)
        self._states = slots.local_states
        self._kept: dict[Chat, Access] = {}

    def read(self, chats: list[Chat]) -> list[Access]:
        """The views of one batch of chats, valid until the next await."""
        lists = self.slots.chat_lists
        rows = zip(chats, lists.decoded_heads(chats), lists.user_rows(chats, self.uid), strict=True)
        views = [self.build(chat, head, row) for chat, head, row in rows]
        if self._is_for_sync:
            for view, last_change in zip(views, lists.last_changes(chats), strict=True):
                view.may_have_feed = last_change is not None
        return views

    def build(self, chat: Chat, head: Head | None, raw_row: bytes | None) -> Access:
        """The view of a chat whose head and user row have just been read."""
        slot, part = chat
        state, row = self._states[slot], None if raw_row is None else decode_user(raw_row)
        channel = channel_of_part(part)
        view = Access(state, channel, part, head, self.uid, row, self._dialect, self._is_blocked, state.index)
        view.blocked_uids = self._blocked_uids
        return view

    def keep(self, chat: Chat, view: Access) -> bool:
        """Keep a view for `with_last_messages`, and return whether there was room for it."""
        if has_room := len(self._kept) < _KEPT_VIEWS_COUNT:
            self._kept[chat] = view
        return has_room

    def with_last_messages(self, chats: list[Chat]) -> Iterator[Access]:
        """Yield the view of each chat, with its last message and the other rows of its entry already read.

        The caller may pause between two views. Each view is up to date when it is yielded."""
        done_count = 0
        while batch := chats[done_count : done_count + BATCH_MESSAGES]:
            views = [view for view in map(self._kept.get, batch) if view is not None]
            if len(views) < len(batch) or not self._is_current(views[0]):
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
        return view.log_index == state.index and state is self._states[state.slot]

    def _read_last_messages(self, views: list[Access]) -> list[Access]:
        """Complete the views from the store. Returns those whose messages are too large to keep."""
        if not views:
            return []
        lists, large = self.slots.chat_lists, []
        rows = lists.last_messages([(view.state.slot, view.part, view.last_seq) for view in views], self.uid)
        for view, (message, own_seq) in zip(views, rows, strict=True):
            view.loaded_message = None if message is None else decode_message(message)
            view.loaded_own_seq = 0 if own_seq is None else int.from_bytes(own_seq)
            if message is not None and len(message) > _KEPT_MESSAGE_BYTES:
                large.append(view)
        if self._is_for_sync:
            marks = lists.mention_marks([(view.state.slot, view.part) for view in views])
            for view, mark in zip(views, marks, strict=True):
                view.may_have_mentions = mark is not None
        return large
