"""Channel ids: converts between the ids that users see and the stored (type, id), and maps ids to slots.

A channel is a struct (type, id), never a string with a suffix.

Joined person ids and the command suffix exist only where text from outside is read or written. So `alice` and
`bob____cmd` cannot collide with the command log of `alice@bob`.

One chat has several spellings. This table has Alice's chats with Bob, with the system account, and with the agent `ai`
(type 11). Other channels have only their stored id. Callers validate an id before they convert it.

| Where                            | With Bob  | With the system  | With ai  | Read by        | Written by             |
| -------------------------------- | --------- | ---------------- | -------- | -------------- | ---------------------- |
| Rows, operators, v3's msg.notify | bob@alice | alice@____system | alice@ai | sorted_channel | person_id              |
| Her lists, calls and hooks       | bob       | ____system       | ai       | stored_channel | shown_id               |
| Her pushes, SENDs and requests   | bob       | empty            | ai       | named_channel  | recv_fields_for_others |
| v2's history and msg.notify      | recipient | recipient (1)    | alice@ai |                | shape_message          |
| Her replies up to 0.13           |           | alice@           |          | stray_channel  |                        |

A SEND may also use the first two rows, and pushes with apiVersion 3 use the second. An agent gets all pushes under its
own uid, so it has to reply to the stored id. The Python SDK converts in client/chat_names.py.

(1) As in WuKongIM, the history has the second uid of the stored id in the system account's own messages.

A thread's id contains that of its parent, in the first or second spelling.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from functools import lru_cache
from typing import Final, NamedTuple
from zlib import crc32

import msgspec

from wukong.channel.schema.field_types import Byte, StoredId
from wukong.constants import AGENT, CUSTOMER_SERVICE, PERSON, SYSTEM_UID, THREAD, VISITORS
from wukong.util.printable import has_control_characters


class ChannelId(msgspec.Struct, frozen=True, array_like=True, gc=False, order=True):
    """Stored id of a channel. Type 1 has the joined ids of both users, type 11 `uid@agent`."""

    type: Byte
    id: StoredId


class Thread(NamedTuple):
    """The parts of a thread's id: its chat, and the id of the message that it answers."""

    parent: ChannelId
    root_id: int

    @property
    def id(self) -> str:
        name = urlsafe_b64encode(self.parent.id.encode()).decode().rstrip("=")
        return f"{_THREAD_START}{self.parent.type}/{self.root_id}/{name}"

    @property
    def channel(self) -> ChannelId:
        return ChannelId(THREAD, self.id)

    def with_parent_id(self, parent_id: str) -> ChannelId:
        """The thread under another spelling of its parent."""
        return Thread(ChannelId(self.parent.type, parent_id), self.root_id).channel


MESSAGE_ID: Final = re.compile("[1-9][0-9]{0,18}")
"""A message's id as text."""
_THREAD_START: Final = "t1/"
_THREAD_ID: Final = re.compile(f"t1/(1|2|12)/({MESSAGE_ID.pattern})/([A-Za-z0-9_-]{{2,}})")
_CACHED_ID_CHARS: Final = 256


def _parse_thread(text: str) -> Thread | None:
    if (match := _THREAD_ID.fullmatch(text)) is None:
        return None
    try:
        thread = Thread(ChannelId(int(match[1]), urlsafe_b64decode(match[3] + "==").decode()), int(match[2]))
    except ValueError:
        return None
    # A thread has one spelling, and its slot depends on no further parent.
    return thread if thread.id == text and not _THREAD_ID.fullmatch(thread.parent.id) else None


_parse_short_thread: Final = lru_cache(maxsize=4_096)(_parse_thread)


def _thread_named(text: str) -> Thread | None:
    return _parse_short_thread(text) if len(text) <= _CACHED_ID_CHARS else _parse_thread(text)


def thread_of(channel: ChannelId) -> Thread | None:
    """The parts of a thread's id. None for all other channels, also those of type 13 with another kind of id."""
    return _thread_named(channel.id) if channel.type == THREAD else None


def thread_of_pair(channel_id: str, channel_type: int) -> Thread | None:
    """The parts of an id, if it is that of a thread in a chat of two."""
    thread = _thread_named(channel_id) if channel_type == THREAD else None
    return thread if thread is not None and thread.parent.type == PERSON else None


def home_of(channel: ChannelId) -> ChannelId:
    """The channel that has the members, lists and rules of this one: a thread's parent, or else itself."""
    return channel if channel.type != THREAD or (thread := _thread_named(channel.id)) is None else thread.parent


def is_thread_of_others(channel_id: str, channel_type: int, uid: str) -> bool:
    """Whether a user names a thread in a chat of two that can't be theirs."""
    if (thread := thread_of_pair(channel_id, channel_type)) is None:
        return False
    uids = thread.parent.id.split("@")
    is_own = len(uids) == 1 or (len(uids) == 2 and uid in uids)
    return not is_own or not all(uids) or has_reserved_characters("".join((uid, *uids)))


def has_reserved_characters(text: str) -> bool:
    """Whether a text contains characters that ids must not have."""
    return "@" in text or "#" in text or "&" in text or has_control_characters(text)


def person_id(a: str, b: str) -> str:
    """Stored channel id `a@b` of a chat between two users, the same for both orders of the arguments.

    The uid with the larger CRC-32 (IEEE) comes first."""
    ca, cb = crc32(a.encode()), crc32(b.encode())
    if ca > cb or (ca == cb and a >= b):
        return f"{a}@{b}"
    return f"{b}@{a}"


def split_pair(stored_id: str) -> tuple[str, str]:
    """Split the stored id `a@b` of a person or agent chat into its two uids. Uids cannot contain `@`."""
    first, _, second = stored_id.partition("@")
    return first, second


def peer_of(stored_id: str, uid: str) -> str:
    """The other user in the stored id `a@b` of a person chat, or uid itself in a chat with oneself."""
    first, second = split_pair(stored_id)
    return second if first == uid else first


def stored_channel(channel_id: str, channel_type: int, uid: str) -> ChannelId:
    """Convert a channel id as the user `uid` names it into the stored one."""
    if channel_type == PERSON:
        return ChannelId(PERSON, person_id(uid, channel_id))
    if channel_type == AGENT:
        return ChannelId(AGENT, f"{uid}@{channel_id}")
    if channel_type == THREAD and (thread := thread_of_pair(channel_id, channel_type)) is not None:
        name = thread.parent.id
        return thread.with_parent_id(person_id(*(split_pair(name) if "@" in name else (uid, name))))
    return ChannelId(channel_type, channel_id)


def named_channel(channel_id: str, channel_type: int, uid: str) -> ChannelId:
    """Convert an id as `stored_channel` does, but also accept the two other names that a user may have for a chat.

    These are the empty id of the system account's chat, and `user@agent`."""
    if channel_type == PERSON:
        return ChannelId(PERSON, person_id(uid, channel_id or SYSTEM_UID))
    if "@" in channel_id:
        return ChannelId(channel_type, channel_id)
    return stored_channel(channel_id, channel_type, uid)


def stray_channel(uid: str) -> ChannelId:
    """The chat `uid@`, in which versions before 0.14 stored a user's replies to the system account.

    Lists omit it, because clients would take its empty id for that of the system account's chat."""
    return stored_channel("", PERSON, uid)


def sorted_channel(channel_id: str, channel_type: int) -> ChannelId:
    """Convert a stored id from outside, which may have the users of a one-to-one chat in either order."""
    if channel_type == PERSON and "@" in channel_id:
        return ChannelId(PERSON, person_id(*split_pair(channel_id)))
    if (thread := thread_of_pair(channel_id, channel_type)) is not None:
        return thread.with_parent_id(sorted_channel(thread.parent.id, PERSON).id)
    return ChannelId(channel_type, channel_id)


def shown_id(channel: ChannelId, uid: str) -> str:
    """The channel id as the user `uid` sees it: the other user's uid, or the agent's."""
    if channel.type == PERSON:
        return peer_of(channel.id, uid)
    if channel.type == AGENT:
        return split_pair(channel.id)[1]
    if channel.type == THREAD and (thread := thread_of_pair(channel.id, channel.type)) is not None:
        return thread.with_parent_id(peer_of(thread.parent.id, uid)).id
    return channel.id


def implicit_members(channel: ChannelId) -> tuple[str, ...]:
    """Uids that are members by the channel id alone, without subscribing, such as both users of a person chat."""
    if channel.type in (PERSON, AGENT):
        first, second = split_pair(channel.id)
        return (first,) if first == second else (first, second)
    if channel.type == CUSTOMER_SERVICE:
        visitor, bar, _ = channel.id.partition("|")
        return (visitor,) if bar and visitor else ()
    if channel.type == VISITORS:
        return (channel.id,)
    return ()


def slot_of(routing_key: str, slot_count: int) -> int:
    """Number of the slot (shard) that owns a channel's stored id or a uid. A thread is in its parent's slot."""
    if slot_count == 1:
        return 0
    if routing_key.startswith(_THREAD_START) and (thread := _thread_named(routing_key)) is not None:
        routing_key = thread.parent.id
    return crc32(routing_key.encode()) % slot_count


def slots_with_id(channel_id: str, slot_count: int) -> list[int]:
    """The slots that may have rows under an id, in order. Versions without threads hashed the whole id of one."""
    return sorted({slot_of(channel_id, slot_count), crc32(channel_id.encode()) % slot_count})
