"""The calls `reports` and `dismiss`, with which moderators review the reported messages of their chat.

No answer depends on a report that they may not see, not even by its cursor or the length of its page.
"""

from collections.abc import Iterator
from typing import Annotated

import msgspec

from wukong.api.chats.actor import Actor, local_access, refuse_for
from wukong.api.chats.reader import ChatReader, open_chat
from wukong.api.http.route import OK, Ok
from wukong.api.user_calls.answers import MESSAGES_LIMIT_COUNT, AnswerList, page_limit_bytes, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import ChatFields, Number, PageBytes
from wukong.api.user_calls.messages.message_writes import MessageFields, target_of
from wukong.channel.commands import DismissReports
from wukong.channel.permissions import is_moderator
from wukong.channel.schema.ids import Thread, home_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.shapes import MessageShape
from wukong.channel.users.report_rows import ReplyPlace, newest_reported_seq, previous_reported_reply, tally_of


class ReportsFields(ChatFields, kw_only=True):
    below: Number | None = None
    cursor: Annotated[str, msgspec.Meta(pattern=r"^(([0-9]{1,19}\.)?[0-9]{1,16})?\Z")] | None = None
    page_bytes: PageBytes = None


class ReportedMessage(msgspec.Struct, gc=False):
    message: Annotated[MessageShape, "As it is now, without reactions and read counts"]
    count: Annotated[int, "The users who have reported it since a moderator last dismissed its reports"]


class ReportsAnswer(msgspec.Struct):
    reports: Annotated[list[ReportedMessage], "The newest message first"]
    more: Annotated[bool, "Whether older reported messages follow: ask for those `below` the last seq"]
    # Not in `reports`, because clients without threads page by seq, and would dismiss a reply in the chat.
    replies: Annotated[
        list[ReportedMessage] | msgspec.UnsetType, "Only after the last of `reports`: the replies in the chat's threads"
    ] = msgspec.UNSET
    next: Annotated[str | msgspec.UnsetType, "Only if messages or replies follow: the `cursor` of the next page"] = (
        msgspec.UNSET
    )


async def list_reports(call: Call, fields: ReportsFields) -> ReportsAnswer:
    """A page of a chat's reported messages, which those of its threads follow."""
    # A moderator who has cleared their own view of the chat still answers for its messages.
    actor = call.actor.with_whole_history()
    chat = await open_chat(call.slots, call.channel_of(fields), actor, call.action)
    page = AnswerList[ReportedMessage](MESSAGES_LIMIT_COUNT, page_limit_bytes(fields.page_bytes))
    own_count, cursor, following = 0, "", None
    for reader, seq, position in _candidates(call, chat, actor, fields):
        if (reported := _shape_if_listed(call, reader, seq)) is None:
            await page.pause()
        elif page.is_full:
            following = reader
            break
        else:
            await page.add(reported)
            own_count, cursor = own_count + (reader is chat), position
    return ReportsAnswer(
        page.items[:own_count],
        more=following is chat,
        replies=page.items[own_count:] or msgspec.UNSET,
        next=msgspec.UNSET if following is None else cursor,
    )


def _candidates(
    call: Call, chat: ChatReader, actor: Actor, fields: ReportsFields
) -> Iterator[tuple[ChatReader, int, str]]:
    """Yield the reader, the seq and the cursor of each reported message from the request's position on."""
    root, _, last = (fields.cursor or "").rpartition(".")
    below = int(last or fields.below or chat.last_seq + 1)
    while not root and (below := newest_reported_seq(chat.state, chat.part, range(chat.first_seq, below))):
        yield chat, below, str(below)
    place = ReplyPlace(int(root), below) if root else None
    while place := previous_reported_reply(chat.state, chat.part, place):
        access = local_access(call.slots, Thread(chat.channel, place.root_id).channel, actor)
        yield ChatReader(call.slots, access, is_cmd=False), place.seq, f"{place.root_id}.{place.seq}"


def _shape_if_listed(call: Call, chat: ChatReader, seq: int) -> ReportedMessage | None:
    tally = tally_of(chat.state, chat.part, seq)
    if not tally.undismissed_count:
        return None
    message = chat.message_by_seq(seq)
    if message is None or is_moderator(chat.state, channel_part(home_of(chat.channel)), message.from_uid):
        return None
    return ReportedMessage(shape_for_user(call.slots, chat.channel, message, call.uid), tally.undismissed_count)


async def dismiss(call: Call, fields: MessageFields) -> Ok:
    channel, actor, message_id = target_of(call, fields)
    target = await call.chats.messages.find(channel, actor, message_id, call.action)
    reply = await call.slots.execute(channel.id, DismissReports(channel, target.message.message_seq, call.uid))
    refuse_for(reply.reason)
    return OK
