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
"""

from zlib import crc32

import msgspec

from wukong.channel.schema.field_types import Byte, StoredId
from wukong.constants import AGENT, CUSTOMER_SERVICE, PERSON, SYSTEM_UID, VISITORS
from wukong.util.printable import has_control_characters


class ChannelId(msgspec.Struct, frozen=True, array_like=True, gc=False, order=True):
    """Stored id of a channel. Type 1 has the joined ids of both users, type 11 `uid@agent`."""

    type: Byte
    id: StoredId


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
    return ChannelId(channel_type, channel_id)


def shown_id(channel: ChannelId, uid: str) -> str:
    """The channel id as the user `uid` sees it: the other user's uid, or the agent's."""
    if channel.type == PERSON:
        return peer_of(channel.id, uid)
    if channel.type == AGENT:
        return split_pair(channel.id)[1]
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
    """Number of the slot (shard) that owns a channel's stored id or a uid."""
    return crc32(routing_key.encode()) % slot_count
