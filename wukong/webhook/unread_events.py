"""Decides whether a user gets msg.unread, and builds its body (docs/webhooks.md, "Unread messages").

Each attempt reads the state anew, so an event that has waited respects the reads, recalls, blocks and bans since.
"""

import hashlib
import json
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Annotated, Final

import msgspec

from wukong.channel.integrations.unread_checks import UnreadCheck, is_streamed_answer
from wukong.channel.messages.mention_parser import mentioned_names
from wukong.channel.messages.mentions import IsBlocked, newest_mention
from wukong.channel.messages.messages import ERASED, imported_seq, stored_message
from wukong.channel.messages.views.access import Action, access_of
from wukong.channel.permissions import is_banned
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head, Preferences
from wukong.channel.shapes import stream_text
from wukong.channel.state import State
from wukong.channel.users.blocks import has_blocked
from wukong.constants import FILE_PAYLOAD_TYPES, PERSON
from wukong.limits import DAY_MS, SECOND_MS
from wukong.node.node import Node
from wukong.util.work_queue import TimeSlice
from wukong.webhook.dispatcher import Body, Event
from wukong.webhook.unread_range import unread_range_of

LARGE_CHAT_MEMBERS: Final = 200
"""With more members, only mentions by name count."""
TEXT_LIMIT_CHARS: Final = 200
SEARCH_LIMIT_MESSAGES: Final = 1_000
"""How many messages a search skips, because they are removed or from blocked users, before it gives up."""
_DAY_S: Final = DAY_MS // SECOND_MS


class UnreadShape(msgspec.Struct, frozen=True, gc=False):
    """The body of msg.unread."""

    event_id: Annotated[str, "The same whenever this event is sent again: ignore repeats"]
    uid: Annotated[str, "The user who has not read the chat"]
    channel_id: Annotated[str, "Id of the group, or in a chat of two the other user's uid"]
    channel_type: Annotated[int, "1 person, 2 group; the others are listed in docs/channels.md"]
    from_uid: Annotated[str, "Sender of the message; empty: the system account"]
    message_seq: Annotated[int, "Position of the message: the newest that mentions the user, or else the newest"]
    text: Annotated[str, "The first 200 characters of its text, or else of its file's name. May be empty"]
    is_first: Annotated[bool, "The first event since the user read the chat, of a day (UTC), or about a mention"]


def is_large(head: Head | None) -> bool:
    return head is not None and head.members > LARGE_CHAT_MEMBERS


class UnreadChat:
    """One user's standing in the chat of a check, by the chat's slot."""

    def __init__(self, state: State, check: UnreadCheck, uid: str) -> None:
        self.check, self.access = check, access_of(state, check.channel, uid)
        self.after_seq = unread_range_of(self.access, is_cmd=False).after_seq
        """Later messages exist for the user, and are unread."""
        self.preferences = (self.access.row and self.access.row.preferences) or Preferences()
        self.is_large = is_large(self.access.head)
        self.needs_mention = self.is_large or self.preferences.is_muted

    def may_need_event(self) -> bool:
        """Whether the user has unread messages in the check that may count. It reads none of them."""
        access, check = self.access, self.check
        if self.after_seq >= check.last_seq or access.row is None or access.head is None or access.head.disband:
            return False
        if access.uid in access.state.bots or access.uid == access.state.settings.system_uid:
            return False
        if not (access.may(Action.READ) and access.is_listable):
            return False
        if not self.needs_mention:
            return True
        mention_seq = newest_mention(access.state, access.part, access.uid, access.row, check.last_seq)
        return mention_seq > max(self.after_seq, check.first_seq - 1)


class _Search:
    """Finds the messages that count for one user. It may pause, and then goes on in the slot's present state."""

    def __init__(self, node: Node, chat: UnreadChat) -> None:
        self._node, self._chat = node, chat
        self._part, self._uid = chat.access.part, chat.access.uid
        self._after_seq = max(chat.after_seq, imported_seq(chat.access.state, self._part, is_cmd=False))
        self._pace = TimeSlice()

    @property
    def state(self) -> State:
        return self._node.state_of(self._chat.check.channel.id)

    @property
    def _is_blocked(self) -> IsBlocked:
        return partial(has_blocked, self._node.state_of(self._uid), self._uid)

    async def newest(self, first_seq: int, last_seq: int, *, is_mention: bool) -> Message | None:
        """The newest unread message in a range that counts for the user, or the newest that mentions them."""
        seqs = range(last_seq, max(first_seq - 1, self._after_seq), -1)
        for seq in islice(self._mentions_among(seqs) if is_mention else seqs, SEARCH_LIMIT_MESSAGES):
            message = stored_message(self.state, self._part, False, seq)
            if message is not None and self._counts(message):
                return message
            await self._pace.yield_if_expired()
        return None

    def _mentions_among(self, seqs: range) -> Iterator[int]:
        row, seq = self._chat.access.row, seqs.start + 1
        while (
            row and (seq := newest_mention(self.state, self._part, self._uid, row, seq - 1, self._is_blocked)) in seqs
        ):
            yield seq

    def _counts(self, message: Message) -> bool:
        is_expired = 0 < message.expire <= self._node.now_ms // SECOND_MS - message.timestamp
        if message.flags & ERASED or is_expired or message.from_uid == self._uid or self._is_blocked(message.from_uid):
            return False
        if is_streamed_answer(message) and message.message_seq > self._chat.check.first_seq:
            return False  # its own check begins with it
        return not self._chat.is_large or self._uid in mentioned_names(message.payload)


async def unread_body(node: Node, events: list[Event]) -> Body | None:
    """Build the body of one msg.unread, or None if the user needs none any more. Raises Unavailable."""
    ((record, slot),) = ((event.record, event.queue.slot_queues.slot) for event in events)
    assert record is not None and record.channel is not None and record.change is not None
    uid, queued = record.change.uid, record.change
    check = UnreadCheck(record.channel, queued.at_ms // SECOND_MS, queued.first_id, queued.seq)
    # Bans and blocks are in the user's slot. And this node may only think that it still leads the chat's.
    await node.barrier({slot, node.slot(uid)})
    own_state, chat = node.state_of(uid), UnreadChat(node.states[slot], check, uid)
    own_head = own_state.peek_head(channel_part(ChannelId(PERSON, uid)))
    if is_banned(own_state, own_head, uid, node.now_ms) or not chat.may_need_event():
        return None
    search = _Search(node, chat)
    message = mention = await search.newest(check.first_seq, check.last_seq, is_mention=True)
    if message is None and not chat.needs_mention:
        message = await search.newest(check.first_seq, check.last_seq, is_mention=False)
    if message is None:
        return None
    text = _shown_text(search.state, check.channel, message, uid)
    shape = UnreadShape(
        event_id=hashlib.sha256(msgspec.msgpack.encode((check[:3], uid))).hexdigest()[:32],
        uid=uid,
        channel_id=shown_id(check.channel, uid),
        channel_type=check.channel.type,
        from_uid="" if message.from_uid == search.state.settings.system_uid else message.from_uid,
        message_seq=message.message_seq,
        text=text[:TEXT_LIMIT_CHARS],
        is_first=await _is_first(search, chat, message, is_mention=mention is not None),
    )
    return Body(msgspec.json.encode(shape))


async def _is_first(search: _Search, chat: UnreadChat, message: Message, *, is_mention: bool) -> bool:
    """Whether no unread message has caused an event earlier today. For a mention, only mentions count."""
    assert chat.access.head is not None
    # Messages from before the event was turned on have caused none. In a muted chat, only mentions have.
    first_seq = max(chat.access.head.first_checked_seq, 0 if is_mention else chat.preferences.unmuted_seq + 1)
    earlier = await search.newest(first_seq, chat.check.first_seq - 1, is_mention=is_mention)
    return earlier is None or earlier.timestamp // _DAY_S != message.timestamp // _DAY_S


def _shown_text(state: State, channel: ChannelId, message: Message, uid: str) -> str:
    """The text that was streamed into a message, or else its payload's `content` or its file's `name`."""
    if streamed := stream_text(state, channel, message, uid):
        return streamed.decode(errors="ignore")
    try:
        # Unlike msgspec, this accepts half an emoji, which apps leave when they shorten a text.
        fields = json.loads(message.payload)
    except (ValueError, RecursionError):
        return ""
    if not isinstance(fields, dict):
        return ""
    texts = (fields.get("content"), fields.get("name") if fields.get("type") in FILE_PAYLOAD_TYPES else None)
    return next((text.encode(errors="ignore").decode() for text in texts if text and isinstance(text, str)), "")
