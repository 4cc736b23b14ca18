"""Messages, payloads and connection states as the application sees them."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from enum import Enum
from typing import Any, Final

import msgspec

from wukong.constants import NO_PERSIST, RED_DOT, SYNC_ONCE

TEXT_TYPE: Final = 1
"""`type` of a text message in the payload convention of the existing SDKs: {"type": 1, "content": "..."}."""
IMAGE_TYPE: Final = 2
FILE_TYPE: Final = 8
_DOWNLOAD_KEY: Final = re.compile(
    rb"""(?P<url> wkfile[0-9a-f]{36} (?: \\?/ [^\s"<>?&#/]* )? (?: \?download )? )
    (?P<separator> [?&] ) key=[\w-]+ (?P<more> &(?=[a-z]) )?""",
    re.VERBOSE,
)

# any: anything that JSON can represent
Payload = bytes | bytearray | memoryview | str | Mapping[str, Any]


class Reaction(msgspec.Struct, frozen=True, gc=False):
    """A user's reaction to a message."""

    message_id: int
    uid: str
    emoji: str
    """Any text. Empty if the user took the reaction back, which only `AdminClient.sync_reactions` returns."""
    seq: int
    """Number of this change among the channel's reactions."""


class Message(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """A chat or command message as the SDK returns it: received live, fetched over HTTP, or edited or recalled."""

    channel_id: str
    """In a person channel (type 1) the uid of the other person."""
    channel_type: int
    from_uid: str
    """Empty for the system account."""
    message_seq: int
    """Position in the channel, from 1; 0 if the message is a reply or is not stored. Only an import leaves gaps."""
    message_id: int
    client_msg_no: str
    timestamp: int
    """In seconds."""
    payload: bytes
    """Decrypted."""
    flags: int = 0
    setting: int = 0
    topic: str = ""
    expire: int = 0
    """Seconds after which apps should hide the message; 0 for never. The server keeps it and still returns it."""
    synced: bool = False
    """Fetched by the sync provider, not received live."""
    version: int = 0
    """0 as it was sent; each edit, recall or erasure raises it."""
    updated_at_ms: int = 0
    """Unix time of the last change; 0 if there was none."""
    recalled: bool = False
    """Whether the message was recalled or erased, so that its payload is {"type":0}."""
    revoker: str = ""
    """The user who recalled it; empty for the system account and for an erasure."""
    is_change: bool = False
    """Not a new message: it replaces the one with the same message_id. Only with `edits=True` or `changes=`."""
    is_pinned: bool = False
    reactions: tuple[Reaction, ...] = ()
    """Oldest first. Only in fetched messages, as from `AdminClient.sync_messages`, `messages` and `pins`."""
    is_read: bool | None = None
    """Whether `login_uid` has read it. Like the two counts, None unless it was fetched with `extras`."""
    read_count: int | None = None
    """Users who have read it, without its sender."""
    unread_count: int | None = None
    """Present members who got it and have not read it."""
    stream_data: bytes = b""
    """For a streamed message that was fetched: its text so far."""
    is_locked: bool = False
    """Its sender cannot edit or recall it with their calls. Only known if it was fetched."""
    stream_status: str = ""
    """For a streamed message that was fetched: `open`, `closed` if its text is complete, `error` or `cancelled`."""
    stream_error: str = ""
    """With the status `error`: what the writer has reported, if anything."""
    is_stream_finished: bool = False
    """For a streamed message that was fetched: whether `stream.finish` has ended all of its lanes."""
    thread_root_message_id: int = 0
    """For a reply in a thread: the id of the message that the thread answers. `channel_id` names that one's chat."""
    thread_seq: int = 0
    """For a stored reply: its position in the thread, from 1."""

    @property
    def no_persist(self) -> bool:
        return bool(self.flags & NO_PERSIST)

    @property
    def red_dot(self) -> bool:
        return bool(self.flags & RED_DOT)

    @property
    def sync_once(self) -> bool:
        """Whether this is a command message. Its message_seq counts the channel's commands, not its messages."""
        return bool(self.flags & SYNC_ONCE)

    @property
    def text(self) -> str:
        """The content of a text message, or else the whole payload as text. Invalid UTF-8 is replaced.

        For a streamed message it is `stream_data`, if there is any."""
        return self.stream_data.decode(errors="replace") or message_text(self.payload)


class Sent(msgspec.Struct, frozen=True, gc=False):
    """Result of `Client.send`: the server has accepted the message."""

    message_seq: int
    """0 if the message is not stored (no_persist). For a reply, its `thread_seq`."""
    message_id: int
    client_msg_no: str


class Hint(msgspec.Struct, frozen=True, gc=False):
    """Argument of the `on_hint` callback: the reactions, the pin or the readers of a message have changed."""

    kind: str
    """`reaction`, `pin` (also for an unpin), or `read`: a user has read up to the message."""
    channel_id: str
    channel_type: int
    message_id: int
    message_seq: int
    """0 for a reply, which has the next two fields instead, as in `Message`."""
    thread_root_message_id: int = 0
    thread_seq: int = 0


class State(Enum):
    """State of a client's connection.

    It goes from CONNECTING to CONNECTED, SYNCED, WAITING and back to CONNECTING. CLOSED is final. Without a sync
    provider, SYNCED follows CONNECTED at once.
    """

    CONNECTING = "connecting"
    CONNECTED = "connected"
    SYNCED = "synced"
    WAITING = "waiting"
    CLOSED = "closed"


class StateChange(msgspec.Struct, frozen=True):
    """Argument of the `on_state` callback: the client's new state."""

    state: State
    error: BaseException | None = None
    """Why the last connection or attempt ended, or why the client is closed."""
    retry_in_s: float = 0.0
    """In state WAITING, the time until the next attempt."""


def message_text(payload: bytes) -> str:
    """Return the text of a payload, as `Message.text` does."""
    with suppress(ValueError, RecursionError):
        match json.loads(payload):
            case {"content": str(text)}:
                return text
    return payload.decode(errors="replace")


def text_payload(text: str) -> bytes:
    """Build the payload of a text message in the format of the WuKongIM SDKs."""
    return json_payload({"type": TEXT_TYPE, "content": text})


def json_payload(content: Mapping[str, Any]) -> bytes:
    """Encode a mapping as a JSON payload."""
    # NaN is not valid JSON.
    return json.dumps(content, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def payload_bytes(payload: Payload) -> bytes:
    """Encode a payload for sending: text becomes UTF-8, and a mapping JSON. The URLs of files lose their keys."""
    if payload is None:
        raise ValueError("payload must be a mapping, a string or bytes, not None")
    if isinstance(payload, bytes | bytearray | memoryview):
        return _strip_download_keys(bytes(payload))
    return _strip_download_keys(payload.encode() if isinstance(payload, str) else json_payload(payload))


def _strip_download_keys(payload: bytes) -> bytes:
    """Remove the keys of private files, with which every reader could download a file as the key's user."""
    if b"wkfile" not in payload:
        return payload
    return _DOWNLOAD_KEY.sub(lambda found: found["url"] + (found["separator"] if found["more"] else b""), payload)
