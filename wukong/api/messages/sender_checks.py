"""The check of a sender's permissions in /message/send, which only WuKongIM v3 makes."""

from typing import Final

from wukong.channel import permissions
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.constants import AGENT, CUSTOMER_SERVICE, GROUP, INFO, PERSON, VISITORS

# In other types, v3 lets every user send who is not muted.
_TYPES_WITH_CHECKS: Final = (PERSON, GROUP, CUSTOMER_SERVICE, INFO, VISITORS, AGENT)


def is_trusted(channel_type: int) -> bool:
    """Whether the sender need not be a member of a channel of this type or pass its lists."""
    return channel_type not in _TYPES_WITH_CHECKS


def refusal_before_log(state: State, channel: ChannelId, sender: str, now_ms: int) -> int:
    """The reason code for what format 15 does not check in commands and in trusted messages; 0 if there is none."""
    part = channel_part(channel)
    head = state.peek_head(part)
    if not permissions.is_system(state, sender):
        if sender in state.send_banned and not 0 < state.send_banned[sender] <= now_ms:
            return permissions.SEND_BAN
        if (mute := permissions.channel_mute_of(state, part, sender)) is not None and not mute.is_expired(now_ms):
            return permissions.SEND_BAN
        if head is not None and head.ban and channel.type == GROUP:
            return permissions.BAN
    return permissions.DISBAND if head is not None and head.disband else 0
