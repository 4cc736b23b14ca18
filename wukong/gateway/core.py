"""A gateway's link to the node's core: forwards logins, logouts, SENDs and calls, and handles most RECVACKs."""

from collections.abc import Callable
from typing import Protocol

from wukong.constants import SYNC_ONCE
from wukong.dispatch.login import Login
from wukong.gateway import messages
from wukong.gateway.ack_monitor import AckMonitor
from wukong.gateway.messages import ToCore
from wukong.gateway.retransmission import Retransmission
from wukong.protocol.calls import ClientCall
from wukong.protocol.edit_hints import HintsSwitch
from wukong.protocol.packets import Recvack, Send


class CoreTransport(Protocol):
    """Sends messages to the core: through a pipe, a link, or direct calls in the same process."""

    @property
    def is_full(self) -> bool: ...

    def send(self, message: ToCore) -> None: ...

    def close(self) -> None: ...


class CoreClient:
    """Forwards clients' logins, logouts and SENDs from a gateway to the core, and tracks its congestion."""

    def __init__(self, transport: CoreTransport, retransmission: Retransmission, ack_monitor: AckMonitor) -> None:
        self._transport = transport
        self._retransmission = retransmission
        self._ack_monitor = ack_monitor
        self._congestion_callbacks: list[Callable[[], None]] = []
        self._core_is_congested = False

    def connect(self, number: int, login: Login) -> None:
        self._transport.send(messages.LoginRequest(number, login))

    def logout(self, number: int, why: str) -> None:
        self._ack_monitor.end_session(number, why)
        self._transport.send(messages.SessionClosed(number, why))

    def send(self, number: int, packet: Send, received_at: float) -> None:
        self._transport.send(messages.SendRequest(number, received_at, packet))

    def request_hints(self, number: int, request: HintsSwitch) -> None:
        self._transport.send(
            messages.HintsRequested(number, request.enabled, request.chats, request.blocks, request.answers)
        )

    def call(self, number: int, call: ClientCall) -> None:
        self._transport.send(messages.CallRequest(number, call.request_id, call.name, call.body))

    def recvack(self, number: int, packet: Recvack) -> None:
        """Stop retransmitting a message on its RECVACK, and tell the core only if it is a command message.

        The RECVACK of a command message moves the user's position."""
        pending = self._retransmission.acknowledge(number, packet.message_id)
        if pending is not None and pending.place is not None and packet.flags & SYNC_ONCE:
            self._transport.send(messages.CommandAcknowledged(number, pending.place))

    # Congestion ------------------------------------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether the core does not read what was sent to it."""
        return self._transport.is_full

    @property
    def congested(self) -> bool:
        """Whether the core's log or the transport to the core is overloaded, so that further SENDs must be held."""
        return self._core_is_congested or self._transport.is_full

    def call_when_uncongested(self, callback: Callable[[], None]) -> None:
        self._congestion_callbacks.append(callback)
        self.check_congestion()

    def set_congested(self, on: bool) -> None:
        self._core_is_congested = on
        self.check_congestion()

    def check_congestion(self) -> None:
        """Run waiting callbacks if the congestion has ended. Call it when the transport's `is_full` changes."""
        if not self.congested:
            callbacks, self._congestion_callbacks = self._congestion_callbacks, []
            for callback in callbacks:
                callback()
