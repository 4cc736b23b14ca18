"""The calls `history`, `messages` and `pins`: pages of a chat's messages."""

import math
from itertools import chain, zip_longest
from typing import Annotated, Final

import msgspec

from wukong.api.chats.pages import call_page
from wukong.api.chats.reader import ChatReader
from wukong.api.http.request import refuse_if
from wukong.api.messages.extras import MessageExtras
from wukong.api.user_calls.answers import (
    ABSENCES,
    ANSWER_LIMIT_BYTES,
    EPOCH,
    FIRST_SEQ,
    LAST_SEQ,
    MESSAGES_LIMIT_COUNT,
    AnswerList,
    page_limit_bytes,
    shape_for_user,
    with_text_ids,
)
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import Number, PreviewFields, ReadFields, Switch
from wukong.api.user_calls.messages.cursors import end_cursor
from wukong.api.user_calls.messages.former_members import shape_for_former_member, skip_old_messages
from wukong.api.user_calls.previews import CUT, Previews
from wukong.api.user_calls.threads.summaries import ChatThreads, ThreadShape
from wukong.channel.messages.views.access import Action
from wukong.channel.schema.effects import Message
from wukong.channel.shapes import MessageShape, shape_messages, with_channel_id
from wukong.limits import MAX_PINS_PER_CHANNEL

DEFAULT_LIMIT_COUNT: Final = 50


class HistoryFields(ReadFields, kw_only=True):
    below: Number | None = None
    above: Number | None = None
    around: Number | None = None
    limit: Number | None = None
    counts: Switch = None
    as_member: Switch = None


class HistoryAnswer(msgspec.Struct, kw_only=True):
    messages: Annotated[list[MessageShape], "By ascending seq"]
    more: Annotated[bool, "Whether there are older messages, or with `above` newer ones"]
    more_above: Annotated[bool | msgspec.UnsetType, "Only with `around`: whether there are newer messages"] = (
        msgspec.UNSET
    )
    first_seq: Annotated[int, FIRST_SEQ]
    last_seq: Annotated[int, LAST_SEQ]
    cursor: Annotated[str, "The cursor from which `changes` keeps these messages up to date"]
    epoch: Annotated[str, EPOCH]
    absences: Annotated[list[tuple[int, int]] | msgspec.UnsetType, f"{ABSENCES}, within this page"] = msgspec.UNSET
    threads: Annotated[
        list[ThreadShape] | msgspec.UnsetType, "Only if there are any: the threads of these messages"
    ] = msgspec.UNSET


class MessagesFields(PreviewFields, kw_only=True):
    seqs: Annotated[list[Number], msgspec.Meta(max_length=MESSAGES_LIMIT_COUNT)]


class MessagesAnswer(msgspec.Struct):
    messages: Annotated[list[MessageShape], "By ascending seq, without those that the chat does not show"]
    more: Annotated[bool, "Large messages have filled the answer: ask again for the seqs above its last one"]
    epoch: Annotated[str, EPOCH]
    cut: Annotated[list[int] | msgspec.UnsetType, CUT] = msgspec.UNSET


class PinsFields(PreviewFields, kw_only=True):
    above: Number | None = None


class PinsAnswer(msgspec.Struct):
    messages: Annotated[list[MessageShape], "By ascending seq; forwarded without `above`, in the order of pinning"]
    more: Annotated[bool, "Whether further pinned messages follow"]
    cut: Annotated[list[int] | msgspec.UnsetType, CUT] = msgspec.UNSET


async def history(call: Call, fields: HistoryFields) -> HistoryAnswer:
    """A page of a chat's messages, with the cursor from which `changes` keeps it up to date."""
    is_around = fields.around is not None
    refuse_if(
        is_around and (fields.above is not None or bool(fields.below)),
        "`around` cannot be combined with `above` or `below`",
    )
    refuse_if(bool(fields.as_member) and fields.above is None, "`as_member` can only be used together with `above`")
    limit = min(max(DEFAULT_LIMIT_COUNT if fields.limit is None else fields.limit, 1), MESSAGES_LIMIT_COUNT)
    if fields.as_member:
        call.action = Action.CATCH_UP
    chat = await call.open_chat(fields, lambda chat: _read_nearest(chat, fields, limit))
    if not chat.access.is_member:
        return await _history_of_former_member(call, chat, fields, limit)
    first, last = chat.first_seq, chat.last_seq
    # The cursor comes first, so that the feeds have every change that the page lacks.
    cursor = end_cursor(call, chat)
    may_count = chat.access.may(Action.COUNT_MEMBERS)
    nearest = _read_nearest(chat, fields, limit)
    absences, has_threads = _absences(chat, nearest), _has_threads(chat)
    extras = MessageExtras(call.slots, chat.channel, fields.channel_id)
    if nearest and (fields.counts is None or fields.counts):
        await extras.count_readers(call.uid, may_count=may_count, counts_only_people=True)
    page = AnswerList[MessageShape](limit, page_limit_bytes(fields.page_bytes))
    if extras.need_reads(nearest) or fields.thread_root_message_id:
        for message in nearest:
            await page.add(shape_for_user(call.slots, chat.channel, message, call.uid, extras))
            if page.is_full:
                break
    else:
        page.fill(list(map(with_text_ids, shape_messages(chat.channel, nearest[:limit], call.slots.settings))))
    by_seq = {message.message_seq: item for message, item in zip(nearest, page.items, strict=False)}
    oldest, newest = min(by_seq, default=first), max(by_seq, default=last)
    threads = await ChatThreads(call, chat.channel).of_roots(nearest[: len(by_seq)]) if has_threads else []
    has_older, has_newer = oldest > first, newest < last
    return HistoryAnswer(
        messages=[by_seq[seq] for seq in sorted(by_seq)],
        more=has_older if fields.above is None else has_newer,
        more_above=has_newer if is_around else msgspec.UNSET,
        first_seq=first,
        last_seq=last,
        cursor=cursor.text,
        epoch=str(cursor.changes.epoch),
        absences=[(max(a, oldest), min(b, newest)) for a, b in absences if a <= newest and oldest <= b]
        or msgspec.UNSET,
        threads=threads or msgspec.UNSET,
    )


def _has_threads(chat: ChatReader) -> bool:
    head = chat.access.head
    return head is not None and head.reply_id > 0 and not head.root_seq


def _absences(chat: ChatReader, messages: list[Message]) -> list[tuple[int, int]]:
    """The absences between the first and the last of some messages. The back end may vouch for a user who has none."""
    if not messages or not chat.access.is_stored_member:
        return []
    seqs = [message.message_seq for message in messages]
    return chat.access.absences(min(seqs), max(seqs))


async def _history_of_former_member(call: Call, chat: ChatReader, fields: HistoryFields, limit: int) -> HistoryAnswer:
    """A page for `as_member` that reveals nothing from after the user left."""
    access, epoch = chat.access, call.epoch
    period, visibility, first_seq = access.last_period, access.visibility, access.begin_seq + 1
    assert period is not None
    page, seq = AnswerList[MessageShape](limit, page_limit_bytes(fields.page_bytes)), period.until_seq
    for message in _read_nearest(chat, fields, limit):
        await page.add(shape_for_former_member(call.slots, chat.channel, message, call.uid, visibility))
        seq = message.message_seq
        if page.is_full:
            break
    return HistoryAnswer(
        messages=page.items,
        more=seq < period.until_seq,
        first_seq=first_seq,
        last_seq=period.until_seq,
        cursor="",
        epoch=str(epoch),
    )


def _read_nearest(chat: ChatReader, fields: HistoryFields, limit: int) -> list[Message]:
    """Read the candidates for a page, the nearest to the requested seq first. Any prefix of them has no gap."""
    if fields.as_member:
        access, above = chat.access, fields.above or 0
        above = above if access.is_member else skip_old_messages(access, above)
        memberships = access.seqs_as_member(above, is_vouched=access.is_vouched)
        pieces = (chat.read_piece(seqs, limit, ANSWER_LIMIT_BYTES, newest=False) for seqs in memberships)
        return next(filter(None, pieces), [])
    newer, older = call_page(chat.last_seq, below=fields.below, above=fields.above, around=fields.around)
    pairs = zip_longest(
        chat.read_piece(newer, limit, ANSWER_LIMIT_BYTES, newest=False),
        chat.read_piece(older, limit, ANSWER_LIMIT_BYTES, newest=True),
    )
    return [message for message in chain.from_iterable(pairs) if message is not None]


async def messages(call: Call, fields: MessagesFields) -> MessagesAnswer:
    """The messages of a chat that have these seqs."""
    chat = await call.open_chat(fields)
    page, has_more = AnswerList[MessageShape](MESSAGES_LIMIT_COUNT, page_limit_bytes(fields.page_bytes)), False
    extras, epoch = MessageExtras(call.slots, chat.channel, fields.channel_id), call.epoch
    previews = Previews(fields.preview_bytes)
    for seq in sorted(set(fields.seqs)):
        if (message := await chat.find(chat.message_by_seq, seq)) is None:
            continue
        if has_more := page.is_full:
            break
        await page.add(previews.cut(shape_for_user(call.slots, chat.channel, message, call.uid, extras)))
    return MessagesAnswer(messages=page.items, more=has_more, epoch=str(epoch), cut=previews.cut_seqs)


async def pins(call: Call, fields: PinsFields) -> PinsAnswer:
    """A chat's pinned messages."""
    chat = await call.open_chat(fields)
    # Without `above`, a forwarded call gets all pins at once.
    has_pages = fields.above is not None or call.actor.is_over_connection
    limit_bytes = page_limit_bytes(fields.page_bytes)
    limits = (MESSAGES_LIMIT_COUNT, limit_bytes) if has_pages else (MAX_PINS_PER_CHANNEL, math.inf)
    page, has_more = AnswerList[MessageShape](*limits), False
    extras = MessageExtras(call.slots, chat.channel, fields.channel_id)
    previews = Previews(fields.preview_bytes)
    for _, message in chat.pinned_messages(above=fields.above or 0, by_seq=has_pages):
        if has_more := page.is_full:
            break
        shape = shape_for_user(call.slots, chat.channel, message, call.uid, extras)
        await page.add(with_channel_id(previews.cut(shape), fields.channel_id))
    return PinsAnswer(messages=page.items, more=has_more, cut=previews.cut_seqs)
