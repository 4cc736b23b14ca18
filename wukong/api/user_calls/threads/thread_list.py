"""The call `threads`: a chat's threads, in the order of their last replies."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Annotated, Final, NamedTuple

import msgspec

from wukong.api.http.request import refuse_if
from wukong.api.user_calls.answers import EPOCH, MESSAGES_LIMIT_COUNT, NEXT_CURSOR, AnswerList, page_limit_bytes
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import MessageId, Number, PreviewFields, Switch
from wukong.api.user_calls.threads.summaries import ChatThreads, ThreadShape
from wukong.channel.messages.changes import NUMBERS_PER_SCAN
from wukong.channel.messages.threads.feeds import fed_threads
from wukong.channel.messages.threads.follows import Follow, followed_roots, read_follows
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head

DEFAULT_LIMIT_COUNT: Final = 20
DEFAULT_PREVIEW_BYTES: Final = 1_024
_FEW_MARKS_COUNT: Final = 256
"""With fewer marks, reading the threads that a user follows costs less than looking for them in the feed."""
_THREADS_PER_STEP: Final = 32
_STEPS_LIMIT_COUNT: Final = 32
"""A page ends after this many steps through the feed, even if the filters have left it empty."""


class _Entry(NamedTuple):
    number: int
    """The thread's number in the feed."""
    root_id: int
    head: Head


_Step = tuple[list[_Entry], int]
"""Some threads, and the number at which the feed continues, or 0."""


class ThreadsFields(PreviewFields, kw_only=True):
    following: Switch = None
    unread: Switch = None
    after: MessageId | None = None
    roots: Annotated[list[MessageId], msgspec.Meta(max_length=MESSAGES_LIMIT_COUNT)] | None = None
    cursor: Annotated[str, msgspec.Meta(pattern=r"^[0-9]{0,18}$")] | None = None
    limit: Number | None = None


class ThreadsAnswer(msgspec.Struct):
    threads: Annotated[
        list[ThreadShape], "The thread with the newest reply first. Even an empty page may have a `next`"
    ]
    next: Annotated[str, NEXT_CURSOR]
    epoch: Annotated[str, EPOCH]


async def threads(call: Call, fields: ThreadsFields) -> ThreadsAnswer:
    """A page of the threads that have replies and pass the filters."""
    refuse_if(bool(fields.thread_root_message_id), "to get the summary of one thread, send its root's id in `roots`")
    reader, epoch = ChatThreads(call, (await call.open_chat(fields)).channel), str(call.epoch)
    limit = min(max(fields.limit or len(fields.roots or ()) or DEFAULT_LIMIT_COUNT, 1), MESSAGES_LIMIT_COUNT)
    page = AnswerList[ThreadShape](limit, page_limit_bytes(fields.page_bytes))
    preview_bytes = DEFAULT_PREVIEW_BYTES if fields.preview_bytes is None else fields.preview_bytes
    after_id, steps_count = int(fields.after or 0), 0
    async with aclosing(_read_feed(call, reader, fields)) as steps:
        async for entries, next_number in steps:
            follows = read_follows(reader.chat.state, reader.chat.part, [each.root_id for each in entries], [call.uid])
            for (number, root_id, head), follow in zip(entries, follows, strict=True):
                if head.reply_id <= after_id:
                    return ThreadsAnswer(page.items, "", epoch)
                if _is_ruled_out(fields, head, follow):
                    continue
                if page.is_full:
                    return ThreadsAnswer(page.items, str(number), epoch)
                summary = await reader.summarize(root_id, preview_bytes)
                if summary is not None and (summary.unread or not fields.unread):
                    await page.add(summary)
                await page.pause()
            steps_count += 1
            if next_number and steps_count == _STEPS_LIMIT_COUNT:
                return ThreadsAnswer(page.items, str(next_number), epoch)
            await page.pause()
    return ThreadsAnswer(page.items, "", epoch)


def _is_ruled_out(fields: ThreadsFields, head: Head, follow: Follow) -> bool:
    """Whether a thread fails a filter, as far as that shows without its summary."""
    if fields.unread:
        return not follow.is_on or follow.read_seq >= head.last_seq
    return bool(fields.following) and not follow.is_on


async def _read_feed(call: Call, reader: ChatThreads, fields: ThreadsFields) -> AsyncGenerator[_Step]:
    """Yield the threads from the cursor on, newest first."""
    head = reader.chat.head or Head()
    last = min(head.feed_number, int(fields.cursor or head.feed_number))
    root_ids = None if fields.roots is None else list(dict.fromkeys(map(int, fields.roots)))
    may_use_marks = fields.following or fields.unread
    while root_ids is None and last:
        first = max(last - NUMBERS_PER_SCAN, 0) + 1
        fed = fed_threads(reader.chat.state, reader.chat.part, range(first, last + 1), _THREADS_PER_STEP)
        last = (fed[-1][0] if len(fed) == _THREADS_PER_STEP else first) - 1
        heads = await _read_heads(call, reader, [root_id for _, root_id in fed])
        yield [_Entry(*each, head) for each, head in zip(fed, heads, strict=True)], last
        # The first step often fills the page, so the marks are read only after it.
        if may_use_marks and last:
            root_ids, may_use_marks = (
                followed_roots(reader.chat.state, reader.chat.part, call.uid, _FEW_MARKS_COUNT),
                False,
            )
    if root_ids:
        heads = await _read_heads(call, reader, root_ids)
        named = (_Entry(head.feed_number, root_id, head) for root_id, head in zip(root_ids, heads, strict=True))
        yield sorted((each for each in named if 0 < each.number <= last), reverse=True), 0


async def _read_heads(call: Call, reader: ChatThreads, root_ids: list[int]) -> list[Head]:
    parts = [channel_part(reader.channel_of(each)) for each in root_ids]
    return [each or Head() for each in await call.slots.prefetch.read(lambda: reader.chat.state.peek_heads(parts))]
