"""Command messages that tell apps made for TangSengDaoDao about changes and read chats (`wukong.appCommands`)."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import msgspec

from wukong.api.data.slots import Slots
from wukong.channel.commands import SendMessage
from wukong.channel.messages.changes import read_pins
from wukong.channel.messages.views.chat_view import view_of
from wukong.channel.messages.views.dialects import STORED
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, home_of, shown_id, stored_channel, thread_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.users.conversation_reads import read_conversation
from wukong.channel.users.presence import is_online
from wukong.constants import NO_PERSIST, PERSON, SYNC_ONCE
from wukong.errors import Unavailable

log = logging.getLogger(__name__)

_COMMAND_PAYLOAD_TYPE = 99


class AppCommands:
    """Sends commands that tell older apps of edits, recalls, erasures, reactions, pins and reads, if enabled."""

    def __init__(self, slots: Slots, *, is_enabled: bool) -> None:
        self._slots = slots
        self._is_enabled = is_enabled

    async def announce_changes(self, channel: ChannelId, sender: str, name: str = "syncMessageExtra") -> None:
        """After an edit, erasure, reaction or pin, send connected apps the command `name`, so that they fetch it."""
        await self._send(channel, sender, NO_PERSIST, "", {"cmd": name})

    async def announce_pins(self, channel: ChannelId, sender: str) -> None:
        """After a pin has begun or ended, make connected apps fetch the pins."""
        # Apps keep the list of pins apart from `is_pinned` of each message.
        for name in ("syncPinnedMessage", "syncMessageExtra"):
            await self.announce_changes(channel, sender, name)

    @asynccontextmanager
    async def announcing_ended_pins(self, channel: ChannelId) -> AsyncIterator[None]:
        """Surround a recall, erasure or deletion of messages, and announce the channel's pins if one has ended."""
        part = channel_part(channel)
        before = read_pins(self._slots.local_state(channel.id), part) if self._is_enabled else []
        # Retention may delete the message, whose sender names a chat of two.
        pinned = self._slots.local_message(channel, before[0].seq) if before else None
        yield
        if pinned is not None and set(before) - set(read_pins(self._slots.local_state(channel.id), part)):
            await self.announce_pins(channel, pinned.from_uid)

    async def announce_recall(self, channel: ChannelId, message: Message, revoker: str) -> None:
        """Make apps remove a message that was recalled or erased. Stored, for the apps that are offline."""
        content = {"cmd": "messageRevoke", "param": {"message_id": str(message.message_id)}}
        # A thread has no command messages, and apps find the message by its id.
        channel = home_of(channel)
        # In a chat of two, apps take the sender for the name of the chat.
        is_outsider = channel.type == PERSON and revoker not in channel.id.split("@")
        sender = message.from_uid if is_outsider else revoker
        await self._send(channel, sender, 0, f"revoke-{message.message_id}", content)

    async def announce_read(self, channel: ChannelId, uid: str) -> None:
        """After a user has read a chat, send its unread count to their connected devices. The others get it by sync."""
        if not self._is_enabled:
            return
        # The read is stored already, and a sync tells the devices as well.
        with suppress(Unavailable):
            if not is_online(await self._slots.read(uid), uid):
                return
            state, system_uid = self._slots.local_state(channel.id), self._slots.settings.system_uid
            view = view_of(state, channel, uid, STORED)
            unread = read_conversation(view).unread if view.is_listable else 0
            param = {"channel_id": shown_id(channel, uid), "channel_type": channel.type, "unread": unread}
            own_chat = stored_channel(uid, PERSON, system_uid)
            await self._send(own_chat, system_uid, NO_PERSIST, "", {"cmd": "unreadClear", "param": param})

    async def _send(self, channel: ChannelId, sender: str, flags: int, number: str, content: dict[str, Any]) -> None:
        if not self._is_enabled or thread_of(channel) is not None:
            return
        payload = msgspec.json.encode({"type": _COMMAND_PAYLOAD_TYPE, **content})
        try:
            await self._slots.execute(
                channel.id, SendMessage(channel, True, sender, payload, number, flags | SYNC_ONCE, trusted=True)
            )
        except Unavailable as error:
            # The change itself is stored, and apps fetch it when the chat is opened.
            log.warning(
                "clients may have missed the command message %s: %s; they fetch the change when the chat is opened",
                content["cmd"],
                error,
            )
