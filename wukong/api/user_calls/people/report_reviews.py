"""The calls `reports` and `dismiss`, with which moderators review the reported messages of their chat.

No answer depends on a report that they may not see, not even by its cursor or the length of its page.
"""

from collections.abc import Iterator
from typing import Annotated

import msgspec

from wukong.api.chats.actor import refuse_for
from wukong.api.chats.reader import ChatReader, open_chat
from wukong.api.http.route import OK, Ok
from wukong.api.user_calls.answers import MESSAGES_LIMIT_COUNT, AnswerList, page_limit_bytes, shape_for_user
from wukong.api.user_calls.context import Call
from wukong.api.user_calls.fields import ChatFields, Number, PageBytes
from wukong.api.user_calls.messages.message_writes import MessageFields, target_of
from wukong.channel.commands import DismissReports
from wukong.channel.permissions import is_moderator
from wukong.channel.shapes import MessageShape
from wukong.channel.users.report_rows import newest_reported_seq, tally_of


class ReportsFields(ChatFields, kw_only=True):
    below: Number | None = None
    page_bytes: PageBytes = None


class ReportedMessage(msgspec.Struct, gc=False):
    message: Annotated[MessageShape, "As it is now, without reactions and read counts"]
    count: Annotated[int, "The users who have reported it since a moderator last dismissed its reports"]


class ReportsAnswer(msgspec.Struct):
    reports: Annotated[list[ReportedMessage], "The newest message first"]
    more: Annotated[bool, "Whether older reported messages follow: ask for those `below` the last seq"]


async def list_reports(call: Call, fields: ReportsFields) -> ReportsAnswer:
    """A page of a chat's reported messages."""
    # A moderator who has cleared their own view of the chat still answers for its messages.
    chat = await open_chat(call.slots, call.channel_of(fields), call.actor.with_whole_history(), call.action)
    page = AnswerList[ReportedMessage](MESSAGES_LIMIT_COUNT, page_limit_bytes(fields.page_bytes))
    for seq in _reported_seqs(chat, fields.below or chat.last_seq + 1):
        if (reported := _shape_if_listed(call, chat, seq)) is None:
            await page.pause()
        elif page.is_full:
            return ReportsAnswer(page.items, more=True)
        else:
            await page.add(reported)
    return ReportsAnswer(page.items, more=False)


def _reported_seqs(chat: ChatReader, below: int) -> Iterator[int]:
    while below := newest_reported_seq(chat.state, chat.part, range(chat.first_seq, below)):
        yield below


def _shape_if_listed(call: Call, chat: ChatReader, seq: int) -> ReportedMessage | None:
    tally = tally_of(chat.state, chat.part, seq)
    if not tally.undismissed_count:
        return None
    message = chat.message_by_seq(seq)
    if message is None or is_moderator(chat.state, chat.part, message.from_uid):
        return None
    return ReportedMessage(shape_for_user(call.slots, chat.channel, message, call.uid), tally.undismissed_count)


async def dismiss(call: Call, fields: MessageFields) -> Ok:
    channel, actor, message_id = target_of(call, fields)
    target = await call.chats.messages.find(channel, actor, message_id, call.action)
    reply = await call.slots.execute(channel.id, DismissReports(channel, target.message.message_seq, call.uid))
    refuse_for(reply.reason)
    return OK
