"""The call `changes`: the edits, recalls, pins and reactions in a chat since a cursor."""

from contextlib import aclosing
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from wukong.api.chats.reader import ChatReader
from wukong.api.messages.extras import MessageExtras
from wukong.api.user_calls.answers import (
    FIRST_SEQ,
    LAST_SEQ,
    MESSAGES_LIMIT_COUNT,
    AnswerList,
    in_parent,
    page_limit_bytes,
    shape_for_user,
    with_text_ids,
)
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import PreviewFields, Switch
from wukong.api.user_calls.messages.cursors import Cursor, end_cursor, parse_cursor
from wukong.api.user_calls.messages.read_counts import read_count_steps
from wukong.api.user_calls.previews import CUT, Previews
from wukong.channel.messages.changes import NUMBERS_PER_SCAN
from wukong.channel.messages.reactions import last_dropped_reaction
from wukong.channel.shapes import MessageShape, shape_message, with_channel_id

REACTIONS_LIMIT_COUNT: Final = 500
BACKLOG_LIMIT_COUNT: Final = 10_000
"""A client that has missed more reactions reads the history again, which costs less."""


class ChangesFields(PreviewFields, kw_only=True):
    cursor: str | None = None
    extras: Switch = None
    counts: Switch = None


class ChangedReaction(msgspec.Struct, gc=False):
    message_seq: Annotated[int, "Seq of the message"]
    uid: Annotated[str, "The user whose reaction this replaces"]
    emoji: Annotated[str, "The reaction; empty if it was removed"]


class ChangesAnswer(msgspec.Struct, kw_only=True):
    first_seq: Annotated[int, FIRST_SEQ]
    last_seq: Annotated[int, LAST_SEQ]
    read_counts: Annotated[
        list[tuple[int, int, int]] | msgspec.UnsetType | None,
        "Only with `counts`: steps [seq, read, unread] for the caller's messages from that seq on; null in large chats",
    ] = msgspec.UNSET
    reactions: Annotated[list[ChangedReaction] | msgspec.UnsetType, "Only with `extras`: the changed reactions"] = (
        msgspec.UNSET
    )
    updates: Annotated[list[MessageShape], "The changed messages. Without `extras`, their message_seq is text"]
    next_update_cursor: Annotated[str, "The cursor for the next call"]
    more: Annotated[bool, "Whether further changes follow"]
    reset_required: Annotated[bool, "The cursor cannot be continued: drop the messages and read the history again"]
    cut: Annotated[list[int] | msgspec.UnsetType, CUT] = msgspec.UNSET


async def changes(call: Call, fields: ChangesFields) -> ChangesAnswer:
    """A page of a chat's changes after a cursor."""
    chat = await call.open_chat(fields)
    end = end_cursor(call, chat)
    if not fields.extras:
        end = Cursor(end.changes)
    start = parse_cursor(fields.cursor, end) if fields.cursor else None
    read_counts = read_count_steps(call, chat.access) if fields.counts else msgspec.UNSET
    is_reset = start is None or not _can_continue(start, end)
    if start is None or is_reset:
        start = end
    updates = AnswerList[MessageShape](MESSAGES_LIMIT_COUNT, page_limit_bytes(fields.page_bytes))
    previews = Previews(fields.preview_bytes)
    after = await _add_updates(call, chat, fields, updates, previews, start.changes.after, end.changes.after)
    reached = end._replace(changes=end.changes._replace(after=after))
    reactions = AnswerList[ChangedReaction](REACTIONS_LIMIT_COUNT, updates.room_bytes)
    if start.reaction is not None and end.reaction is not None:
        after = await _add_reactions(call, chat, reactions, start.reaction, end.reaction)
        reached = reached._replace(reaction=after)
        # Checked last, because the feed can lose an entry while the page is filled.
        if start.reaction < end.reaction and start.reaction < last_dropped_reaction(chat.state, chat.part):
            is_reset, reached = True, end
    return ChangesAnswer(
        first_seq=chat.first_seq,
        last_seq=chat.last_seq,
        read_counts=read_counts,
        reactions=reactions.items if fields.extras else msgspec.UNSET,
        updates=updates.items,
        next_update_cursor=reached.text,
        more=reached != end,
        reset_required=is_reset,
        cut=previews.cut_seqs,
    )


def _can_continue(start: Cursor, end: Cursor) -> bool:
    """Whether the feeds bring a client from its cursor to the present state."""
    if not start.changes.has_same_history(end.changes) or start.changes.after > end.changes.after:
        return False
    if end.reaction is None:
        return True
    if start.reaction is None or start.first_seq > end.first_seq:
        return False
    return 0 <= end.reaction - start.reaction <= BACKLOG_LIMIT_COUNT


async def _add_updates(
    call: Call,
    chat: ChatReader,
    fields: ChangesFields,
    page: AnswerList[MessageShape],
    previews: Previews,
    after: int,
    last: int,
) -> int:
    """Fill a page with the messages whose last change is after a number. Returns the number that it has reached."""
    if after == last:
        return last
    upto = min(last, after + NUMBERS_PER_SCAN)
    channel, extras = chat.channel, MessageExtras(call.slots, chat.channel, fields.channel_id)
    async with aclosing(chat.changed_messages(after, upto)) as changed:
        async for number, message in changed:
            if page.is_full:
                upto = number - 1
                break
            if fields.extras:
                # Complete, because a message that was deleted and restored has lost its reactions without a trace.
                shape = shape_for_user(call.slots, channel, message, call.uid, extras)
            elif message.version:
                shape = with_text_ids(
                    in_parent(shape_message(channel, message, call.slots.settings), channel, call.uid)
                )
                shape = replace(shape, message_seq=str(message.message_seq))
            else:
                await page.pause()
                continue
            await page.add(with_channel_id(previews.cut(shape), fields.channel_id))
    return upto


async def _add_reactions(call: Call, chat: ChatReader, page: AnswerList[ChangedReaction], after: int, last: int) -> int:
    """Fill a page with the reactions that changed after a number. Returns the number that it has reached."""
    if after == last or page.is_full:
        return after
    upto = min(last, after + REACTIONS_LIMIT_COUNT)
    async with aclosing(chat.changed_reactions(after, upto)) as changed:
        async for reaction, _ in changed:
            if page.is_full:
                return reaction.number - 1
            await page.add(ChangedReaction(reaction.seq, reaction.uid, reaction.emoji))
    return upto
