"""The call `replies`: the new or the changed replies in all threads of a chat."""

from functools import partial
from itertools import takewhile
from typing import Annotated, NamedTuple

import msgspec

from wukong.api.http.request import refuse_if
from wukong.api.messages.extras import MessageExtras
from wukong.api.user_calls.answers import EPOCH, MESSAGES_LIMIT_COUNT, AnswerList, page_limit_bytes, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import MessageId, Number, ReadFields
from wukong.api.user_calls.messages.former_members import shape_for_former_member
from wukong.api.user_calls.threads.summaries import ChatThreads
from wukong.channel.messages.changes import NUMBERS_PER_SCAN
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.threads.feeds import LoggedReply, logged_replies
from wukong.channel.messages.threads.reply_changes import ChangedReply, changed_replies
from wukong.channel.messages.views.access import Access
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.shapes import MessageShape
from wukong.util.work_queue import TimeSlice


class RepliesFields(ReadFields, kw_only=True):
    after: MessageId | None = None
    changed_after: Number | None = None
    limit: Number | None = None


class RepliesAnswer(msgspec.Struct):
    messages: Annotated[
        list[MessageShape],
        "In the order of their ids, as they were pushed. With `changed_after`, of their last changes",
    ]
    after: Annotated[
        str, "For the next call: the user has all replies up to this id, or with `changed_after` all changes up to it"
    ]
    more: Annotated[bool, "Whether further replies may follow. The page can be empty nevertheless"]
    epoch: Annotated[str, EPOCH]


class _Candidates(NamedTuple):
    """The replies for a page, and one more if further ones follow. A position is an id, or the number of a change."""

    start: int
    replies: list[tuple[int, LoggedReply]]
    """Each with its position."""
    end: int


async def replies(call: Call, fields: RepliesFields) -> RepliesAnswer:
    """A page of new or changed replies, without those from the user's absences."""
    refuse_if(bool(fields.thread_root_message_id), "to read one thread, use the call `history`")
    refuse_if((fields.after is None) == (fields.changed_after is None), "send either `after` or `changed_after`")
    reader, epoch = ChatThreads(call, (await call.open_chat(fields)).channel), str(call.epoch)
    limit = min(fields.limit or MESSAGES_LIMIT_COUNT, MESSAGES_LIMIT_COUNT)
    if fields.changed_after is None:
        position, found, end = _find_new(reader.chat, int(fields.after or 0), limit + 1)
    else:
        position, found, end = await _find_changed(reader, fields.changed_after, limit + 1)
    page = AnswerList[MessageShape](limit, page_limit_bytes(fields.page_bytes))
    sent_ids = reader.chat.reply_ids
    for count, (next_position, entry) in enumerate(found):
        if page.is_full or count == limit:
            return RepliesAnswer(page.items, str(position), more=True, epoch=epoch)
        was_sent = any(entry.message_id in ids for ids in sent_ids)
        if was_sent and (shape := await call.slots.prefetch.read(partial(_read_reply, call, reader, fields, entry))):
            await page.add(shape)
        position = next_position
    return RepliesAnswer(page.items, str(end), more=False, epoch=epoch)


def _find_new(chat: Access, after_id: int, count: int) -> _Candidates:
    found: list[LoggedReply] = []
    for ids in chat.reply_ids:
        if len(found) < count and ids[-1] > after_id:
            wanted = range(max(ids.start, after_id + 1), ids.stop)
            found += logged_replies(chat.state, chat.part, wanted, count - len(found))
    return _Candidates(after_id, [(each.message_id, each) for each in found], max(after_id, chat.last_reply_id))


async def _find_changed(reader: ChatThreads, after: int, count: int) -> _Candidates:
    chat, time_slice = reader.chat, TimeSlice()
    last = 0 if chat.head is None else chat.head.reply_changes
    left_ms = None if chat.is_member else chat.visibility.left_ms or 0
    found: list[ChangedReply] = []
    for first in range(after + 1, last + 1, NUMBERS_PER_SCAN):
        numbers = range(first, min(first + NUMBERS_PER_SCAN, last + 1))
        found += changed_replies(reader.chat.state, chat.part, numbers, count - len(found))
        if len(found) == count:
            break
        await time_slice.yield_if_expired()
    if left_ms is not None:
        # Not even the numbers may tell a former member that the chat goes on.
        found = list(takewhile(lambda each: each.at_ms < left_ms, found))
        last = found[-1].number if found else after
    return _Candidates(after, [(each.number, each.reply) for each in found], last)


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
