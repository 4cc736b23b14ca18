"""Delays a server's WebSocket traffic at random, so that HTTP responses and other clients can overtake it."""

import asyncio
import random

from wukong.gateway.endpoint import Endpoint
from wukong.gateway.websocket import WebSocket

_DELAYED_SHARE = 0.3
_MAX_DELAY_S = 0.15
# More data is passed on at once, so that the server still notices a client that doesn't read.
_MAX_HELD_BYTES = 64 << 10


class SlowTransport:
    """The writing side of a connection. It holds back some writes, and all later ones behind them."""

    def __init__(self, transport: asyncio.Transport, draws: random.Random) -> None:
        self._transport = transport
        self._draws = draws
        self._held = b""

    def write(self, data: bytes) -> None:
        is_waiting = bool(self._held)
        self._held += data
        if len(self._held) > _MAX_HELD_BYTES:
            self._flush()
        elif not is_waiting:
            if delay_s := _draw_delay(self._draws):
                asyncio.get_running_loop().call_later(delay_s, self._flush)
            else:
                self._flush()

    def close(self) -> None:
        self._flush()
        self._transport.close()

    def _flush(self) -> None:
        data, self._held = self._held, b""
        if data and not self._transport.is_closing():
            self._transport.write(data)


def _draw_delay(draws: random.Random) -> float:
    return draws.uniform(0, _MAX_DELAY_S) if draws.random() < _DELAYED_SHARE else 0


def delay_websockets(seed: str) -> None:
    """Patch this server, so that it writes to and reads from its WebSocket clients late, but in order."""
    draws = random.Random(seed)
    initialize, receive = WebSocket.__init__, Endpoint.data_received

    def initialize_slow(websocket, context, transport):
        initialize(websocket, context, SlowTransport(transport, draws))

    def resume_reading(endpoint):
        if not endpoint.is_reading_paused and not endpoint._transport.is_closing():
            endpoint._transport.resume_reading()

    def receive_and_pause(endpoint, data):
        receive(endpoint, data)
        if endpoint._in_websocket and not endpoint._transport.is_closing() and (delay_s := _draw_delay(draws)):
            endpoint._transport.pause_reading()
            asyncio.get_running_loop().call_later(delay_s, resume_reading, endpoint)

    WebSocket.__init__ = initialize_slow
    Endpoint.data_received = receive_and_pause
