"""The call `conversations`: the whole list in the form of /conversation/sync, for clients that do not know `sync`."""

import math

from msgspec.structs import replace

from wukong.api.chats.conversation_shapes import SyncVersions, shape_conversation, with_begin_seq
from wukong.api.data.chat_order import newest_chats
from wukong.api.data.chat_views import ChatViews
from wukong.api.user_calls.answers import AnswerList, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Fields, Number
from wukong.channel.messages.views.chat_view import ChatView
from wukong.channel.messages.views.dialects import CALLS
from wukong.channel.schema.ids import shown_id, stored_channel
from wukong.channel.shapes import ConversationShape
from wukong.channel.users.conversation_reads import read_conversation
from wukong.constants import PERSON
from wukong.limits import SECOND_MS


class ConversationsFields(Fields, kw_only=True):
    since: Number | None = None


async def conversations(call: Call, fields: ConversationsFields) -> list[ConversationShape]:
    """The listed chats that have a message, newest first."""
    slots, uid, limit = call.slots, call.uid, call.chats.list_limit_count
    await call.check_user()
    versions, page = SyncVersions(await slots.read_all_before()), AnswerList[ConversationShape](limit, math.inf)
    views = ChatViews(slots, uid, CALLS, call.has_blocked, is_for_sync=True)
    chats = await newest_chats(views, _time_if_it_has_a_message, count=limit)
    # This call lists the chat with the system account last.
    system_chat = slots.chat_of(stored_channel(slots.settings.system_uid, PERSON, uid))
    chats.sort(key=lambda chat: chat == system_chat)
    await slots.prefetch.newest_messages(uid, chats)
    for view in views.with_last_messages(chats):
        channel = view.channel
        # While other tasks ran, the user may have left.
        if not view.is_listed or not (conversation := read_conversation(view)).messages:
            continue
        recents = [shape_for_user(slots, channel, conversation.messages[0], uid)]
        version_ms = versions.version_ms(view, conversation)
        shape = shape_conversation(view, conversation, shown_id(channel, uid), recents, version_ms)
        shape = with_begin_seq(shape, view, fields.since) if fields.since else shape
        await page.add(replace(shape, version=str(shape.version)))
    return page.items


def _time_if_it_has_a_message(view: ChatView) -> int | None:
    return view.activity_s * SECOND_MS if view.lists_message_after(0) else None
