"""Send queue of one client: keeps frames in order and writes many of them in one system call.

Messages are queued unencrypted, shared by all their receivers, and encrypted for this client when the socket accepts
data. So a client that does not read costs no AES and little memory.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from wukong.gateway.context import GatewayContext
from wukong.gateway.frames import CloseCode
from wukong.gateway.options import TRANSPORT_BUFFER_BYTES
from wukong.limits import KIB
from wukong.protocol.codec import EncodeError
from wukong.protocol.connection import Connection
from wukong.protocol.event_frame import SharedEvent
from wukong.protocol.recv_frame import RecvView
from wukong.util.work_queue import TimeSlice

log = logging.getLogger(__name__)

SharedPush = RecvView | SharedEvent
_Item = bytes | SharedPush

_ITEM_BYTES: Final = 64  # overhead of a queue entry
_FRAME_BYTES: Final = 128  # size of a frame without its payload
LARGE_WRITE_BYTES: Final = 64 * KIB
"""Encrypting this much takes less than a millisecond."""


def push_size_bytes(push: SharedPush) -> int:
    """Estimate the size of a RECV or EVENT in a send queue, to count it against a client's outbound limit."""
    if type(push) is RecvView:
        return len(push.message.payload) * 4 // 3 + _FRAME_BYTES + _ITEM_BYTES
    assert type(push) is SharedEvent
    return len(push.packet.data) + _FRAME_BYTES + _ITEM_BYTES


def _item_bytes(item: _Item) -> int:
    return len(item) + _ITEM_BYTES if isinstance(item, bytes) else push_size_bytes(item)


class FrameWriter(Protocol):
    """Writes frames to a client's socket. Implemented by TcpWriter and WebSocket."""

    @property
    def write(self) -> Callable[[bytes], None]: ...

    def write_many(self, frames: list[bytes]) -> None:
        """Write several frames in one system call."""
        ...

    def close(self, code: CloseCode) -> bool:
        """Close the connection after the written data is sent. Call it once.

        Returns True if the client has to answer the close: then keep reading, because closing a socket with unread data
        resets it, and the client loses the last frames."""
        ...


class TcpWriter:
    """Frame writer for plain TCP connections."""

    __slots__ = ("_transport", "write")

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self.write = transport.write

    def write_many(self, frames: list[bytes]) -> None:
        self._transport.write(b"".join(frames))

    def close(self, code: CloseCode) -> bool:
        self._transport.close()
        return False


@dataclass(slots=True, eq=False)
class SendQueue:
    """Outgoing frames and messages of one client, which are encrypted only when they are written to its socket.

    uid: for log lines. last_write_at: monotonic time, to a tick."""

    _context: GatewayContext
    _connection: Connection
    _writer: FrameWriter
    _transport: asyncio.Transport
    _fence_number: int
    last_write_at: float
    uid: str = ""
    messages: int = 0
    message_bytes: int = 0
    packets: int = 0
    packet_bytes: int = 0
    # Queued items: None, a single item, or a list, oldest first. A message to thousands leaves one item in each queue,
    # and a list for each would cost time and trigger garbage collections.
    _items: _Item | list[_Item] | None = None
    _queued_bytes: int = 0
    # Registered with the flush scheduler.
    _is_scheduled: bool = False
    # False until some milliseconds after the CONNACK.
    _is_push_delay_over: bool = False
    # False once the session has ended.
    _accepts_pushes: bool = True
    # The socket's write buffer is full.
    is_paused: bool = False
    # Queued items may be written.
    _can_flush: bool = False
    _is_closed: bool = False

    @property
    def pending_bytes(self) -> int:
        """Estimated size of everything that the client has not received: the queue and the socket's write buffer."""
        return self._queued_bytes + self._transport.get_write_buffer_size()

    # Adding frames. These methods return True if the outbound limit is exceeded: then close the client ---------------

    def push(self, push: SharedPush, size_bytes: int) -> bool:
        """Queue or write a RECV or EVENT for the client. True if its outbound limit is exceeded: then close it.

        size_bytes: from `push_size_bytes`."""
        if not self._accepts_pushes:
            return False
        if self._can_flush and self._items is None:
            scheduler = self._context.flush_scheduler
            if scheduler.direct_writes_left > 0 and size_bytes <= LARGE_WRITE_BYTES:
                scheduler.count_direct_write()
                frame = self._encode(push)
                if frame is not None:
                    self.write_now(frame)
            else:
                # `_enqueue` inlined, because this runs for each of thousands of receivers.
                self._items = push
                self._queued_bytes = size_bytes
                if not self._is_scheduled:
                    self._is_scheduled = True
                    scheduler.schedule(self, size_bytes > LARGE_WRITE_BYTES)
            return False
        return self._enqueue(push, size_bytes)

    def queue_sendack(self, frame: bytes) -> bool:
        """Write or queue a SENDACK, or the DISCONNECT of a kick. True if the outbound limit is exceeded.

        A queued one is written with this iteration's other frames."""
        scheduler = self._context.flush_scheduler
        if self._items is None and scheduler.direct_writes_left > 0 and not self.is_paused:
            scheduler.count_direct_write()
            self.write_now(frame)
            return False
        if self._items is not None or not self._can_flush:
            return self._enqueue(frame, len(frame) + _ITEM_BYTES)
        self._items = frame
        self._queued_bytes = len(frame) + _ITEM_BYTES
        if not self._is_scheduled:
            self._is_scheduled = True
            scheduler.schedule_sendack(self)
        return False

    def write_replies(self, frames: list[bytes]) -> bool:
        """Write replies such as PONG now, or behind queued frames. True if the outbound limit is exceeded."""
        if self._items is None and not self.is_paused:
            if len(frames) == 1:
                self.write_now(frames[0])
            else:
                self._write_many(frames)
            return False
        # A list, because `any` would stop a generator before all frames are queued.
        return any([self._enqueue(frame, len(frame) + _ITEM_BYTES) for frame in frames])  # noqa: C419

    def _enqueue(self, item: _Item, size_bytes: int) -> bool:
        items = self._items
        self._queued_bytes += size_bytes
        if items is None:
            self._items = item
            self._schedule()
            return False
        if isinstance(items, list):
            items.append(item)
        else:
            self._items = [items, item]
        limit_bytes = self._context.options.outbound_limit_bytes
        return self._queued_bytes + TRANSPORT_BUFFER_BYTES > limit_bytes and self.pending_bytes > limit_bytes

    # Writing the queue -----------------------------------------------------------------------------------------------

    def start_pushes(self) -> None:
        self._is_push_delay_over = True
        self._update_can_flush()

    def stop_pushes(self) -> None:
        """Ignore further messages for a kicked, replaced or refused client whose socket closes after a delay.

        Queued ones are still sent."""
        self._accepts_pushes = False

    def pause(self) -> None:
        self.is_paused = True
        self._can_flush = False

    def resume(self) -> None:
        self.is_paused = False
        self._update_can_flush()

    def _update_can_flush(self) -> None:
        self._can_flush = self._is_push_delay_over and not self.is_paused and not self._is_closed
        self._schedule()

    def _schedule(self) -> None:
        if self._can_flush and self._items is not None and not self._is_scheduled:
            self._is_scheduled = True
            self._context.flush_scheduler.schedule(self, self._queued_bytes > LARGE_WRITE_BYTES)

    def flush(self, max_frames: int) -> bool:
        """Write up to max_frames queued frames in one write. Returns whether more can follow at once."""
        self._is_scheduled = False
        items = self._items
        if items is None or not self._can_flush or self._fence_number != self._context.fence_number:
            return False
        if not isinstance(items, list):
            self._items = None
            self._queued_bytes = 0
            frame = items if isinstance(items, bytes) else self._encode(items)
            if frame is not None:
                self.write_now(frame)
            return False
        self._flush_batch(items, max_frames)
        # The write may have filled the socket's buffer.
        self._is_scheduled = self._can_flush and self._items is not None
        return self._is_scheduled

    def _flush_batch(self, items: list[_Item], max_frames: int) -> None:
        if self._queued_bytes > LARGE_WRITE_BYTES:
            max_frames = min(max_frames, max(1, len(items) * LARGE_WRITE_BYTES // self._queued_bytes))
        batch = items[:max_frames]
        if len(batch) < len(items):
            del items[:max_frames]
            self._queued_bytes -= sum(map(_item_bytes, batch))
        else:
            self.clear()
        frames = [item if isinstance(item, bytes) else self._encode(item) for item in batch]
        if written := [frame for frame in frames if frame is not None]:
            self._write_many(written)

    def _encode(self, push: SharedPush) -> bytes | None:
        """Encode and encrypt a message for this client. None if its protocol version cannot carry it.

        Also None for an event of a deleted message."""
        if self._context.changed_content.tables:
            self._context.changed_content.update(push)
        try:
            if type(push) is RecvView:
                frame = self._connection.recv_frame(push)
                self._context.counters.out_messages += 1
                self.messages += 1
                self.message_bytes += len(frame)
                return frame
            assert type(push) is SharedEvent
            return None if push.is_deleted else self._connection.event_frame(push)
        except EncodeError as error:
            self._context.counters.unwritable += 1
            log.warning("a message for %s cannot be encoded: %s", self.uid, error)
            return None

    def write_now(self, frame: bytes) -> None:
        size = len(frame)
        self.packets += 1
        self.packet_bytes += size
        self.last_write_at = self._context.coarse_monotonic
        counters = self._context.counters
        counters.out_packets += 1
        counters.out_bytes += size
        self._writer.write(frame)

    def _write_many(self, frames: list[bytes]) -> None:
        size = sum(map(len, frames))
        self.packets += len(frames)
        self.packet_bytes += size
        self.last_write_at = self._context.coarse_monotonic
        counters = self._context.counters
        counters.out_packets += len(frames)
        counters.out_bytes += size
        self._writer.write_many(frames)

    async def update_content(self, time_slice: TimeSlice) -> None:
        """Apply the gateway's table of changed content to the queued items, and correct the size of the queue."""
        if self._items is None:
            return
        items = self._items.copy() if isinstance(self._items, list) else [self._items]
        counted_bytes, packets, size_bytes = self._queued_bytes, self.packets, 0
        for item in items:
            if not isinstance(item, bytes):
                self._context.changed_content.update(item)
            size_bytes += _item_bytes(item)
            await time_slice.yield_if_expired()
        # Otherwise items have left the queue meanwhile, and the size is right again when it is empty.
        if self.packets == packets and self._items is not None:
            self._queued_bytes += size_bytes - counted_bytes

    def clear(self) -> None:
        self._items = None
        self._queued_bytes = 0

    def close(self) -> None:
        """Discard all queued frames and stop writing, when the client's connection closes."""
        self._is_closed = True
        self._can_flush = False
        self.clear()
