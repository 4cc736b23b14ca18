"""SENDs of one session that have no SENDACK yet."""

from collections import deque
from dataclasses import dataclass
from uuid import uuid4

from wukong.gateway.options import GatewayOptions
from wukong.limits import HELD_SENDS_BYTES, HELD_SENDS_COUNT
from wukong.protocol.connection import Connection, SendReceived
from wukong.protocol.packets import Send, Sendack


@dataclass(slots=True, eq=False)
class InflightSends:
    """Counts the unanswered SENDs of a session and holds those over the limit.

    messages, message_bytes: forwarded to the core since the login."""

    _options: GatewayOptions
    held: deque[SendReceived] | None = None
    """SENDs waiting for capacity or for the end of congestion, in order."""
    in_flight: int = 0
    has_capacity: bool = True
    """Whether the SENDs in flight are below the client's limits."""
    messages: int = 0
    message_bytes: int = 0
    _in_flight_bytes: int = 0
    # JSON-RPC only: request id by the client_seq that the gateway assigned.
    _requests: dict[int, str] | None = None
    _last_query_id: int = 0

    @property
    def is_half_empty(self) -> bool:
        """Whether at most half of the in-flight limit is used, so that reading from the client may resume.

        Waiting until then avoids a pause for every SEND."""
        options = self._options
        return (
            self.in_flight <= options.sends_in_flight_limit // 2
            and self._in_flight_bytes <= options.sends_in_flight_bytes // 2
        )

    @property
    def is_holding_enough(self) -> bool:
        """Whether so many SENDs are held that reading from the client must pause.

        With fewer, reading continues, so that PINGs are answered."""
        held = self.held
        return held is not None and (
            len(held) >= HELD_SENDS_COUNT or sum(len(event.payload) for event in held) >= HELD_SENDS_BYTES
        )

    def hold(self, event: SendReceived) -> None:
        if self.held is None:
            self.held = deque()
        self.held.append(event)

    def add(self, event: SendReceived, is_json: bool) -> Send:
        """Count an already decrypted SEND as in flight when it is forwarded, and return the packet for the core.

        A JSON-RPC request gets a client_seq here, and a client_msg_no if it has none."""
        send = event.packet
        send.payload, send.msg_key = event.payload, ""
        if is_json:
            if self._requests is None:
                self._requests = {}
            send.client_seq = self._last_query_id = self._last_query_id + 1
            send.client_msg_no = send.client_msg_no or f"{uuid4().hex}0"
            self._requests[send.client_seq] = event.request_id
        size_bytes = len(event.payload)
        self.in_flight += 1
        self._in_flight_bytes += size_bytes
        self.messages += 1
        self.message_bytes += size_bytes
        options = self._options
        if self.in_flight >= options.sends_in_flight_limit or self._in_flight_bytes >= options.sends_in_flight_bytes:
            self.has_capacity = False
        return send

    def complete(self, packet: Sendack, connection: Connection) -> bytes:
        """Take an answered SEND out of the in-flight count, and encode its SENDACK for the client's protocol."""
        if self.in_flight:
            # Individual sizes are not stored: each answer subtracts the average.
            self._in_flight_bytes -= self._in_flight_bytes // self.in_flight
            self.in_flight -= 1
            if not self.has_capacity:
                self.has_capacity = self._in_flight_bytes < self._options.sends_in_flight_bytes
        request_id = self._requests.pop(packet.client_seq, "") if self._requests is not None else ""
        return connection.encode_sendack(packet, request_id)

    def clear(self) -> None:
        self.held = None
        self._requests = None
