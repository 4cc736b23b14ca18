"""Versions of send bans, which let a back end change a ban only if it is still as the back end read it.

A send ban is the flag `send_ban` of a channel or user, whichever request sets it. Its version is odd while the ban is
in force. A row has the version that earlier bans have reached, so a mute that expires needs no write.
"""

from typing import NamedTuple

from wukong.channel.permissions import restrictions_of
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import EXTRAS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.constants import PERSON

_VERSIONS_PER_BAN = 2


class SendBan(NamedTuple):
    """Whether a channel or user has a send ban in force, and the number of times that this has changed."""

    on: bool
    version: int


def read_send_ban(state: State, channel: ChannelId, head: Head | None, now_ms: int) -> SendBan:
    """Read the send ban of a channel, or with type 1 and a uid that of a user, as it is at now_ms."""
    base = _base_version(state, channel)
    if head is None or not head.send_ban:
        return SendBan(False, base)
    term = restrictions_of(state, channel.id).mute if channel.type == PERSON else None
    if term is not None and term.is_expired(now_ms):
        return SendBan(False, base + _VERSIONS_PER_BAN)
    return SendBan(True, base + 1)


def version_before_change(state: State, channel: ChannelId) -> int:
    """Read a send ban's version before a command changes flags, for `keep_version_rising`. 0 if it cannot fall."""
    if state.settings.format < EXTRAS_FORMAT:
        return 0
    head = state.head(channel_part(channel))
    return read_send_ban(state, channel, head, state.now_ms).version if head is not None and head.send_ban else 0


def keep_version_rising(state: State, channel: ChannelId, before: int) -> None:
    """After a command changed flags, keep the send ban's version from falling if it lifted a ban or replaced one.

    A replaced ban counts only if it had expired."""
    if before and read_send_ban(state, channel, state.head(channel_part(channel)), state.now_ms).version < before:
        base = _base_version(state, channel) + _VERSIONS_PER_BAN
        state.put(row_keys.SEND_BAN_VERSION + channel_part(channel), base.to_bytes(8, "big"))


def _base_version(state: State, channel: ChannelId) -> int:
    return int.from_bytes(state.get(row_keys.SEND_BAN_VERSION + channel_part(channel)) or b"", "big")
