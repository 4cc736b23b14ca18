"""The request to a bot's program: a stored message as JSON."""

from hashlib import blake2b
from typing import Annotated

import msgspec

from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.constants import NO_PERSIST, SYNC_ONCE
from wukong.pre_send_hooks.messages import MessageBody


class BotQuestion(MessageBody, frozen=True, gc=False, kw_only=True):
    """JSON body that a bot's program receives: the message to answer. The OpenAPI document uses this name."""

    to_uid: Annotated[str, "The user for whom the program answers"]
    message_id: Annotated[int, "Unique id of the message. JavaScript rounds this number, so use message_idstr there"]
    message_idstr: Annotated[str, "message_id as a string"]
    message_seq: Annotated[int, "The message's position in the channel or thread; 0 if it is not stored"]
    timestamp: Annotated[int, "When it was sent, in unix seconds"]


encode_question = msgspec.json.Encoder().encode


def build_question(uid: str, channel: ChannelId, message: Message) -> BotQuestion:
    """Build the JSON body that asks a bot's program or plugin to answer a message."""
    return BotQuestion(
        from_uid=message.from_uid,
        channel_id=shown_id(channel, message.from_uid),
        channel_type=channel.type,
        client_msg_no=message.client_msg_no,
        no_persist=int(bool(message.flags & NO_PERSIST)),
        sync_once=int(bool(message.flags & SYNC_ONCE)),
        payload=message.payload,
        to_uid=uid,
        message_id=message.message_id,
        message_idstr=str(message.message_id),
        message_seq=message.message_seq,
        timestamp=message.timestamp,
    ).in_parent(channel)


def reply_client_msg_no(uid: str, message_id: int) -> str:
    """Derive the `client_msg_no` of a bot's answer. It is also the id of the request, and the same for each attempt."""
    return blake2b(f"{message_id} {uid}".encode(), digest_size=16).hexdigest()
