"""The call `conversations`: the whole list in the form of /conversation/sync, for clients that do not know `sync`."""

import math

from msgspec.structs import replace

from wukong.api.chats.conversation_shapes import SyncVersions, shape_conversation, with_begin_seq
from wukong.api.data.chat_order import newest_chats
from wukong.api.user_calls.answers import AnswerList, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Fields, Number
from wukong.channel.messages.views.dialects import CALLS
from wukong.channel.schema.ids import shown_id, stored_channel
from wukong.channel.shapes import ConversationShape
from wukong.channel.users.conversation_reads import read_conversation
from wukong.constants import PERSON


class ConversationsFields(Fields, kw_only=True):
    since: Number | None = None


async def conversations(call: Call, fields: ConversationsFields) -> list[ConversationShape]:
    """The listed chats that have a message, newest first."""
    slots, uid, limit = call.slots, call.uid, call.chats.list_limit_count
    await call.check_user()
    versions, page = SyncVersions(await slots.read_all_before()), AnswerList[ConversationShape](limit, math.inf)
    channels = await newest_chats(slots, uid, CALLS, count=limit, seq_filter=lambda *_: 0)
    # This call lists the chat with the system account last.
    channels.sort(key=lambda channel: channel == stored_channel(slots.settings.system_uid, PERSON, uid))
    await slots.prefetch.newest_messages(uid, map(slots.chat_of, channels))
    for channel in channels:
        view = call.local_access(channel)
        view.is_blocked = call.has_blocked
        # While other tasks ran, the user may have left.
        if not view.is_listed or not (conversation := read_conversation(view)).messages:
            continue
        recents = [shape_for_user(slots, channel, conversation.messages[0], uid)]
        version_ms = versions.version_ms(view, conversation)
        shape = shape_conversation(view, conversation, shown_id(channel, uid), recents, version_ms)
        shape = with_begin_seq(shape, view, fields.since) if fields.since else shape
        await page.add(replace(shape, version=str(shape.version)))
    return page.items
