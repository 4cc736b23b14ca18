"""The call `commands`: the command messages that a program has missed, or that the user has not acknowledged."""

import math
from typing import Annotated

import msgspec

from wukong.api.chats.command_reader import CommandReader
from wukong.api.user_calls.answers import ANSWER_LIMIT_BYTES, MESSAGES_LIMIT_COUNT, AnswerList, with_text_ids
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Fields, MessageId, Switch
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.channel.shapes import MessageShape, shape_message
from wukong.constants import PERSON
from wukong.limits import MAX_SLOT_COUNT
from wukong.protocol.command_cursor import CommandCursor


class CommandsFields(Fields, kw_only=True):
    since: MessageId | None = None
    after: Annotated[list[MessageId], msgspec.Meta(max_length=2 * MAX_SLOT_COUNT)] | None = None
    unread: Switch = None
    received: Switch = None
    acknowledge: Switch = None


class CommandShape(MessageShape, frozen=True, gc=False):
    acknowledged: Annotated[
        bool | msgspec.UnsetType, "Only with `since`: whether a device of the user has acknowledged it"
    ] = msgspec.UNSET


async def commands(call: Call, fields: CommandsFields) -> list[CommandShape]:
    """A page of command messages, after acknowledging earlier ones on request."""
    await call.check_user()
    pages = call.chats.commands
    if pages is None:
        return []
    if fields.acknowledge:
        await pages.acknowledge_last_page(call.uid)
    # The page is cut while it is read, because the next acknowledgement covers all that was read.
    page = AnswerList[CommandShape](MESSAGES_LIMIT_COUNT, math.inf)
    # A back end that has hidden a whole page repeats the call with `acknowledge`, and needs another page.
    if fields.since is None or fields.acknowledge:
        for message, channel in await pages.read_page(call.uid, MESSAGES_LIMIT_COUNT, ANSWER_LIMIT_BYTES):
            await page.add(_shape(call, message, channel, msgspec.UNSET))
        return page.items
    cursor = CommandCursor(int(fields.since), bool(fields.unread)).after(map(int, fields.after or ()))
    await call.slots.read_all()
    reader = CommandReader(call.slots, call.uid, cursor)
    if fields.received:
        await reader.acknowledge()
    for command in await reader.read_page(MESSAGES_LIMIT_COUNT, ANSWER_LIMIT_BYTES):
        await page.add(_shape(call, *command))
    return page.items


def _shape(call: Call, message: Message, channel: ChannelId, acknowledged: bool | msgspec.UnsetType) -> CommandShape:
    name, settings = shown_id(channel, call.uid), call.slots.settings
    is_system_chat = channel.type == PERSON and name == settings.system_uid
    shape = with_text_ids(shape_message(channel, message, settings, is_cmd=True))
    shape = msgspec.structs.replace(shape, channel_id="" if is_system_chat else name)
    return CommandShape(**msgspec.structs.asdict(shape), acknowledged=acknowledged)
