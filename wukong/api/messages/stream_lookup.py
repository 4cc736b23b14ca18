"""Finds the streamed message of an event, and its chat if the request names the recipient but not the sender."""

from enum import IntEnum
from typing import Final, NamedTuple

from wukong.api.data.slots import Slots
from wukong.api.http.request import refuse_if
from wukong.channel.messages.idempotency import message_of_events, sender_by_client_number, streamed_by_client_number
from wukong.channel.messages.streams import has_message_stream, read_event_meta
from wukong.channel.queries import channels_of
from wukong.channel.schema.ids import ChannelId, home_of, shown_id, thread_of
from wukong.channel.schema.row_keys import channel_of_part, channel_part
from wukong.channel.state import State
from wukong.constants import SETTING_STREAM
from wukong.util.work_queue import TimeSlice

# Conversations that are searched before the user's list is read again.
_CONVERSATIONS_PER_SLICE: Final = 256


class _Rank(IntEnum):
    """How likely an event is meant for a message."""

    NOT_STREAMED = 0
    NOT_STORED = 1
    """The server doesn't remember whether such a message is streamed."""
    STREAMED = 2


class _Candidate(NamedTuple):
    rank: _Rank
    message_id: int
    channel: ChannelId
    is_being_written: bool


def describe_missing_message(state: State, channel: ChannelId, client_msg_no: str) -> str:
    """Write the hint for an event that belongs to no message, stored or not, or return ""."""
    part = channel_part(channel)
    # A stream may last longer than the server remembers a message that is not stored.
    if has_message_stream(state, part, client_msg_no) or sender_by_client_number(state, part, client_msg_no)[1]:
        return ""
    return (
        "This channel has no message with this `client_msg_no`. First send it with /message/send and "
        '`"is_stream": 1`, without `sync_once`, and check that `reason` is 1. In a one-to-one chat, `from_uid` must '
        "be its sender."
    )


def describe_mismatch_as_v3(state: State, channel: ChannelId, client_msg_no: str, sender: str, message_id: int) -> str:
    """Write the hint for an event that fits no stored streamed message, or return "".

    sender and message_id: blank and 0 if the event doesn't name them."""
    messages = streamed_by_client_number(state, channel_part(channel), client_msg_no)
    if not messages:
        return (
            "This channel has no stored, streamed message with this `client_msg_no`. First send it with "
            '/message/send and `"setting": 2`, without `no_persist` or `sync_once`.'
        )
    ids = [message.message_id for message in messages if not sender.strip() or message.from_uid == sender]
    if not ids:
        return "`from_uid` must be the sender of the streamed message."
    if message_id > 0 and message_id not in ids:
        return "`message_id` is not the id of the streamed message. JavaScript rounds this number, so omit it there."
    return ""


async def find_streamed_chat(slots: Slots, named: ChannelId, client_msg_no: str, message_id: int) -> ChannelId | None:
    """Find the chat or thread in which a user has received a message with this client_msg_no.

    named: as its sender names it, by that user. message_id: 0 if it is unknown.

    Any sender can choose the same number, so the newest streamed message counts. Raises RequestRefused if another
    stream is still being written, because its text would reach the newer message's sender.

    It searches all chats of the user each time: a cache of one node would be missing on the others.
    """
    candidates, time_slice = [], TimeSlice()
    chat, thread = home_of(named), thread_of(named)
    async for slot, parts in slots.scan_pages(channels_of, _CONVERSATIONS_PER_SLICE, uid=chat.id):
        for part in parts:
            if (channel := channel_of_part(part)).type != chat.type:
                continue
            if thread is not None:
                channel = thread.with_parent_id(channel.id)
            state = slots.local_slot_state(slot)
            sender, found_id = sender_by_client_number(state, channel_part(channel), client_msg_no)
            if sender and shown_id(channel, sender) == named.id:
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
    if (message := message_of_events(state, part, client_msg_no)) is None:
        rank = _Rank.NOT_STORED
    else:
        rank = _Rank.STREAMED if message.setting & SETTING_STREAM else _Rank.NOT_STREAMED
    stream = read_event_meta(state, part, client_msg_no, content_limit_bytes=0, include_hidden=True)
    is_being_written = stream is not None and not stream.finished and any(not view.lane.ended for view in stream.lanes)
    return _Candidate(rank, message_id, channel, is_being_written)
