"""Completes the events of streamed messages, which the server pushes only once (docs/design/events.md).

For each stream, the client remembers the size and a checksum of the text that `on_event` has received. If an event may
be missing, it holds the stream's further events, reads the message, and passes on the difference as one event.
Only the lane `main` is completed, because it is the message's text.
"""

import asyncio
import time
import zlib
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from wukong.client.chat_names import history_id, position_id
from wukong.client.connection.calls import Caller
from wukong.client.errors import ApiRefused, ApiUnavailable
from wukong.client.message import Message
from wukong.client.models import MessageRow
from wukong.client.thread_names import call_body, root_field
from wukong.constants import PERSON, SETTING_STREAM, SYSTEM_UID
from wukong.limits import MIB
from wukong.protocol.packets import Event

STREAMS_LIMIT_COUNT: Final = 10_000
"""Beyond this many streams, the one that has been inactive the longest is forgotten."""
HELD_LIMIT_BYTES: Final = 4 * MIB
"""Beyond this size of all held events, a stream's events are passed on without waiting for the missing text."""
SEARCH_LIMIT_COUNT: Final = 100
"""If only its events have arrived, a message is looked for among this many of the chat's newest."""
RETRY_S: Final = 1.0

_MAIN, _FINISH_LANE = "main", "__finish__"
_DELTA, _SNAPSHOT, _FINISH = "stream.delta", "stream.snapshot", "stream.finish"
_ENDS_BY_STATUS: Final = {"closed": "stream.close", "error": "stream.error", "cancelled": "stream.cancel"}

_Key = tuple[str, int, str, int]
"""(channel_id, channel_type, client_msg_no, thread_root_message_id)"""


class _Data(msgspec.Struct):
    """The data of a stream's event. `msg_event_seq` counts the events other than deltas."""

    client_msg_no: str
    channel_id: str
    channel_type: int
    from_uid: str = ""
    event_key: str = ""
    msg_event_seq: int = 0
    payload: object = None
    text_offset: int | None = None
    thread_root_message_id: Annotated[str, msgspec.Meta(pattern="^[0-9]{1,19}$")] = "0"

    def text_in(self, name: str) -> bytes | None:
        fields = self.payload if isinstance(self.payload, dict) else {}
        text = fields.get(name) if fields.get("kind") == "text" else None
        return text.encode() if isinstance(text, str) else None


class _Page(msgspec.Struct):
    messages: list[MessageRow]


@dataclass(slots=True)
class _Stream:
    """The part of a stream that the application has received."""

    message_seq: int = 0
    size_bytes: int = 0
    checksum: int | None = 0
    """None if the text has a gap."""
    event_seq: int = 0
    has_ended: bool = False
    has_finished: bool = False
    is_final: bool = False
    """Whether the text was read after the end of its lane."""
    held: list[tuple[Event, _Data]] = field(default_factory=list)

    def has_gap_before(self, data: _Data) -> bool:
        """Whether the event is a delta that follows a missed delta or snapshot."""
        if data.event_key != _MAIN or data.text_offset is None or data.text_offset == self.size_bytes == 0:
            return False
        return (data.msg_event_seq, data.text_offset) > (self.event_seq, self.size_bytes)

    def admit(self, event_type: str, data: _Data) -> bool:
        """Record an event. Returns False if the application has its content already."""
        if event_type == _FINISH:
            is_new, self.has_finished = not self.has_finished, True
            return is_new
        if data.event_key != _MAIN:
            return True
        if event_type in _ENDS_BY_STATUS.values():
            is_new, self.has_ended = not self.has_ended, True
            return is_new
        if event_type == _SNAPSHOT and (text := data.text_in("text")) is not None:
            if self.is_final or data.msg_event_seq <= self.event_seq:
                return False
            self.set_text(text)
        elif data.text_offset is not None and (text := data.text_in("delta")) is not None:
            if self.is_final or (data.msg_event_seq, data.text_offset) < (self.event_seq, self.size_bytes):
                return False
            checksum = None if self.has_gap_before(data) else self.checksum
            self.checksum = None if checksum is None else zlib.crc32(text, checksum)
            self.size_bytes = data.text_offset + len(text)
        self.event_seq = max(self.event_seq, data.msg_event_seq)
        return True

    def set_text(self, text: bytes) -> None:
        self.size_bytes, self.checksum = len(text), zlib.crc32(text)


class StreamTexts:
    """Passes each event on to `notify`, and adds the text and the end that a stream's events lack."""

    def __init__(self, uid: str, caller: Caller, notify: Callable[[Event], None]) -> None:
        self._uid = uid
        self._caller = caller
        self._notify = notify
        self._streams: OrderedDict[_Key, _Stream] = OrderedDict()
        # The streams whose message has to be read, in that order, and the event that wakes `follow` for them.
        self._stale: OrderedDict[_Key, None] = OrderedDict()
        self._marked_stale = asyncio.Event()
        self._held_bytes = 0

    def note_login(self) -> None:
        for key, stream in self._streams.items():
            if stream.message_seq and not stream.has_finished and not stream.is_final:
                self._mark_stale(key)

    def handle_message(self, message: Message) -> None:
        """Follow a pushed streamed message, or pass on the text of a fetched one."""
        seq = message.message_seq or message.thread_seq
        if not seq or not message.setting & SETTING_STREAM or message.recalled:
            return
        key = message.channel_id, message.channel_type, message.client_msg_no, message.thread_root_message_id
        stream = self._find_or_add(key)
        if not message.synced and 0 < stream.message_seq < seq:
            # A later message has the same client_msg_no. The read tells whether it continues the stream.
            stream.is_final = stream.has_ended = stream.has_finished = False
            self._mark_stale(key)
        stream.message_seq = seq
        if message.stream_status in _ENDS_BY_STATUS:
            self._complete(stream, message, stream.event_seq)
        elif message.synced:
            # The message may have waited in the queue, so its text can be older than the events.
            self._mark_stale(key)

    def handle_event(self, event: Event) -> None:
        try:
            data = msgspec.json.decode(event.data, type=_Data)
        except ValueError, msgspec.MsgspecError:
            self._notify(event)
            return
        # An event names the chat as its writer has.
        is_to_user = (data.channel_id, data.channel_type) == (self._uid, PERSON)
        channel_id = position_id(data.from_uid if is_to_user else data.channel_id, data.channel_type, self._uid)
        key = channel_id or "", data.channel_type, data.client_msg_no, int(data.thread_root_message_id)
        has_beginning = key in self._streams or (data.event_key, data.text_offset) == (_MAIN, 0)
        stream = self._find_or_add(key)
        if has_beginning and key not in self._stale and not stream.has_gap_before(data):
            self._pass_on(stream, event, data)
            return
        self._mark_stale(key)
        self._stale.move_to_end(key, last=False)
        stream.held.append((event, data))
        self._held_bytes += len(event.data)
        if self._held_bytes > HELD_LIMIT_BYTES:
            self._release(stream)

    async def follow(self) -> None:
        """Read the messages whose events may have gaps, one at a time, until the connection ends."""
        while True:
            while not self._stale:
                self._marked_stale.clear()
                await self._marked_stale.wait()
            key = next(iter(self._stale))
            stream = self._streams[key]
            try:
                row = await self._read(key, stream.message_seq)
            except ApiUnavailable:
                await asyncio.sleep(RETRY_S)
                continue
            if self._streams.get(key) is not stream:
                continue
            del self._stale[key]
            stream.message_seq = 0 if row is None else row.message_seq
            if row is not None and row.event_meta is not None:
                message = replace(row.to_message(), channel_id=key[0])
                self._complete(stream, message, row.event_meta.main_lane().last_msg_event_seq)
            self._release(stream)

    async def _read(self, key: _Key, seq: int) -> MessageRow | None:
        """Returns None if the message is not stored, was recalled, or is hidden from the user."""
        where = {"above": seq - 1, "limit": 1, "as_member": True} if seq else {"limit": SEARCH_LIMIT_COUNT}
        body = call_body(key[0], key[1], counts=0, **root_field(key[3]), **where)
        try:
            rows = (await self._caller.call(_Page, "history", body)).messages
        except ApiRefused:
            return None
        found = [row for row in rows if row.client_msg_no == key[2] and row.setting & SETTING_STREAM and not row.revoke]
        return found[-1] if found else None

    def _complete(self, stream: _Stream, message: Message, event_seq: int) -> None:
        """Pass on the text that a fetched message adds, then the held events, and then its end."""
        text, end_type = message.stream_data, _ENDS_BY_STATUS.get(message.stream_status)
        if text and not stream.is_final:
            size_bytes, stream.event_seq = stream.size_bytes, event_seq
            if len(text) < size_bytes or zlib.crc32(text[:size_bytes]) != stream.checksum:
                snapshot = {"kind": "text", "text": text.decode(errors="replace")}
                self._notify(_make_event(_SNAPSHOT, message, event_seq, payload=snapshot))
            elif len(text) > size_bytes:
                delta = {"kind": "text", "delta": text[size_bytes:].decode(errors="replace")}
                self._notify(_make_event(_DELTA, message, event_seq, payload=delta, text_offset=size_bytes))
            stream.set_text(text)
        stream.is_final |= end_type is not None
        self._release(stream)
        if end_type and not stream.has_ended and not stream.has_finished:
            stream.has_ended = True
            payload = {"error": message.stream_error} if message.stream_error else None
            self._notify(_make_event(end_type, message, event_seq, message.stream_status, payload=payload))
        if message.is_stream_finished and not stream.has_finished:
            stream.has_finished = True
            self._notify(_make_event(_FINISH, message, event_seq, "closed", event_key=_FINISH_LANE))

    def _release(self, stream: _Stream) -> None:
        held, stream.held = stream.held, []
        for event, data in held:
            self._held_bytes -= len(event.data)
            self._pass_on(stream, event, data)

    def _pass_on(self, stream: _Stream, event: Event, data: _Data) -> None:
        # The server pushes the type as the writer has spelled it.
        if stream.admit(event.type.strip().lower(), data):
            self._notify(event)

    def _mark_stale(self, key: _Key) -> None:
        self._stale[key] = None
        self._marked_stale.set()

    def _find_or_add(self, key: _Key) -> _Stream:
        stream = self._streams.setdefault(key, _Stream())
        self._streams.move_to_end(key)
        if len(self._streams) > STREAMS_LIMIT_COUNT:
            oldest_key, oldest = self._streams.popitem(last=False)
            self._stale.pop(oldest_key, None)
            self._release(oldest)
        return stream


def _make_event(event_type: str, message: Message, event_seq: int, status: str = "open", **more: object) -> Event:
    """Build an event with the fields of the server's, in place of events that the client has missed."""
    data = {
        "client_msg_no": message.client_msg_no,
        "channel_id": history_id(message.channel_id, message.channel_type),
        "channel_type": message.channel_type,
        "from_uid": message.from_uid or SYSTEM_UID,
        "message_id": message.message_id,
        "event_key": _MAIN,
        "msg_event_seq": event_seq,
        "stream_status": status,
        **root_field(message.thread_root_message_id),
    }
    data |= {name: value for name, value in more.items() if value is not None}
    return Event("", event_type, time.time_ns() // 1_000_000, msgspec.json.encode(data))
