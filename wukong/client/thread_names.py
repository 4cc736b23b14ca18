"""Conversions between the two names of a thread.

Pushes, SENDs and most endpoints have a channel of type 13. Calls and the application have the chat and the root's id.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from wukong.client.chat_names import channel_id_of, history_id
from wukong.client.ids import to_integer, to_text
from wukong.client.message import Message
from wukong.client.requests import Json, channel_body
from wukong.constants import THREAD, TYPES_WITH_THREADS
from wukong.protocol.packets import Event

_THREAD_ID: Final = re.compile(r"t1/(1|2|12)/(0|[1-9][0-9]{0,18})/([A-Za-z0-9_-]{2,})")


class ThreadName(NamedTuple):
    """A chat and the id of a root. With the root 0, it names the client's position in all threads of the chat."""

    channel_id: str
    channel_type: int
    root_id: int

    @property
    def channel(self) -> tuple[str, int]:
        name = urlsafe_b64encode(history_id(self.channel_id, self.channel_type).encode()).decode().rstrip("=")
        return f"t1/{self.channel_type}/{self.root_id}/{name}", THREAD


def parse_thread(channel_id: str, channel_type: int, *, allows_no_root: bool = False) -> ThreadName | None:
    """Return the parts of a thread's id. None for other channels, including those of type 13 with another id."""
    if channel_type != THREAD or (found := _THREAD_ID.fullmatch(channel_id)) is None:
        return None
    try:
        name, kind = urlsafe_b64decode(found[3] + "==").decode(), int(found[1])
    except ValueError:
        return None
    thread = ThreadName(channel_id_of(name, kind), kind, int(found[2]))
    return thread if thread.channel[0] == channel_id and (thread.root_id or allows_no_root) else None


def thread_channel(channel_id: str, channel_type: int, thread_root_message_id: int) -> tuple[str, int]:
    """Return the channel_id and channel_type of a thread, for the methods of `AdminClient`. Root 0: those of the chat.

    Raises ValueError if the chat can have no threads."""
    if not (root_id := to_root_id(thread_root_message_id)):
        return channel_id, channel_type
    if (kind := to_integer("channel_type", channel_type)) not in TYPES_WITH_THREADS:
        raise ValueError(f"only one-to-one chats and groups have threads, but channel_type is {kind}")
    return ThreadName(to_text("channel_id", channel_id), kind, root_id).channel


def to_root_id(value: object) -> int:
    """Convert the id of a thread's root, which is a text in the JSON of calls, hooks and bots. Raises ValueError."""
    is_text = isinstance(value, str) and (value.isdecimal() or not value)
    root_id = to_integer("thread_root_message_id", int(str(value) or 0) if is_text else value)
    if not 0 <= root_id < 1 << 63:
        raise ValueError(f"thread_root_message_id must be the message_id of a message, not {root_id}")
    return root_id


def root_field(thread_root_message_id: object) -> Json:
    """Build the field that makes a request name a thread of its chat. It is omitted for the root 0."""
    return {"thread_root_message_id": str(root_id)} if (root_id := to_root_id(thread_root_message_id)) else {}


def call_body(channel_id: str, channel_type: int, **more: object) -> Json:
    """Build the body of a call about a chat, or about a thread that is given as a channel."""
    channel_id, channel_type, root_id = parse_thread(channel_id, channel_type) or (channel_id, channel_type, 0)
    return channel_body(history_id(channel_id, channel_type), channel_type, **root_field(root_id), **more)


def message_in_chat(message: Message) -> Message:
    """Make a message of a thread's channel name its chat and its root. Other messages stay as they are."""
    if (thread := parse_thread(message.channel_id, message.channel_type)) is None:
        return message
    return as_reply(replace(message, channel_id=thread.channel_id, channel_type=thread.channel_type), thread.root_id)


def as_reply(message: Message, root_id: int) -> Message:
    """Move a reply's seq to `thread_seq`, because a program that ignores threads would take it for one of the chat."""
    name, seq = channel_id_of(message.channel_id, message.channel_type), message.message_seq
    return replace(message, channel_id=name, thread_root_message_id=root_id, message_seq=0, thread_seq=seq)


def event_in_chat(event: Event) -> Event:
    """Make the data of an event or hint about a reply name its chat and its root, as `message_in_chat` does."""
    if b'"t1/' not in event.data:
        return event
    try:
        data = msgspec.json.decode(event.data, type=dict[str, msgspec.Raw])
        thread = parse_thread(msgspec.json.decode(data["channel_id"], type=str), int(bytes(data["channel_type"])))
    except KeyError, ValueError, msgspec.MsgspecError:
        return event
    if thread is None:
        return event
    seqs = {"message_seq": "0", "thread_seq": data["message_seq"]} if "message_seq" in data else {}
    return replace(event, data=msgspec.json.encode(data | call_body(*thread.channel) | seqs))
