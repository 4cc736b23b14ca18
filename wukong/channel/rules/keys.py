"""Keys that several rules declare for the prefetch (docs/design/state.md, "Reads from disk")."""

from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import HEAD, MEMBER, channel_part


def head_and_member(channel: ChannelId, uid: str) -> list[bytes]:
    """The keys of a channel's head, and of a user's row in it."""
    part = channel_part(channel)
    return [HEAD + part, MEMBER + part + uid.encode()]
