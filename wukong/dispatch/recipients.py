"""Decides who gets a message, and which sender and channel the recipients see.

Explicit recipients are stored with the message. Others follow from the channel's id, and members come from the audience
index at the message's position in the log.
"""

from collections.abc import Iterable

import msgspec

from wukong.channel.schema.effects import EventPush, FanOut
from wukong.channel.schema.ids import ChannelId, implicit_members, peer_of, shown_id, split_pair
from wukong.constants import AGENT, CMD_SUFFIX, GROUP, NO_PERSIST, PERSON, RED_DOT, SYNC_ONCE, SYSTEM_UID

_PUSHED_FLAGS = NO_PERSIST | RED_DOT | SYNC_ONCE


def non_member_recipients(channel: ChannelId, explicit: Iterable[str] | None) -> Iterable[str]:
    """The users who get a message regardless of membership: its explicit recipients, or those in the channel's id."""
    if explicit is not None:
        return explicit
    return () if channel.type == GROUP else implicit_members(channel)


def includes_members(channel: ChannelId, explicit: Iterable[str] | None) -> bool:
    """Whether a message goes to the channel's members: not with explicit recipients, nor in person or agent chats."""
    return explicit is None and channel.type not in (PERSON, AGENT)


def recv_fields_for_others(effect: FanOut, *, follows_v3: bool = False) -> tuple[str, str, int]:
    """Return (from_uid, channel_id, flags) of the RECV for all users but the sender.

    follows_v3: name the system account, and add no suffix to the channel of a command."""
    message, channel = effect.message, effect.channel
    from_uid = "" if message.from_uid == SYSTEM_UID and not follows_v3 else message.from_uid
    flags = message.flags & _PUSHED_FLAGS
    if channel.type == PERSON:
        # The receiver sees the sender as the channel.
        return from_uid, from_uid, flags
    if channel.type == AGENT:
        return from_uid, split_pair(channel.id)[1], flags
    if effect.reach is not None and (parent := effect.reach.parent).type == PERSON:
        return from_uid, shown_id(channel, peer_of(parent.id, message.from_uid)), flags
    if message.recipients is not None and effect.is_cmd and not follows_v3:
        return from_uid, channel.id + CMD_SUFFIX, flags
    return from_uid, channel.id, flags


def recv_fields_for_sender(effect: FanOut, *, follows_v3: bool = False) -> tuple[str, str, int]:
    """Return (from_uid, channel_id, flags) of the RECV for the sender's other devices: without a red dot."""
    from_uid, channel_id, flags = recv_fields_for_others(effect, follows_v3=follows_v3)
    if effect.channel.type == PERSON:
        peer = peer_of(effect.channel.id, effect.message.from_uid)
        channel_id = from_uid if peer == effect.message.from_uid else peer
    elif effect.reach is not None:
        channel_id = shown_id(effect.channel, effect.message.from_uid)
    return from_uid, channel_id, flags & ~RED_DOT


class _EventData(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    client_msg_no: str
    channel_id: str
    channel_type: int
    from_uid: str
    message_id: int | str
    event_key: str
    msg_event_seq: int
    stream_status: str
    visibility: str = ""
    payload: msgspec.Raw | None = None
    text_offset: int | None = None


class _V3EventData(_EventData, frozen=True, gc=False, kw_only=True):
    event_id: str
    event_type: str
    timestamp: int
    message_seq: str | None = None


_encode_data = msgspec.json.Encoder().encode


def encode_event_data(effect: EventPush, channel_id: str, text_offset: int | None = None) -> bytes:
    """Encode the JSON data of an EVENT that updates a streamed message."""
    return _encode_data(_event_data(effect, channel_id, effect.message_id, text_offset))


def encode_v3_event_data(effect: EventPush, channel_id: str, message_seq: int | None) -> bytes:
    """As `encode_event_data`, with the fields that apps of WuKongIM v3 read. message_seq: None if it is not stored."""
    return _encode_data(
        _V3EventData(
            *msgspec.structs.astuple(_event_data(effect, channel_id, str(effect.message_id), effect.text_offset)),
            event_id=effect.event_id,
            event_type=effect.event_type,
            timestamp=effect.occurred_at,
            message_seq=None if message_seq is None else str(message_seq),
        )
    )


def _event_data(effect: EventPush, channel_id: str, message_id: int | str, text_offset: int | None) -> _EventData:
    return _EventData(
        effect.client_msg_no,
        channel_id,
        effect.channel.type,
        effect.from_uid,
        message_id,
        effect.event_key,
        effect.seq,
        effect.status,
        effect.visibility,
        msgspec.Raw(effect.payload) if effect.payload else None,
        text_offset,
    )
