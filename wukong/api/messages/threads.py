"""Threads for back ends: addressing a reply, and the summaries of a chat's threads."""

from functools import partial
from typing import Annotated, Final

import msgspec

from wukong.api.channels.channels import ChannelBody
from wukong.api.chats.actor import Actor, local_access
from wukong.api.chats.reader import ChatReader, open_chat
from wukong.api.chats.requests import LOGIN_UID_EMPTY, actor_of, log_of, name_by_peer
from wukong.api.data.slots import Slots
from wukong.api.http.body import Int
from wukong.api.http.fields import Required
from wukong.api.http.request import BAD_CHANNEL_ID, CHANNEL_ID_MISSING, refuse_if, require
from wukong.api.http.route import EXAMPLE_GROUP, post
from wukong.channel.messages.views.dialects import V2_FOR_MEMBERS, V3, Dialect
from wukong.channel.schema.ids import MESSAGE_ID, ChannelId, Thread, shown_id, thread_of
from wukong.channel.shapes import MessageShape, shape_messages
from wukong.constants import THREAD, TYPES_WITH_THREADS
from wukong.util.work_queue import TimeSlice

ROOTS_LIMIT_COUNT: Final = 200
NO_THREADS_HERE: Final = "only one-to-one chats and groups have threads: channel_type must be 1, 2 or 12"


class SummariesBody(ChannelBody):
    login_uid: Annotated[str, Required("uid of the reader")] = ""
    root_message_ids: Annotated[list[str], Required("message_idstr of 1 to 200 messages in this chat")] = []
    include_last_reply: Annotated[Int, "1: add each thread's newest reply"] = 0


class SummaryShape(msgspec.Struct):
    root_message_id: Annotated[str, "Id of the message that the thread answers"]
    thread_channel_id: Annotated[str, "The thread's channel_id, for reading and sending"]
    thread_channel_type: Annotated[int, "Always 13"]
    reply_count: Annotated[int, "Number of replies, including recalled ones"]
    last_reply_seq: Annotated[int, "Seq of the newest reply in the thread"]
    last_reply: Annotated[MessageShape | msgspec.UnsetType, "The newest reply, if requested"] = msgspec.UNSET


class SummariesShape(msgspec.Struct):
    summaries: Annotated[list[SummaryShape], "The threads that have replies, in the order of the request"]


def parse_root_id(text: str) -> int:
    """Parse the id of a thread's root. Raises RequestRefused."""
    refuse_if(not MESSAGE_ID.fullmatch(text.strip()), "a thread's root must be the message_idstr of a message")
    return int(text)


def address_thread(body: ChannelBody, root: str, sender: str) -> None:
    """Make a request name the thread of a root in its chat."""
    refuse_if(body.channel_type not in TYPES_WITH_THREADS, NO_THREADS_HERE)
    require(body.channel_id, CHANNEL_ID_MISSING)
    name_by_peer(body, sender, V3)
    body.channel_id, body.channel_type = Thread(body.channel, parse_root_id(root)).id, THREAD
    refuse_if(thread_of(body.channel) is None, BAD_CHANNEL_ID)


class Threads:
    """Reads the summaries of threads."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots

    @post(
        "/channel/thread/summaries",
        example={**EXAMPLE_GROUP, "login_uid": "bob", "root_message_ids": ["1"]},
        is_change=False,
        has_epoch=True,
        error_of=lambda refusal: refusal.text,
        can_repeat=True,
    )
    async def summaries(self, body: SummariesBody, dialect: Dialect) -> SummariesShape:
        """Count the replies to messages of a chat. A former member's counts end where they left."""
        actor = actor_of(body, dialect if dialect is V3 else V2_FOR_MEMBERS)
        require(body.login_uid, LOGIN_UID_EMPTY)
        require(body.channel_id, CHANNEL_ID_MISSING)
        refuse_if(body.channel_type not in TYPES_WITH_THREADS, NO_THREADS_HERE)
        refuse_if(
            not 0 < len(body.root_message_ids) <= ROOTS_LIMIT_COUNT,
            f"root_message_ids must have 1 to {ROOTS_LIMIT_COUNT} ids",
        )
        refuse_if(body.include_last_reply not in (0, 1), "include_last_reply must be 0 or 1")
        root_ids = dict.fromkeys(map(parse_root_id, body.root_message_ids))
        slots, time_slice, found = self._slots, TimeSlice(), []
        parent = (await open_chat(slots, log_of(body, slots.settings), actor, stranger_status=403)).channel
        for root_id in root_ids:
            read = partial(self._summarize, parent, root_id, actor, has_last=bool(body.include_last_reply))
            if (summary := await slots.prefetch.read(read)) is not None:
                found.append(summary)
            await time_slice.yield_if_expired()
        return SummariesShape(found)

    def _summarize(self, parent: ChannelId, root_id: int, actor: Actor, *, has_last: bool) -> SummaryShape | None:
        thread = ChatReader(self._slots, local_access(self._slots, parent, actor).thread(root_id), is_cmd=False)
        if thread.first_seq > thread.last_seq:
            return None
        name, count = shown_id(thread.channel, actor.uid), thread.last_seq - thread.first_seq + 1
        summary = SummaryShape(str(root_id), name, THREAD, count, thread.last_seq)
        if has_last and (last := thread.message_by_seq(thread.last_seq)) is not None:
            [summary.last_reply] = shape_messages(thread.channel, [last], self._slots.settings, actor.dialect, name)
        return summary
