"""Ordered pipe of messages between a node and a front, over an encrypted cluster link."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import Final

import msgspec

from wukong.cluster.links.connection import Connection
from wukong.cluster.links.frames import MalformedFrame, Message, encode_message
from wukong.cluster.links.kinds import FRONT
from wukong.limits import MIB, SECOND_MS

log = logging.getLogger(__name__)

SILENCE_TIMEOUT_MS: Final = 10 * SECOND_MS
"""Close a link without a complete frame for this long. Longer than between nodes, because all clients of the front have
to reconnect."""
_QUEUE_LIMIT_BYTES: Final = MIB
"""Unsent data for the other side. Over it, the front stops reading SENDs from clients."""
_SLICE_S: Final = 0.004

_encode = msgspec.msgpack.Encoder().encode


class MessagePipe:
    """Sends and receives the messages between a node and a front, in order, over an authenticated link.

    on_message: called with each encoded message; the link is closed if it raises MalformedFrame or a msgspec error.
    on_closed: called when the link has ended."""

    def __init__(self, connection: Connection, on_message: Callable[[bytes], None]) -> None:
        self.on_message = on_message
        self.on_closed: Callable[[], object] = lambda: None
        self._connection = connection
        self._received: deque[Message] = deque()
        self._is_paused = False
        connection.silence_ms = SILENCE_TIMEOUT_MS
        connection.allow_large_frames(True)

    @property
    def queued_bytes(self) -> int:
        """Bytes that were queued for the other side of the link and have not been sent yet."""
        return self._connection.queued_bytes

    @property
    def is_full(self) -> bool:
        return self.queued_bytes > _QUEUE_LIMIT_BYTES

    @property
    def error(self) -> str:
        """Why this side has closed the link; empty if it has not."""
        return self._connection.error

    def send(self, message: object) -> None:
        """Encode and queue a message for the other side of the link. Closes the link if its queue is full."""
        connection = self._connection
        if not connection.is_closed and not connection.enqueue(encode_message(FRONT, 0, _encode(message))):
            connection.fail(
                "unsent_over_limit", "was closed because its send queue is full: the peer or the network is too slow"
            )

    def close(self) -> None:
        """Close the link after the queued messages are sent."""
        self._connection.close()

    def abort(self) -> None:
        self._connection.abort()

    # FrontHandler of wukong.cluster.links

    def closed(self) -> None:
        self.on_closed()

    def messages_received(self, messages: list[Message]) -> None:
        self._received.extend(messages)
        if not self._is_paused:
            self._handle_received()

    def _handle_received(self) -> None:
        """Handle received messages in time slices. Stops reading the link while messages are left."""
        loop = asyncio.get_running_loop()
        end = loop.time() + _SLICE_S
        received = self._received
        while received and not self._connection.is_closed:
            self._handle(*received.popleft())
            if received and loop.time() >= end:
                self._is_paused = True
                self._connection.set_reading(False)
                loop.call_soon(self._handle_received)
                return
        self._is_paused = False
        self._connection.set_reading(True)

    def _handle(self, kind: int, group: int, body: object) -> None:
        try:
            if kind != FRONT or not isinstance(body, bytes):
                raise MalformedFrame(
                    "the peer authenticated with the secret for fronts, but sent a message that fronts never send"
                )
            self.on_message(body)
        except (MalformedFrame, msgspec.MsgspecError) as error:
            self._connection.fail("malformed", f"sent an invalid message: {error}")
        except Exception:
            # Continue: the next messages concern other clients.
            log.exception("a message between a node and a front could not be handled")
