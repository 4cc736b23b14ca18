"""Orders a user's listed chats by their newest message, and reads only one page."""

import heapq
from collections.abc import AsyncIterator, Callable, Iterable
from typing import NamedTuple

from wukong.api.data.slots import Slots
from wukong.channel.messages.views.chat_view import ChatView, view_of
from wukong.channel.messages.views.dialects import STORED, Dialect
from wukong.channel.schema.ids import ChannelId, stray_channel
from wukong.channel.schema.row_keys import channel_of_part, channel_part
from wukong.channel.schema.rows import Head, UserRow, decode_head, decode_user
from wukong.channel.state import State
from wukong.util.work_queue import TimeSlice

# Conversations that are sorted without a pause.
_RUN_COUNT = 1_000


class DatedConversation(NamedTuple):
    """Sort key of a conversation: the second of its newest message, newest first, and its channel.

    `newest_page` orders equal seconds.
    """

    negated_seconds: int
    part: bytes

    @property
    def channel(self) -> ChannelId:
        return channel_of_part(self.part)


SeqFilter = Callable[[State, ChannelId, bytes, Head, UserRow, bool], int | None]
"""Decides which messages of a conversation to return: those above the result; None leaves the conversation out.

The last argument is False if the caller knows that the channel has no feed of changes, which spares reading it."""


async def newest_chats(
    slots: Slots,
    uid: str,
    dialect: Dialect,
    *,
    start: int = 0,
    count: int,
    seq_filter: SeqFilter | None = None,
    is_selective: bool = False,
) -> list[ChannelId]:
    """Return the channels of one page of a user's list, after the caller has brought all slots up to date.

    The filter is described in `conversations_by_time`."""
    conversations = conversations_by_time(slots, uid, dialect, seq_filter, is_selective=is_selective)
    return await newest_page(slots, uid, conversations, start=start, count=count)


async def conversations_by_time(
    slots: Slots, uid: str, dialect: Dialect, seq_filter: SeqFilter | None = None, *, is_selective: bool = False
) -> AsyncIterator[DatedConversation]:
    """Iterate over a user's conversations, newest first, and read each of them only when it is needed.

    The caller has brought all slots up to date.
    seq_filter: leaves out conversations without matching messages; None: returns all of them.
    is_selective: the filter leaves out most conversations. Then all are read up front in stored order, which costs less
    per conversation.
    """
    # The newest message that this user can see may be older than the channel's newest one. That is known only when the
    # conversation is read, so it waits here until its time is reached.
    waiting: list[DatedConversation] = []
    time_slice = TimeSlice()
    for conversation in await _channels_by_time(slots, uid, dialect, seq_filter if is_selective else None):
        while waiting and waiting[0] < conversation:
            yield heapq.heappop(waiting)
        if is_selective:
            yield conversation
        else:
            state, part = slots.local_state(conversation.channel.id), conversation.part
            seconds = _listed_at_s(state, part, state.peek_head(part), uid, state.user(part, uid), dialect, seq_filter)
            if seconds is not None:
                heapq.heappush(waiting, conversation._replace(negated_seconds=-seconds))
        await time_slice.yield_if_expired()
    while waiting:
        yield heapq.heappop(waiting)


async def _channels_by_time(
    slots: Slots, uid: str, dialect: Dialect, seq_filter: SeqFilter | None
) -> Iterable[DatedConversation]:
    """Order a user's channels by their newest message, or by the last change of the user's row if they have none."""
    await slots.prefetch.for_list(uid)
    lists, time_slice, stray_part = slots.chat_lists, TimeSlice(), channel_part(stray_channel(uid))
    runs: list[list[DatedConversation]] = [[]]
    for chats in lists.batches(uid):
        rows = zip(chats, lists.heads(chats), lists.user_rows(chats, uid), lists.last_changes(chats), strict=True)
        for (slot, part), raw_head, raw_row, last_change in rows:
            head = None if raw_head is None else decode_head(raw_head)
            if seq_filter is None and head is not None and head.last_seq:
                seconds: int | None = head.last_ts
            else:
                row = None if raw_row is None else decode_user(raw_row)
                state = slots.local_slot_state(slot)
                seconds = _listed_at_s(state, part, head, uid, row, dialect, seq_filter, last_change is not None)
            if seconds is not None and part != stray_part:
                runs[-1].append(DatedConversation(-seconds, part))
        if len(runs[-1]) >= _RUN_COUNT:
            runs[-1].sort()
            runs.append([])
        await time_slice.yield_if_expired()
    runs[-1].sort()
    return heapq.merge(*runs)


async def newest_page(
    slots: Slots, uid: str, conversations: AsyncIterator[DatedConversation], *, start: int, count: int
) -> list[ChannelId]:
    """Return the channels of one page of a user's conversations, from the output of `conversations_by_time`.

    Conversations whose newest messages have the same second are sorted by message id, which has to be read first.
    """
    channels: list[ChannelId] = []
    same_second: list[DatedConversation] = []
    time_slice = TimeSlice()

    async def append_same_second() -> None:
        ids = [0] * len(same_second)
        if len(same_second) > 1 and len(channels) + len(same_second) > start:
            await slots.prefetch.newest_messages(uid, (slots.chat_of(each.channel) for each in same_second))
            for index, conversation in enumerate(same_second):
                channel = conversation.channel
                newest = view_of(slots.local_state(channel.id), channel, uid, STORED).last_message
                ids[index] = 0 if newest is None else -newest.message_id
                await time_slice.yield_if_expired()
        channels.extend(conversation.channel for _, conversation in sorted(zip(ids, same_second, strict=True)))
        same_second.clear()

    async for conversation in conversations:
        if same_second and conversation.negated_seconds != same_second[0].negated_seconds:
            await append_same_second()
            if len(channels) >= start + count:
                break
        same_second.append(conversation)
    await append_same_second()
    return channels[start : start + count]


def _listed_at_s(
    state: State,
    part: bytes,
    head: Head | None,
    uid: str,
    row: UserRow | None,
    dialect: Dialect,
    seq_filter: SeqFilter | None,
    may_have_feed: bool = True,
) -> int | None:
    """The time by which a chat is ordered, or None if it is not listed or has no matching message."""
    channel = channel_of_part(part)
    if seq_filter is None:
        view = ChatView(state, channel, part, head, uid, row, dialect)
        return view.activity_s if view.is_listed else None
    # The filter comes first, because it leaves out most chats of an app that has synced before.
    if head is None or row is None or (seq := seq_filter(state, channel, part, head, row, may_have_feed)) is None:
        return None
    view = ChatView(state, channel, part, head, uid, row, dialect)
    return view.activity_s if view.lists_message_after(seq) else None
