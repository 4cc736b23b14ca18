"""The request fields with which routes name a stored message that they change."""

import re
from typing import Annotated, Final

from wukong.api.channels.channels import ChannelBody
from wukong.api.chats.actor import refusal
from wukong.api.data.channel_names import check_channel_type, log_for_user
from wukong.api.http.fields import Required
from wukong.api.http.request import CHANNEL_ID_MISSING, refuse_if, require
from wukong.api.http.route import EXAMPLE_GROUP
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import (
    NOT_UPDATABLE,
)
from wukong.channel.schema.rows import Settings
from wukong.constants import PERSON

EXAMPLE_MESSAGE: Final = {**EXAMPLE_GROUP, "login_uid": "alice", "message_id": "2003124412340256768"}

_DECIMAL: Final = re.compile("0|[1-9][0-9]{0,19}")


class ChangedMessageBody(ChannelBody):
    login_uid: Annotated[
        str,
        "uid of the user who makes the change. Required in a one-to-one chat, where channel_id is the other user's uid",
    ] = ""
    message_id: Annotated[str, Required("The message's id as a string (its message_idstr)")] = ""


def changed_message(body: ChangedMessageBody, settings: Settings) -> tuple[ChannelId, int]:
    """The channel and the id of the message that a request wants to change. Raises RequestRefused."""
    require(body.channel_id, CHANNEL_ID_MISSING)
    refuse_if(body.channel_type == PERSON and not body.login_uid.strip(), "login_uid is required for a one-to-one chat")
    message_id = read_decimal(body.message_id, "message_id")
    refuse_if(not message_id, "message_id must be the id of a message, not 0")
    channel, is_cmd = log_for_user(body.channel_id, check_channel_type(body.channel_type), body.login_uid, settings)
    if is_cmd:
        raise refusal(NOT_UPDATABLE)
    return channel, message_id


def read_decimal(text: str, name: str) -> int:
    """Parse a request's field with an unsigned 64-bit number as text. Raises RequestRefused, which names the field."""
    refuse_if(
        not _DECIMAL.fullmatch(text) or int(text) >= 1 << 64, f'{name} must be a number in a string, such as "12"'
    )
    return int(text)
