"""Finds the chat of a streamed message for a request that names its recipient, but not its sender."""

from enum import IntEnum
from typing import Final, NamedTuple

from wukong.api.data.slots import Slots
from wukong.api.http.request import refuse_if
from wukong.channel.messages.idempotency import message_of_events, sender_by_client_number
from wukong.channel.messages.streams import read_event_meta
from wukong.channel.queries import channels_of
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.channel.schema.row_keys import channel_of_part, channel_part
from wukong.channel.state import State
from wukong.constants import SETTING_STREAM
from wukong.util.work_queue import TimeSlice

# Conversations that are searched before the user's list is read again.
_CONVERSATIONS_PER_SLICE: Final = 256


class _Rank(IntEnum):
    """How likely an event is meant for a message."""

    NOT_STREAMED = 0
    ENDED_OR_UNSTORED = 1
    OPEN = 2


class _Candidate(NamedTuple):
    rank: _Rank
    message_id: int
    channel: ChannelId
    is_being_written: bool = False


async def find_streamed_chat(
    slots: Slots, uid: str, channel_type: int, client_msg_no: str, message_id: int
) -> ChannelId | None:
    """Find the chat in which a user has received a message with this client_msg_no. message_id: 0 if it is unknown.

    Any sender can choose the same number, so open streams come first, and then the newest message. Raises
    RequestRefused if an older stream is still being written, because its text would reach the newer sender.

    It searches all chats of the user each time: a cache of one node would be missing on the others.
    """
    candidates, time_slice = [], TimeSlice()
    async for slot, parts in slots.scan_pages(channels_of, _CONVERSATIONS_PER_SLICE, uid=uid):
        for part in parts:
            if (channel := channel_of_part(part)).type != channel_type:
                continue
            state = slots.local_slot_state(slot)
            sender, found_id = sender_by_client_number(state, part, client_msg_no)
            if sender and shown_id(channel, sender) == uid:
                if found_id == message_id:
                    return channel
                candidates.append(_read_candidate(state, channel, client_msg_no, found_id))
            await time_slice.yield_if_expired()
    candidates.sort()
    refuse_if(
        any(each.is_being_written for each in candidates[:-1]),
        "several senders are streaming a message with this client_msg_no to this user; specify from_uid",
    )
    return candidates[-1].channel if candidates else None


def _read_candidate(state: State, channel: ChannelId, client_msg_no: str, message_id: int) -> _Candidate:
    part = channel_part(channel)
    message = message_of_events(state, part, client_msg_no)
    if message is not None and not message.setting & SETTING_STREAM:
        return _Candidate(_Rank.NOT_STREAMED, message_id, channel)
    stream = read_event_meta(state, part, client_msg_no, content_limit_bytes=0)
    if stream is None:
        # The server doesn't remember whether an unstored message is streamed.
        return _Candidate(_Rank.ENDED_OR_UNSTORED if message is None else _Rank.OPEN, message_id, channel)
    if stream.finished or all(view.lane.ended for view in stream.lanes):
        return _Candidate(_Rank.ENDED_OR_UNSTORED, message_id, channel)
    return _Candidate(_Rank.OPEN, message_id, channel, is_being_written=True)
