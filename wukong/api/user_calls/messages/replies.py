"""The call `replies`: the replies in all threads of a chat that were sent to the user after an id."""

from functools import partial
from typing import Annotated

import msgspec

from wukong.api.http.request import refuse_if
from wukong.api.messages.extras import MessageExtras
from wukong.api.user_calls.answers import EPOCH, MESSAGES_LIMIT_COUNT, AnswerList, page_limit_bytes, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import MessageId, Number, ReadFields
from wukong.api.user_calls.messages.former_members import shape_for_former_member
from wukong.api.user_calls.threads.summaries import ChatThreads
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.threads.feeds import LoggedReply, logged_replies
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.shapes import MessageShape


class RepliesFields(ReadFields, kw_only=True):
    after: MessageId
    limit: Number | None = None


class RepliesAnswer(msgspec.Struct):
    messages: Annotated[list[MessageShape], "In the order of their ids, which is the order in which they were pushed"]
    after: Annotated[str, "For the next call: the user has all replies up to this id"]
    more: Annotated[bool, "Whether further replies may follow. The page can be empty nevertheless"]
    epoch: Annotated[str, EPOCH]


async def replies(call: Call, fields: RepliesFields) -> RepliesAnswer:
    """A page of replies, without those from the user's absences."""
    refuse_if(bool(fields.thread_root_message_id), "to read one thread, use the call `history`")
    reader, epoch = ChatThreads(call, (await call.open_chat(fields)).channel), str(call.epoch)
    limit, after_id = min(fields.limit or MESSAGES_LIMIT_COUNT, MESSAGES_LIMIT_COUNT), int(fields.after)
    chat, entries = reader.chat, list[LoggedReply]()
    for ids in chat.reply_ids:
        if len(entries) <= limit and ids[-1] > after_id:
            wanted = range(max(ids.start, after_id + 1), ids.stop)
            entries += logged_replies(chat.state, chat.part, wanted, limit + 1 - len(entries))
    end_id = max(after_id, chat.last_reply_id)
    page = AnswerList[MessageShape](limit, page_limit_bytes(fields.page_bytes))
    for count, entry in enumerate(entries):
        if page.is_full or count == limit:
            return RepliesAnswer(page.items, str(after_id), more=True, epoch=epoch)
        if (shape := await call.slots.prefetch.read(partial(_read_reply, call, reader, fields, entry))) is not None:
            await page.add(shape)
        after_id = entry.message_id
    return RepliesAnswer(page.items, str(end_id), more=False, epoch=epoch)


def _read_reply(call: Call, reader: ChatThreads, fields: RepliesFields, entry: LoggedReply) -> MessageShape | None:
    """None if the reply is deleted, or its thread doesn't exist for the user."""
    chat, channel = reader.chat, reader.channel_of(entry.root_id)
    message = stored_message(chat.state, channel_part(channel), False, entry.seq)
    visibility = visibility_of(chat.state, channel, call.uid)
    if message is None or not visibility.includes(message):
        return None
    if not chat.is_member:
        return shape_for_former_member(call.slots, channel, message, call.uid, visibility)
    return shape_for_user(call.slots, channel, message, call.uid, MessageExtras(call.slots, channel, fields.channel_id))
