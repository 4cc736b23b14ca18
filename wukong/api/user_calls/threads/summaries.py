"""The summary of a thread, as the calls return it."""

from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

from wukong.api.user_calls.answers import shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.previews import cut_preview
from wukong.channel.messages.messages import ERASED, messages_up_to_size, stored_message
from wukong.channel.messages.views.access import Access
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, Thread, shown_id
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.shapes import MessageShape, with_channel_id
from wukong.channel.users.blocks import blocked_uids
from wukong.limits import KIB
from wukong.util.work_queue import TimeSlice

REPLIERS_LIMIT_COUNT: Final = 3
# The newest replies in which the repliers are looked for.
_NEWEST_COUNT: Final = 10
_NEWEST_BYTES: Final = 64 * KIB


class ThreadShape(msgspec.Struct, gc=False):
    """A thread that has replies, as the user sees it."""

    root_message_id: Annotated[str, "Id of the message that the thread answers"]
    root_message_seq: Annotated[int, "Seq of that message in the chat"]
    reply_count: Annotated[int, "Number of replies, including recalled ones"]
    last_reply_seq: Annotated[int, "Seq of the newest reply in the thread"]
    last_reply_id: Annotated[str, "Id of the newest reply"]
    timestamp: Annotated[int, "Time of the newest reply, in unix seconds"]
    repliers: Annotated[list[str], "Up to three authors of the ten newest replies, newest first, unless blocked"]
    following: Annotated[bool, "Whether the user follows the thread"]
    read_seq: Annotated[int, "Seq up to which a follower has read"]
    unread: Annotated[int, "Number of a follower's unread replies; 0 for other users"]
    mention_seq: Annotated[int, "The newest reply that mentions a follower, or 0"]
    root: Annotated[MessageShape | msgspec.UnsetType, "Only in `threads`: the root, unless it is deleted"] = (
        msgspec.UNSET
    )
    last_reply: Annotated[MessageShape | msgspec.UnsetType, "Only in `threads`: the newest reply"] = msgspec.UNSET


class ChatThreads:
    """Reads a user's views of the threads in one chat, for a call that has opened the chat."""

    def __init__(self, call: Call, channel: ChannelId) -> None:
        self._call, self.channel = call, channel
        self._blocked_uids = blocked_uids(call.slots.local_state(call.uid), call.uid)
        self._chat: Access | None = None

    @property
    def chat(self) -> Access:
        """The user's present standing in the chat, valid until the next await."""
        call, chat = self._call, self._chat
        state = call.slots.local_state(self.channel.id)
        if chat is None or chat.state is not state or chat.log_index != state.index:
            chat = self._chat = call.local_access(self.channel)
            chat.log_index = state.index
            if self._blocked_uids:
                chat.is_blocked, chat.blocked_uids = call.has_blocked, self._blocked_uids
        return chat

    def channel_of(self, root_id: int) -> ChannelId:
        return Thread(self.channel, root_id).channel

    async def of_roots(self, messages: Iterable[Message]) -> list[ThreadShape]:
        """The summaries for those messages of the chat that have replies."""
        ids, prefetch = [each.message_id for each in messages], self._call.slots.prefetch
        keys = [row_keys.HEAD + channel_part(self.channel_of(each)) for each in ids]
        heads, time_slice, found = await prefetch.read(lambda: self.chat.state.get_many(keys)), TimeSlice(), []
        for root_id, head in zip(ids, heads, strict=True):
            if head is not None and (summary := await self.summarize(root_id)) is not None:
                found.append(summary)
            await time_slice.yield_if_expired()
        return found

    async def summarize(self, root_id: int, preview_bytes: int | None = None) -> ThreadShape | None:
        """None if the user sees no reply. preview_bytes: add the root and the newest reply, cut to this size."""
        return await self._call.slots.prefetch.read(lambda: self._summarize(root_id, preview_bytes))

    def _summarize(self, root_id: int, preview_bytes: int | None) -> ThreadShape | None:
        chat = self.chat
        view = chat.thread(root_id)
        first, last, head = view.first_seq, view.last_seq, view.head
        if head is None or first > last or not chat.is_member:
            return None
        newest = messages_up_to_size(
            view.state,
            view.part,
            is_cmd=False,
            first=first,
            last=last,
            limit=_NEWEST_COUNT,
            limit_bytes=_NEWEST_BYTES,
            newest=True,
            head=head,
        )
        system_uid, read_seq = view.state.settings.system_uid, view.read_seq if view.is_following else last
        shown = [each for each in reversed(newest) if not each.flags & ERASED]
        authors = dict.fromkeys(each.from_uid for each in shown if each.from_uid != system_uid)
        # Only the call `unread` leaves own replies after the read position.
        own_count = sum(each.from_uid == view.uid and each.message_seq > read_seq for each in shown)
        summary = ThreadShape(
            root_message_id=str(root_id),
            root_message_seq=head.root_seq,
            reply_count=last - first + 1,
            last_reply_seq=last,
            last_reply_id=str(head.reply_id),
            timestamp=head.last_ts,
            repliers=[uid for uid in authors if not (view.is_blocked and view.is_blocked(uid))][:REPLIERS_LIMIT_COUNT],
            following=view.is_following,
            read_seq=read_seq,
            unread=max(view.count_unread(read_seq) - own_count, 0),
            mention_seq=view.mention_seq if view.is_following else 0,
        )
        if preview_bytes is not None:
            root = (
                stored_message(chat.state, chat.part, False, head.root_seq) if head.root_seq >= chat.first_seq else None
            )
            summary.root = self._preview(chat.channel, root, preview_bytes)
            summary.last_reply = self._preview(view.channel, newest[-1] if newest else None, preview_bytes)
        return summary

    def _preview(
        self, channel: ChannelId, message: Message | None, limit_bytes: int
    ) -> MessageShape | msgspec.UnsetType:
        if message is None:
            return msgspec.UNSET
        call = self._call
        shape = cut_preview(shape_for_user(call.slots, channel, message, call.uid), limit_bytes)
        return with_channel_id(shape, shown_id(self.channel, call.uid))
