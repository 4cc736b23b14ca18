"""A single connection to the server: login, receiving events, and a write queue.

`write` only queues; one task writes, so that frames queued in one iteration of the event loop share a system call.
"""

import asyncio
import contextlib
from collections.abc import Awaitable
from typing import Final

from wukong.client.connection.json_wire import JsonProtocol
from wukong.client.connection.transport import Transport, count_unsent_bytes
from wukong.client.connection.wire import CallAnswer, ClientProtocol, WireEvent
from wukong.client.errors import ConnectionLost, Kicked, LoginRefused
from wukong.errors import ProtocolError
from wukong.protocol.packets import Connack, Disconnect, Send, Sendack
from wukong.protocol.reasons import ReasonCode
from wukong.protocol.wrong_port import DEFAULT_PORTS

FLUSH_TIMEOUT_S: Final = 1.0


class Connection:
    """One logged-in connection over a transport.

    The write queue is unbounded, but holds only SENDs in flight, calls and acknowledgements, which have limits.
    """

    def __init__(self, transport: Transport, wire: ClientProtocol | JsonProtocol, number: int) -> None:
        self._transport = transport
        self.wire = wire
        # Identifies the connection within its client: messages are acknowledged on the connection that delivered them.
        self.number = number
        self._frames: list[bytes] = []
        self._frames_queued = asyncio.Event()
        # Events that arrived together with the CONNACK.
        self._early_events: list[WireEvent] = []
        # Frame sizes by client_seq and by call number, including requests whose callers have stopped waiting.
        self._unanswered_sends: dict[int, int] = {}
        self._unanswered_calls: dict[int, int] = {}
        self.is_reading_paused = False
        self._reading_since = asyncio.get_running_loop().time()

    @property
    def unanswered_sends_count(self) -> int:
        return len(self._unanswered_sends)

    @property
    def unanswered_bytes(self) -> int:
        """Size of the SENDs and calls that may still be on their way to the server."""
        return sum(self._unanswered_sends.values()) + sum(self._unanswered_calls.values())

    @property
    def unsent_bytes(self) -> int:
        """Size of the data that still waits in this machine's buffers."""
        return sum(map(len, self._frames)) + count_unsent_bytes(self._transport.stream)

    @property
    def last_received(self) -> float:
        """The event loop's time when bytes last arrived, or when reading resumed."""
        return max(self._transport.last_received, self._reading_since)

    def is_silent_since(self, moment: float) -> bool:
        return self.last_received < moment and not self.is_reading_paused

    async def pause_reading(self, until: Awaitable[None]) -> None:
        """Wait instead of reading. This time doesn't count as the server's silence."""
        self.is_reading_paused = True
        await until
        self.is_reading_paused = False
        self._reading_since = asyncio.get_running_loop().time()

    async def log_in(self, connect_frame: bytes) -> None:
        """Send CONNECT and wait for CONNACK. Closes the transport on failure."""
        try:
            await self._transport.send([connect_frame])
            await self._await_connack()
        except BaseException as fault:
            if isinstance(fault, asyncio.CancelledError):
                # After a timeout, the server would not answer a closing handshake either.
                self.abort()
            await self._transport.close()
            raise

    async def _await_connack(self) -> None:
        while not self.wire.logged_in:
            data = await self._transport.receive()
            if not data:
                setting = ", has disableJSONRPC set," if isinstance(self.wire, JsonProtocol) else ""
                raise ConnectionLost(
                    "the server closed the connection without a response. Check whether the server is shutting "
                    f"down{setting} or requires wss://, and whether the port is correct; {DEFAULT_PORTS}"
                )
            if data.startswith(b"HTTP/"):
                raise ConnectionLost(f"this is an HTTP port, not the port for TCP clients; {DEFAULT_PORTS}")
            if events := self.wire.receive_data(data):
                first, *self._early_events = events
                if isinstance(first, Disconnect):
                    raise Kicked(first.reason_code, first.reason)
                if not isinstance(first, Connack):
                    raise ProtocolError(
                        "the server's first packet is not CONNACK; check that this is Wukong's client port"
                    )
                if first.reason_code != ReasonCode.SUCCESS:
                    raise LoginRefused(first.reason_code)

    async def next_events(self) -> list[WireEvent]:
        """Read from the socket once and return the decoded packets. Raises ConnectionLost, ProtocolError, OSError."""
        if self._early_events:
            events, self._early_events = self._early_events, []
            return events
        data = await self._transport.receive()
        if not data:
            raise ConnectionLost("the server closed the connection")
        events = self.wire.receive_data(data)
        for event in events:
            if type(event) is Sendack:
                self._unanswered_sends.pop(event.client_seq, None)
            elif type(event) is CallAnswer:
                self._unanswered_calls.pop(event.number, None)
        return events

    def write_send(self, packet: Send) -> None:
        frame = self.wire.send_frame(packet)
        self._unanswered_sends[packet.client_seq] = len(frame)
        self.write(frame)

    def write_call(self, number: int, name: str, body: bytes) -> None:
        assert isinstance(self.wire, JsonProtocol)
        frame = self.wire.call_frame(number, name, body)
        self._unanswered_calls[number] = len(frame)
        self.write(frame)

    def write(self, frame: bytes) -> None:
        self._frames.append(frame)
        self._frames_queued.set()

    async def write_frames(self) -> None:
        """Write queued frames until the connection ends. Raises ConnectionLost, OSError."""
        while True:
            await self._frames_queued.wait()
            self._frames_queued.clear()
            frames, self._frames = self._frames, []
            await self._transport.send(frames)

    def abort(self) -> None:
        """Drop the connection and its unsent data, so that `close` doesn't wait for the server."""
        if not self._transport.stream.is_closing():
            self._transport.stream.abort()

    async def close(self) -> None:
        """Flush the write queue for up to a second, then close. Call it after `write_frames` has ended."""
        try:
            if self._frames:
                with contextlib.suppress(OSError, TimeoutError, ConnectionLost):
                    async with asyncio.timeout(FLUSH_TIMEOUT_S):
                        await self._transport.send(self._frames)
        finally:
            await self._transport.close()
