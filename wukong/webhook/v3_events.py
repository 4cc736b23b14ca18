"""How webhook events differ with `wukong.apiVersion: 3`."""

from msgspec.structs import replace

from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.channel.shapes import MessageShape
from wukong.constants import SYNC_ONCE


def with_stored_names(shape: MessageShape, channel: ChannelId, settings: Settings, *, is_cmd: bool) -> MessageShape:
    """v3 names a chat of two by both uids, and the system account by its uid."""
    if not settings.follows_v3:
        return shape
    channel_id = channel.id + (settings.cmd_suffix if is_cmd else "")
    return replace(shape, channel_id=channel_id, from_uid=shape.from_uid or settings.system_uid)


def skips_offline_event(message: Message, settings: Settings, *, is_cmd: bool) -> bool:
    """v3 sends no msg.offline for commands and for messages that are not stored."""
    return settings.follows_v3 and (is_cmd or bool(message.flags & SYNC_ONCE) or not message.message_seq)


def names_only_followers(settings: Settings) -> bool:
    """v3 has no followers, so its msg.offline for a reply names all members of the chat."""
    return not settings.follows_v3


def counts_every_session(settings: Settings) -> bool:
    """For v3, a user with any connection is online, whatever its device level."""
    return settings.follows_v3
