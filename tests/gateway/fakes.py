"""Fake of the core's session handling (wukong.dispatch.sessions), for tests of the gateway."""

import asyncio
from collections.abc import Callable
from typing import Any

from wukong.constants import RED_DOT
from wukong.dispatch.gateway import Place
from wukong.dispatch.login import Login
from wukong.protocol.calls import ClientCall
from wukong.protocol.packets import Recvack, Send, Sendack
from wukong.protocol.recv_frame import RecvView, SharedRecv


def make_view(number: int, payload: bytes = b"hi", setting: int = 0, client_msg_no: str = "m") -> RecvView:
    shared = SharedRecv(
        message_id=5000 + number,
        message_seq=number,
        client_msg_no=client_msg_no,
        timestamp=1_700_000_000,
        payload=payload,
        setting=setting,
    )
    return RecvView(shared, "bob", "bob", 1, RED_DOT)


class FakeSessions:
    """Records all calls. Logins succeed, unless `refusals` has a reason for the uid, `is_unavailable` is set, or `gate`
    is closed. SENDs are answered immediately, or by `answer` if `answers_at_once` is False."""

    def __init__(self) -> None:
        self.gateway: Any = None
        self.refusals: dict[str, int] = {}
        self.gate = asyncio.Event()
        self.gate.set()
        self.is_unavailable = False
        self.answers_at_once = True
        self.congested = self.is_full = False
        self.calls: list[ClientCall] = []
        self.logins: dict[int, Login] = {}
        self.logged_in: list[int] = []
        self.logouts: list[tuple[int, str]] = []
        self.ends: list[tuple[int, str]] = []
        self.sends: list[tuple[int, str, Send]] = []
        self.recvacks: list[tuple[int, str, Recvack]] = []
        self.confirmations: list[tuple[int, Place]] = []
        self.changed = asyncio.Event()
        self._answered = 0
        self.congestion_callbacks: list[Callable[[], None]] = []

    async def until(self, condition: Callable[[], bool], timeout_s: float = 60.0) -> None:
        """Wait until a condition on the recorded calls is true."""
        async with asyncio.timeout(timeout_s):
            while not condition():
                self.changed.clear()
                await self.changed.wait()

    def connect(self, number: int, login: Login) -> None:
        self.logins[number] = login
        self.changed.set()
        self._task = asyncio.ensure_future(self._decide(number, login))

    async def _decide(self, number: int, login: Login) -> None:
        await self.gate.wait()
        reason = 0 if self.is_unavailable else self.refusals.get(login.uid, 1)
        if reason == 1:
            self.logged_in.append(number)
        self.gateway.answer_login(number, reason, "", follows_v3=False)
        self.changed.set()

    def logout(self, number: int, why: str) -> None:
        self.logouts.append((number, self.logins[number].uid))
        self.ends.append((number, why))
        self.changed.set()

    def send(self, number: int, packet: Send, received_at: float) -> None:
        if self.is_unavailable:
            self.gateway.disconnect(number)
            return
        self.sends.append((number, self.logins[number].uid, packet))
        self.changed.set()
        if self.answers_at_once:
            asyncio.get_running_loop().call_soon(self.answer, 1)

    def answer(self, count: int) -> None:
        """Answer the oldest unanswered SENDs. The n-th SEND gets message_id 1000 + n and message_seq n."""
        for number, _, packet in self.sends[self._answered : self._answered + count]:
            self._answered += 1
            seq = self._answered
            ack = Sendack(packet.flags, 1000 + seq, packet.client_seq, seq, 1, packet.client_msg_no)
            self.gateway.sendack(number, ack)

    def call(self, number: int, call: ClientCall) -> None:
        self.calls.append(call)

    def recvack(self, number: int, packet: Recvack) -> None:
        self.recvacks.append((number, self.logins[number].uid, packet))
        self.changed.set()

    def handle_command_ack(self, number: int, place: Place) -> None:
        self.confirmations.append((number, place))
        self.changed.set()

    def call_when_uncongested(self, callback: Callable[[], None]) -> None:
        self.congestion_callbacks.append(callback)

    def end_congestion(self) -> None:
        self.congested = False
        callbacks, self.congestion_callbacks = self.congestion_callbacks, []
        for callback in callbacks:
            callback()


def group_view(seq: int, flags: int = 0) -> RecvView:
    shared = SharedRecv(message_id=5000 + seq, message_seq=seq, client_msg_no="n", timestamp=1, payload=b"to all")
    return RecvView(shared, "bob", "room", 2, flags)
