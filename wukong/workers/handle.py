"""The core's handle of one worker process, from its start to its end."""

import math
import socket
from collections.abc import Callable
from typing import Final, get_args

from wukong.api.data.worker_rpc import Peer
from wukong.config.tls import Certificate
from wukong.dispatch.gateway import SESSION_NUMBER_STEP
from wukong.gateway import messages as gateway
from wukong.gateway.pool.handle import GatewayHandle
from wukong.util.supervisor import Child
from wukong.workers import messages
from wukong.workers.sockets import send_socket

_UNREPORTED_SESSIONS_COUNT: Final = 100_000
"""A worker starts fewer sessions than this between two reports."""
_PAUSE_MARGIN_S: Final = 0.25


class WorkerHandle(GatewayHandle):
    """To the pool of gateways, a worker is one whose sessions it doesn't know. To `WebhookShares` it is a sender.

    worker: its number, from 1. report: its last one; None until it serves."""

    def __init__(self, worker: int, child: Child[messages.ToCore], peer: Peer, start_number: int) -> None:
        super().__init__(worker + 1)
        self.worker, self.child, self.peer = worker, child, peer
        self.report: messages.Report | None = None
        self.send: Callable[[gateway.ToGateway], None] = self._send_to_gateway
        self.heard_at = math.inf
        """Time of its last message since it serves."""
        self._start_number = start_number
        self._http_passed = 0
        self.http_returned = 0
        """HTTP connections that the worker has handed back since its last report."""

    def take_report(self, report: messages.Report) -> None:
        self.report, self.http_returned = report, 0
        self._reserve_sessions(report.last_session)

    def _reserve_sessions(self, last_known: int) -> None:
        """Keep the worker's successor from using the same numbers."""
        self.last_session = max(self.last_session, last_known + _UNREPORTED_SESSIONS_COUNT * SESSION_NUMBER_STEP)

    def dismiss(self, reason: str) -> None:
        """End the process, which is not at fault."""
        self.child.end(reason, is_planned=True)
        # The core no longer waits for it, so until it is gone it may log that its store is ahead of it.
        self.child.pipe.abort()

    # -- clients --

    def start(self, first_session: int) -> None:
        self._reserve_sessions(first_session)
        self.child.send(messages.Start(first_session, self._start_number))

    def _send_to_gateway(self, message: gateway.ToGateway) -> None:
        if isinstance(message, gateway.Stop):
            if self.has_started:
                self.child.send(messages.Stop(message.timeout_s))
            else:
                self.dismiss("it was stopped")
        elif isinstance(message, get_args(messages.ClosingClients)) and self.has_started:
            self.child.send(messages.CloseClients(message))

    def set_certificate(self, certificate: Certificate) -> None:
        self.child.send(messages.Certificate(certificate.chain, certificate.key))

    def pass_socket(self, listener_kind: int, client_socket: socket.socket) -> None:
        send_socket(self.child.sockets, client_socket.fileno())
        self.child.send(messages.ClientSocket(listener_kind))
        client_socket.close()
        self.sockets_passed += 1

    # -- HTTP --

    @property
    def http_load(self) -> int:
        """The number of its HTTP connections."""
        if (report := self.report) is None:
            return 0
        return report.http_connections + self._http_passed - report.http_arrived - self.http_returned

    def pass_http(self, file_number: int, data: bytes, *, is_for_files: bool = False) -> None:
        """Raises OSError, as `send_socket` does."""
        send_socket(self.child.sockets, file_number)
        self.child.send(messages.HttpSocket(data, is_for_files))
        self._http_passed += 1

    # -- webhooks --

    def leadership_changed(self, slot: int, here: bool) -> None:
        self.child.send(messages.WebhookSlot(slot, here))

    async def pause(self, slot: int, timeout_s: float) -> None:
        await self.peer.call_or_none(messages.PAUSE_WEBHOOKS, (slot, timeout_s), timeout_s + _PAUSE_MARGIN_S)
