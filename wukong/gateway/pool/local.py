"""The gateway in the pool's own process, with direct calls instead of a pipe."""

import socket
from collections.abc import Callable
from functools import partial
from itertools import count

from wukong.config import Config
from wukong.config.tls import Certificate
from wukong.dispatch.gateway import SESSION_NUMBER_STEP
from wukong.gateway.messages import ToCore
from wukong.gateway.pool.handle import GatewayHandle, MessageHandler
from wukong.gateway.pool.runner import GatewayRunner, MakeGateway
from wukong.util.clock import Clock


class _DirectTransport:
    """CoreTransport that passes messages by direct calls, and is never full."""

    is_full = False

    def __init__(self, send: Callable[[ToCore], None], close: Callable[[], None]) -> None:
        self.send, self.close = send, close


class LocalGateway(GatewayHandle):
    """Handle of the gateway that runs in this process."""

    def __init__(
        self,
        number: int,
        on_message: MessageHandler,
        config: Config,
        clock: Clock,
        make_gateway: MakeGateway | None = None,
    ) -> None:
        super().__init__(number)
        self._transport = _DirectTransport(partial(on_message, self), lambda: self.set_ended("it was stopped"))
        self._config = config
        self._clock = clock
        self._make_gateway = make_gateway
        self.runner: GatewayRunner
        # A worker that the cluster expires while it starts closes its clients before it has a gateway.
        self.send = lambda message: None

    def start(self, first_session: int) -> None:
        numbers = count(first_session, SESSION_NUMBER_STEP)
        self.runner = GatewayRunner(
            self._config, numbers, self._transport, self._clock, make_gateway=self._make_gateway
        )
        self.send = self.runner.handle_message
        self.push, self.send_sendack = self.runner.push, self.runner.gateway.sendack

    def set_certificate(self, certificate: Certificate) -> None:
        self.runner.tls_context = certificate.context

    def pass_socket(self, listener_kind: int, client_socket: socket.socket) -> None:
        self.sockets_passed += 1
        self.runner.accept_socket(listener_kind, client_socket)

    def refresh_heartbeat(self) -> None:
        if self.is_serving:
            self.runner.send_heartbeat()

    async def clean_up(self) -> None:
        await super().clean_up()
        self.runner.cancel_tasks()
        await self.runner.gateway.stop(0.0)
