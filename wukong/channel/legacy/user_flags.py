"""A user's flags in formats 1 and 2 (versions 0.1 and 0.2), where other slots get only the send ban, without an end."""

from wukong.channel.commands import PutCopy
from wukong.channel.copies import ALL_SLOTS, COPY_USER, propagate
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import USER_SEND_BAN, Head
from wukong.channel.state import State
from wukong.constants import PERSON


def copy_send_ban(state: State, channel: ChannelId, head: Head) -> int:
    """After the flags of a user's record were set, copy their send ban. Returns the copy's version, 0 for none."""
    if channel.type != PERSON or not (head.send_ban or head.flags_version):
        return 0
    # Repeated requests copy again, because the first copies may still be on their way and the caller waits for the
    # returned version.
    version = head.flags_version = state.next_version()
    value = bytes((USER_SEND_BAN if head.send_ban else 0,))
    propagate(state, version, ALL_SLOTS, PutCopy(COPY_USER, version, [channel.id], value))
    return version
