"""The call `threads`: a chat's threads, in the order of their last replies."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from itertools import batched
from typing import Annotated, Final

import msgspec

from wukong.api.http.request import refuse_if
from wukong.api.user_calls.answers import EPOCH, MESSAGES_LIMIT_COUNT, NEXT_CURSOR, AnswerList, page_limit_bytes
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import MessageId, Number, PreviewFields, Switch
from wukong.api.user_calls.threads.summaries import ChatThreads, ThreadShape
from wukong.channel.messages.changes import NUMBERS_PER_SCAN
from wukong.channel.messages.threads.feeds import fed_threads
from wukong.channel.messages.threads.follows import followed_roots, read_follows
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.util.work_queue import TimeSlice

DEFAULT_LIMIT_COUNT: Final = 20
DEFAULT_PREVIEW_BYTES: Final = 1_024
_FEW_MARKS_COUNT: Final = 256
"""With fewer marks, reading the threads that a user follows costs less than looking for them in the feed."""
_HEADS_PER_STEP: Final = 32


class ThreadsFields(PreviewFields, kw_only=True):
    following: Switch = None
    unread: Switch = None
    after: MessageId | None = None
    roots: Annotated[list[MessageId], msgspec.Meta(max_length=MESSAGES_LIMIT_COUNT)] | None = None
    cursor: Annotated[str, msgspec.Meta(pattern=r"^[0-9]{0,18}$")] | None = None
    limit: Number | None = None


class ThreadsAnswer(msgspec.Struct):
    threads: Annotated[list[ThreadShape], "The thread with the newest reply first"]
    next: Annotated[str, NEXT_CURSOR]
    epoch: Annotated[str, EPOCH]


async def threads(call: Call, fields: ThreadsFields) -> ThreadsAnswer:
    """A page of the threads that have replies and pass the filters."""
    refuse_if(bool(fields.thread_root_message_id), "to get the summary of one thread, send its root's id in `roots`")
    reader, epoch = ChatThreads(call, (await call.open_chat(fields)).channel), str(call.epoch)
    limit = min(max(fields.limit or len(fields.roots or ()) or DEFAULT_LIMIT_COUNT, 1), MESSAGES_LIMIT_COUNT)
    page = AnswerList[ThreadShape](limit, page_limit_bytes(fields.page_bytes))
    preview_bytes = DEFAULT_PREVIEW_BYTES if fields.preview_bytes is None else fields.preview_bytes
    async with aclosing(_candidates(call, reader, fields)) as candidates:
        async for number, root_id in candidates:
            if page.is_full:
                return ThreadsAnswer(page.items, str(number), epoch)
            summary = await reader.summarize(root_id, preview_bytes)
            if summary is not None and (summary.unread or not fields.unread):
                await page.add(summary)
            await page.pause()
    return ThreadsAnswer(page.items, "", epoch)


async def _candidates(call: Call, reader: ChatThreads, fields: ThreadsFields) -> AsyncGenerator[tuple[int, int]]:
    """Yield the entries of the threads that their heads and the user's marks don't rule out."""
    after_id, only_followed, time_slice = int(fields.after or 0), fields.following or fields.unread, TimeSlice()
    async with aclosing(_entries(call, reader, fields)) as scans:
        async for entries in scans:
            for batch in batched(entries, _HEADS_PER_STEP):
                root_ids = [root_id for _, root_id in batch]
                heads = await _read_heads(call, reader, root_ids)
                follows = read_follows(reader.chat.state, reader.chat.part, root_ids, [call.uid])
                for entry, head, follow in zip(batch, heads, follows, strict=True):
                    if head.reply_id <= after_id:
                        return
                    is_read = fields.unread and follow.read_seq >= head.last_seq
                    if not is_read and (follow.is_on or not only_followed):
                        yield entry
                await time_slice.yield_if_expired()
            await time_slice.yield_if_expired()


async def _entries(call: Call, reader: ChatThreads, fields: ThreadsFields) -> AsyncGenerator[list[tuple[int, int]]]:
    """Yield lists of (number in the feed, id of the root) from the cursor on, newest first."""
    chat = reader.chat
    newest = 0 if chat.head is None else min(chat.head.feed_number, int(fields.cursor or chat.head.feed_number))
    root_ids = None if fields.roots is None else list(dict.fromkeys(map(int, fields.roots)))
    if root_ids is None and (fields.following or fields.unread):
        root_ids = followed_roots(chat.state, chat.part, call.uid, _FEW_MARKS_COUNT)
    if root_ids is not None:
        numbers = [head.feed_number for head in await _read_heads(call, reader, root_ids)]
        yield sorted((each for each in zip(numbers, root_ids, strict=True) if 0 < each[0] <= newest), reverse=True)
        return
    for last in range(newest, 0, -NUMBERS_PER_SCAN):
        yield fed_threads(reader.chat.state, chat.part, range(max(last - NUMBERS_PER_SCAN, 0) + 1, last + 1))


async def _read_heads(call: Call, reader: ChatThreads, root_ids: list[int]) -> list[Head]:
    parts = [channel_part(reader.channel_of(each)) for each in root_ids]
    return [each or Head() for each in await call.slots.prefetch.read(lambda: reader.chat.state.peek_heads(parts))]
