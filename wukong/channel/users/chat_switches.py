"""The switches that a user can turn on for a chat, such as `muted`. preferences.py has their rule."""

from collections.abc import Mapping
from typing import Final

from wukong.channel.commands import CHECK_NONE, SetChat
from wukong.channel.ids import ChannelId

CHAT_SWITCHES: Final[Mapping[str, str]] = {
    "muted": "The user wants no notifications of the chat's messages.",
    "pinned": "The chat is at the top of the user's list.",
    "archived": "The user has put the chat into their archive, where it stays when a new message arrives.",
}
"""Name -> description. apply accepts any name, so a further switch needs no new format."""


def build_set_chat(channel: ChannelId, uid: str, switches: Mapping[str, bool], check: int = CHECK_NONE) -> SetChat:
    """Make the command that sets these switches. Only with others than `muted` and `pinned` does it need format 10."""
    others = dict(switches)
    muted, pinned = others.pop("muted", None), others.pop("pinned", None)
    return SetChat(channel, uid, muted, pinned, check, sorted(others.items()))
