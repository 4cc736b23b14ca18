"""The call `commands`: the command messages that a user has not acknowledged."""

import math

import msgspec

from wukong.api.user_calls.answers import ANSWER_LIMIT_BYTES, MESSAGES_LIMIT_COUNT, AnswerList, with_text_ids
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Fields, Switch
from wukong.channel.schema.ids import shown_id
from wukong.channel.shapes import MessageShape, shape_message
from wukong.constants import PERSON


class CommandsFields(Fields, kw_only=True):
    acknowledge: Switch = None


async def commands(call: Call, fields: CommandsFields) -> list[MessageShape]:
    """A page of command messages, after acknowledging the previous page on request."""
    await call.check_user()
    pages, slots = call.chats.commands, call.slots
    if pages is None:
        return []
    if fields.acknowledge:
        await pages.acknowledge_last_page(call.uid)
    # The page is cut while it is read, because the next acknowledgement covers all that was read.
    page = AnswerList[MessageShape](MESSAGES_LIMIT_COUNT, math.inf)
    for message, channel in await pages.read_page(call.uid, MESSAGES_LIMIT_COUNT, ANSWER_LIMIT_BYTES):
        name = shown_id(channel, call.uid)
        is_system_chat = channel.type == PERSON and name == slots.settings.system_uid
        shape = with_text_ids(shape_message(channel, message, slots.settings, is_cmd=True))
        await page.add(msgspec.structs.replace(shape, channel_id="" if is_system_chat else name))
    return page.items
