"""The call `conversations`: the whole list in the form of /conversation/sync, for clients that do not know `sync`."""

import math
from collections.abc import AsyncIterator

from msgspec.structs import replace

from wukong.api.user_calls.answers import AnswerList, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Fields, Number
from wukong.api.users.conversations import NS_PER_S, ByChannelsBody, ChannelKey, ConversationSyncBody
from wukong.channel.ids import stored_channel
from wukong.channel.messages.access import Action
from wukong.channel.shapes import ConversationShape
from wukong.constants import PERSON


class ConversationsFields(Fields, kw_only=True):
    since: Number | None = None


async def conversations(call: Call, fields: ConversationsFields) -> list[ConversationShape]:
    """The listed chats that have a message."""
    await call.check_user()
    page = AnswerList[ConversationShape](call.components.list_limit_count, math.inf)
    async for shape in _read_conversations(call, fields.since or 0):
        channel = stored_channel(shape.channel_id, shape.channel_type, call.uid)
        message = call.slots.local_message(channel, shape.last_msg_seq) if shape.recents else None
        if message is not None and call.local_access(channel).may(Action.LIST):
            recents = [shape_for_user(call.slots, channel, message, call.uid)]
            await page.add(replace(shape, version=str(shape.version), recents=recents))
    return page.items


async def _read_conversations(call: Call, since_s: int) -> AsyncIterator[ConversationShape]:
    routes = call.components.conversations
    body = ConversationSyncBody(call.uid, msg_count=1, begun_since=since_s * NS_PER_S, event_summary_mode="basic")
    async for shape in routes.sync(body):
        yield shape
    # That route leaves out the chat with the system account.
    system_chat = ChannelKey(call.slots.settings.system_uid, PERSON)
    async for shape in routes.sync_by_channels(ByChannelsBody(call.uid, [system_chat], msg_count=1)):
        yield shape
