"""Orders a user's conversations by their newest message, and reads only one page."""

import heapq
from collections.abc import AsyncIterator, Callable, Iterable
from typing import NamedTuple

from wukong.api.data.slots import Slots
from wukong.channel.effects import Message
from wukong.channel.ids import ChannelId
from wukong.channel.messages.messages import stored_message
from wukong.channel.row_keys import read_channel_part
from wukong.channel.rows import Head, UserRow, decode_head, decode_user
from wukong.channel.state import State
from wukong.channel.users.conversation_reads import is_conversation_visible, visible_range
from wukong.util.clock import TimeSlice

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
        return read_channel_part(self.part, 0)[0]


SeqFilter = Callable[[State, ChannelId, bytes, Head, UserRow], int | None]
"""Decides which messages of a conversation to return: those above the result; None leaves the conversation out."""


async def conversations_by_time(
    slots: Slots, uid: str, seq_filter: SeqFilter | None = None, *, is_selective: bool = False
) -> AsyncIterator[DatedConversation]:
    """Iterate over a user's conversations, newest first, and read each of them only when it is needed.

    seq_filter: leaves out conversations without matching messages; None: returns all of them.
    is_selective: the filter leaves out most conversations. Then all are read up front in stored order, which costs less
    per conversation.
    """
    # The newest message that this user can see may be older than the channel's newest one. That is known only when the
    # conversation is read, so it waits here until its time is reached.
    waiting: list[DatedConversation] = []
    time_slice = TimeSlice()
    for conversation in await _channels_by_time(slots, uid, seq_filter if is_selective else None):
        while waiting and waiting[0] < conversation:
            yield heapq.heappop(waiting)
        if is_selective:
            yield conversation
        else:
            state, part = slots.local_state(conversation.channel.id), conversation.part
            seconds = visible_activity_s(state, part, uid, state.user(part, uid), state.peek_head(part), seq_filter)
            if seconds is not None:
                heapq.heappush(waiting, conversation._replace(negated_seconds=-seconds))
        await time_slice.yield_if_expired()
    while waiting:
        yield heapq.heappop(waiting)


async def _channels_by_time(slots: Slots, uid: str, seq_filter: SeqFilter | None) -> Iterable[DatedConversation]:
    """Order a user's channels by their newest message, or by the last change of the user's row if they have none."""
    lists, time_slice = await slots.read_chats(uid), TimeSlice()
    runs: list[list[DatedConversation]] = [[]]
    for chats in lists.batches(uid):
        # Filters and entries read the last changes one by one, which costs less once they are in memory.
        lists.last_changes(chats)
        for (slot, part), raw_head, raw_row in zip(chats, lists.heads(chats), lists.user_rows(chats, uid), strict=True):
            head = None if raw_head is None else decode_head(raw_head)
            if seq_filter is None and head is not None and head.last_seq:
                seconds: int | None = head.last_ts
            else:
                row = None if raw_row is None else decode_user(raw_row)
                seconds = visible_activity_s(slots.local_slot_state(slot), part, uid, row, head, seq_filter)
            if seconds is not None:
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
                newest = newest_visible_message(slots.local_state(conversation.channel.id), conversation.part, uid)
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


def last_activity_s(state: State, part: bytes, row: UserRow, head: Head | None) -> int:
    """Time of the newest message that the user can see in a conversation; without messages, of its last change."""
    if head is None or not head.last_seq:
        return row.updated_ms // 1000
    if not 0 <= row.until_seq < head.last_seq:
        return head.last_ts
    # The user has left the channel and cannot see later messages.
    newest = stored_message(state, part, False, row.until_seq)
    return min(head.last_ts, row.updated_ms // 1000 if newest is None else newest.timestamp)


def newest_visible_message(state: State, part: bytes, uid: str) -> Message | None:
    """The last message of a channel that a user's conversation shows."""
    head, row = state.peek_head(part), state.user(part, uid)
    if head is None or row is None:
        return None
    return stored_message(state, part, False, visible_range(row, head.last_seq)[1])


def visible_activity_s(
    state: State, part: bytes, uid: str, row: UserRow | None, head: Head | None, seq_filter: SeqFilter | None
) -> int | None:
    """Time of a conversation's newest visible message, or None if it is deleted or has no matching message."""
    if row is None:
        return None
    channel = read_channel_part(part, 0)[0]
    # The filter comes first, because it leaves out most chats of an app that has synced before.
    seq = None if head is None or seq_filter is None else seq_filter(state, channel, part, head, row)
    if (seq_filter is not None and seq is None) or not is_conversation_visible(state, channel, part, head, uid, row):
        return None
    first, last = visible_range(row, 0 if head is None else head.last_seq)
    if head is None or seq is None:
        is_shown = first == 1 or first <= last
    else:
        is_shown = max(first, head.first_seq, seq + 1) <= last
    return last_activity_s(state, part, row, head) if is_shown else None
