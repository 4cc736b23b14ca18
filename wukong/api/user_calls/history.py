"""The calls `history` and `pins`: pages of a chat's messages."""

import math
from collections.abc import Iterable
from itertools import chain, zip_longest
from typing import Annotated, Final

import msgspec

from wukong.api.http.request import refuse_if
from wukong.api.messages.extras import MessageExtras
from wukong.api.user_calls.answers import (
    ANSWER_LIMIT_BYTES,
    EPOCH,
    FIRST_SEQ,
    LAST_SEQ,
    MESSAGES_LIMIT_COUNT,
    AnswerList,
    shape_for_user,
)
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.cursors import end_cursor
from wukong.api.user_calls.fields import Number, ReadFields, Switch
from wukong.channel.effects import Message
from wukong.channel.messages.access import Access
from wukong.channel.messages.changes import read_pins
from wukong.channel.messages.messages import messages_up_to_size
from wukong.channel.shapes import MessageShape, with_channel_id
from wukong.limits import MAX_PINS_PER_CHANNEL

DEFAULT_LIMIT_COUNT: Final = 50


class HistoryFields(ReadFields, kw_only=True):
    below: Number | None = None
    above: Number | None = None
    around: Number | None = None
    limit: Number | None = None
    counts: Switch = None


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


class PinsFields(ReadFields, kw_only=True):
    above: Number | None = None


class PinsAnswer(msgspec.Struct):
    messages: Annotated[list[MessageShape], "By ascending seq; forwarded without `above`, in the order of pinning"]
    more: Annotated[bool, "Whether further pinned messages follow"]


async def history(call: Call, fields: HistoryFields) -> HistoryAnswer:
    """A page of a chat's messages, with the cursor from which `changes` keeps it up to date."""
    is_around = fields.around is not None
    refuse_if(is_around and (fields.above is not None or bool(fields.below)), "around excludes above and below")
    access = await call.open_chat(call.channel_of(fields))
    first, last = call.seq_range(access, fields)
    # The cursor comes first, so that the feeds have every change that the page lacks.
    cursor = end_cursor(call, access, first)
    limit = min(max(DEFAULT_LIMIT_COUNT if fields.limit is None else fields.limit, 1), MESSAGES_LIMIT_COUNT)
    messages = _read_nearest(access, fields, first, last, limit)
    extras = MessageExtras(call.slots, access.channel, fields.channel_id)
    if messages and (fields.counts is None or fields.counts):
        await extras.count_readers(call.uid)
    page = AnswerList[MessageShape](limit)
    for message in messages:
        await page.add(shape_for_user(call.slots, access.channel, message, call.uid, extras))
        if page.is_full:
            break
    call.row_count += len(messages) + extras.row_count
    by_seq = dict(zip((message.message_seq for message in messages), page.items, strict=False))
    has_older, has_newer = min(by_seq, default=first) > first, max(by_seq, default=last) < last
    return HistoryAnswer(
        messages=[by_seq[seq] for seq in sorted(by_seq)],
        more=has_older if fields.above is None else has_newer,
        more_above=has_newer if is_around else msgspec.UNSET,
        first_seq=first,
        last_seq=last,
        cursor=cursor.text,
        epoch=str(cursor.changes.epoch),
    )


def _read_nearest(access: Access, fields: HistoryFields, first: int, last: int, limit: int) -> list[Message]:
    """Read the candidates for a page, the nearest to the requested seq first. Any prefix of them has no gap."""

    def read(low: int, high: int, *, newest: bool) -> list[Message]:
        found = messages_up_to_size(
            access.state,
            access.part,
            is_cmd=False,
            first=max(low, first),
            last=min(high, last),
            limit=limit,
            limit_bytes=ANSWER_LIMIT_BYTES,
            newest=newest,
            head=access.head,
        )
        return found[::-1] if newest else found

    if fields.around is not None:
        pairs = zip_longest(read(fields.around, last, newest=False), read(first, fields.around - 1, newest=True))
        return [message for message in chain.from_iterable(pairs) if message is not None]
    if fields.above is not None:
        return read(fields.above + 1, last, newest=False)
    return read(first, fields.below - 1 if fields.below else last, newest=True)


async def pins(call: Call, fields: PinsFields) -> PinsAnswer:
    """A chat's pinned messages."""
    access = await call.open_chat(call.channel_of(fields))
    channel, above = access.channel, max(fields.above or 0, call.seq_range(access, fields)[0] - 1)
    seqs: Iterable[int] = [pin.seq for pin in read_pins(access.state, access.part) if pin.seq > above]
    if fields.above is None and not call.check.is_over_connection:
        # Released clients read only one page.
        page = AnswerList[MessageShape](MAX_PINS_PER_CHANNEL, math.inf)
    else:
        page, seqs = AnswerList[MessageShape](MESSAGES_LIMIT_COUNT), sorted(seqs)
    extras, has_more = MessageExtras(call.slots, channel, fields.channel_id), False
    for seq in seqs:
        if has_more := page.is_full:
            break
        # While other tasks ran, the message may have been deleted, recalled or unpinned.
        message = call.slots.local_message(channel, seq)
        if message is not None and message.is_pinned:
            shape = shape_for_user(call.slots, channel, message, call.uid, extras)
            await page.add(with_channel_id(shape, fields.channel_id))
    call.row_count += len(page.items) + extras.row_count
    return PinsAnswer(messages=page.items, more=has_more)
