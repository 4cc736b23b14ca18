"""Routes with which a back end fetches and acknowledges the command messages of a user."""

from collections.abc import Iterator, Sequence
from itertools import batched, groupby
from operator import itemgetter
from typing import Annotated, Final, cast

import msgspec

from wukong.api.chats.command_pages import CommandPages
from wukong.api.data.slots import Slots, check_id, refuse_thread
from wukong.api.http import responses
from wukong.api.http.body import Int, Uint8, Uint64
from wukong.api.http.fields import CHANNEL_ID, CHANNEL_TYPE, Required
from wukong.api.http.request import refuse_if, require
from wukong.api.http.route import EXAMPLE_GROUP, OK, Ok, post
from wukong.channel.messages.views.dialects import V3, Dialect
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, peer_of
from wukong.channel.shapes import MessageShape, shape_messages
from wukong.limits import MIB

# Limits of the messages that are encoded without a pause.
_PIECE_MESSAGES: Final = 100
_PIECE_BYTES: Final = MIB


class SyncBody(msgspec.Struct):
    uid: Annotated[str, Required("The user who receives the command messages")] = ""
    message_seq: Annotated[Uint64, "No effect, because the server stores which command messages were acknowledged"] = 0
    limit: Annotated[Int, "Maximum number of command messages: 200 by default, at most 1,000"] = 0


class SyncAckBody(msgspec.Struct):
    uid: Annotated[str, Required("The user who received the command messages")] = ""
    last_message_seq: Annotated[
        Uint64,
        Required(
            "message_seq of the last command message in the response from /message/sync. This acknowledges the whole "
            "response"
        ),
    ] = 0


class CommandBindingBody(msgspec.Struct):
    uid: Annotated[str, "The user who receives the command messages"] = ""
    uids: Annotated[list[str], "Several such users, instead of `uid`"] = []
    channel_id: Annotated[str, CHANNEL_ID] = ""
    channel_type: Annotated[Uint8, CHANNEL_TYPE] = 0
    subscribers: Annotated[list[str], "The recipients of command messages that are sent without a channel"] = []


class CommandSync:
    def __init__(self, slots: Slots, pages: CommandPages) -> None:
        self._slots = slots
        self._pages = pages

    @post("/message/sync", example={"uid": "bob", "limit": 100}, is_routine=True)
    async def sync(self, body: SyncBody, dialect: Dialect) -> Iterator[MessageShape]:
        """Get the command messages that a user has not acknowledged.

        Each response is in the order of sending, and so are the messages of one channel across responses. A later
        response can contain older messages of other channels.
        """
        require(body.uid, "用户uid不能为空！")
        refuse_if(body.limit < 0, "limit不能为负数！")
        commands = await self._pages.read_page(check_id(body.uid), body.limit, skips_disbanded=dialect is V3)
        largest_bytes = max([len(message.payload) for message, _ in commands], default=0)
        pieces = batched(commands, min(_PIECE_MESSAGES, 1 + _PIECE_BYTES // (1 + largest_bytes)))
        # Each encoded piece stands for its messages.
        return cast(Iterator[MessageShape], (self._encode(piece, body.uid, dialect) for piece in pieces))

    def _encode(self, commands: Sequence[tuple[Message, ChannelId]], uid: str, dialect: Dialect) -> msgspec.Raw:
        settings, shapes = self._slots.settings, []
        for channel, run in groupby(commands, key=itemgetter(1)):
            messages = map(itemgetter(0), run)
            if dialect.names_peer:
                # Also without the suffix of command messages.
                shapes += shape_messages(channel, messages, settings, dialect, peer_of(channel.id, uid))
            else:
                shapes += shape_messages(channel, messages, settings, dialect, is_cmd=True)
        return responses.encode_items(shapes)

    @post("/message/syncack", example={"uid": "bob", "last_message_seq": 1}, is_routine=True)
    async def acknowledge(self, body: SyncAckBody) -> Ok:
        """Acknowledge the command messages in the last response from /message/sync."""
        require(body.uid, "用户UID不能为空！")
        refuse_if(body.last_message_seq == 0, "最后一次messageSeq不能为0！")
        await self._pages.acknowledge_last_page(check_id(body.uid))
        return OK


class DisabledCommandSync:
    """Routes of CommandSync on servers where it is switched off: they answer, but do nothing."""

    @post("/message/sync", body=SyncBody, example={"uid": "bob"}, is_routine=True)
    async def sync(self, dialect: Dialect) -> list[MessageShape]:
        """Always an empty list: command synchronization is switched off."""
        return []

    @post("/message/syncack", body=SyncAckBody, example={"uid": "bob", "last_message_seq": 1}, is_routine=True)
    async def acknowledge(self) -> Ok:
        """Does nothing: command synchronization is switched off."""
        return OK


class CommandBindings:
    """Routes that back ends of WuKongIM v3 call. /message/sync needs no binding: it reads all channels of a member."""

    @post("/message/cmd/bind", example={**EXAMPLE_GROUP, "uid": "bob"}, is_change=False)
    async def bind(self, body: CommandBindingBody) -> Ok:
        """Has no effect, because members receive a channel's command messages without a binding."""
        refuse_thread(ChannelId(body.channel_type, body.channel_id))
        return OK

    @post("/message/cmd/unbind", example={**EXAMPLE_GROUP, "uid": "bob"}, is_change=False)
    async def unbind(self, body: CommandBindingBody) -> Ok:
        """Has no effect.

        To stop a user from receiving a channel's command messages, remove the user from the channel.
        """
        refuse_thread(ChannelId(body.channel_type, body.channel_id))
        return OK
