"""Dispatchers over a fake gateway: one with fake sessions, and one on a node with real logins."""

import asyncio
import json
from collections.abc import Callable
from itertools import count
from typing import Any

from tests.support.clock import FakeClock
from tests.support.stack import NODE_ID, Stack, make_session
from wukong.channel.permissions import SUCCESS
from wukong.channel.schema.effects import Effect, FanOut, Message
from wukong.channel.schema.ids import ChannelId
from wukong.dispatch.audience import Audience
from wukong.dispatch.delivery_history import AckBuffer, DeliveryHistory
from wukong.dispatch.dispatcher import Dispatcher
from wukong.dispatch.gateway import ContentChange, Place
from wukong.dispatch.login import Login, LoginRefused
from wukong.dispatch.session_registry import SessionRegistry
from wukong.dispatch.sessions import Sessions
from wukong.pre_send_hooks.pipeline import PreSendHooks
from wukong.protocol.event_frame import SharedEvent
from wukong.protocol.packets import Send, Sendack
from wukong.protocol.recv_frame import RecvView
from wukong.util.clock import SystemClock

GROUP = ChannelId(2, "g")


class FakeGateway:
    """A gateway without sockets that records all calls."""

    def __init__(self) -> None:
        self.pushed: list[tuple[int, RecvView]] = []
        self.places: list[Place | None] = []
        self.events: list[tuple[SharedEvent, list[int]]] = []
        self.content_changes: list[ContentChange] = []
        self.acks: list[Sendack] = []
        self.login_answers: dict[int, int] = {}
        self.call_answers: dict[str, Any] = {}
        self.disconnected: list[int] = []
        self.ended: dict[int, tuple[int, str]] = {}
        self.backlog = 0
        self.waiting: list[Callable[[], None]] = []

    def deliver(self, view: RecvView, sessions: list[int], place: Place | None) -> None:
        self.pushed += [(number, view) for number in sessions]
        self.places.append(place)

    def change_content(self, change: ContentChange) -> None:
        self.content_changes.append(change)

    def deliver_event(self, event: SharedEvent, sessions: list[int]) -> None:
        self.events.append((event, sessions))

    def call_when_written(self, callback: Callable[[], None]) -> None:
        self.waiting.append(callback)

    def sendack(self, session: int, packet: Sendack) -> None:
        self.acks.append(packet)

    def answer_call(self, session: int, frame: bytes, *, status: int, was_run: bool) -> None:
        answer = json.loads(frame)
        self.call_answers[answer["id"]] = answer

    def backlog_bytes(self, session: int) -> int:
        return self.backlog

    def answer_login(self, session: int, reason: int, installation_id: str, *, follows_v3: bool) -> None:
        self.login_answers[session] = reason

    def end_session(self, session: int, *, reason: int, text: str, close_after_ms: int) -> None:
        self.ended[session] = reason, text

    def disconnect(self, session: int) -> None:
        self.disconnected.append(session)


def record_acks(deliveries: DeliveryHistory, what: Callable[[AckBuffer, int, int, int], None], *mark: int) -> None:
    """Record acknowledgements as a gateway does."""
    notes = AckBuffer(lambda: None)
    what(notes, *mark)
    deliveries.record_acks(*notes.drain(), mark[2])


class DispatchEnvironment:
    def __init__(self, deliveries: DeliveryHistory | None = None) -> None:
        self.clock = FakeClock()
        self.registry = SessionRegistry()
        self.gateway = FakeGateway()
        self.dispatcher = Dispatcher(
            node_id=1,
            gateway=self.gateway,
            registry=self.registry,
            audience=Audience(),
            clock=self.clock,
            delivery_history=deliveries,
        )

    def connect(self, number: int, uid: str, *, version: int = 5, via_json: bool = False) -> None:
        """Start a session for a member of GROUP."""
        self.registry.by_number[number] = make_session(number, uid, version=version, via_json=via_json)
        self.registry.start(number, 0)
        self.dispatcher.join_audiences(self.registry.by_number[number], {GROUP: 0})

    def end(self, number: int, why: str) -> None:
        self.dispatcher.end_session(self.registry.by_number[number], why)

    def send(self, message_id: int, number: str = "no", *, seq: int = 1, session: int = 0) -> None:
        message = Message(message_id, seq, 0, 0, "a", number, 0, b"x")
        self.dispatcher.run([FanOut(GROUP, False, message, 1, session)])


class SessionStack(Stack):
    """A node whose clients log in and send through a fake gateway."""

    def __init__(self, *, hooks: PreSendHooks | None = None, **options: Any) -> None:
        super().__init__(**{"clock": SystemClock(), **options})
        self.audience, self.gateway = Audience(), FakeGateway()
        shared = {"gateway": self.gateway, "registry": self.registry, "clock": self.clock}
        self.dispatcher = Dispatcher(node_id=NODE_ID, audience=self.audience, **shared)
        self.sessions = Sessions(
            node=self.node, dispatcher=self.dispatcher, manager_uid="____manager", pre_send_hooks=hooks, **shared
        )
        self._numbers = count(1)

    def run_effects(self, effects: list[Effect]) -> None:
        self.dispatcher.run(effects)

    async def log_in(self, uid: str, token: str = "", device_id: str = "", device_flag: int = 0) -> int:
        """Log in and return the number of the session. Raises LoginRefused."""
        number = next(self._numbers)
        device_id = device_id or f"device-{number}"
        self.sessions.connect(number, Login(uid, device_flag, device_id, token, 5, False, ("127.0.0.1", 1)))
        while number not in self.gateway.login_answers:
            await asyncio.sleep(0)
        if self.gateway.login_answers[number] != SUCCESS:
            raise LoginRefused(self.gateway.login_answers[number])
        return number

    async def send(self, number: int, channel_id: str, channel_type: int) -> Sendack:
        """Send a message from a session and return its SENDACK."""
        before = len(self.gateway.acks)
        self.sessions.send(number, Send(0, 0, 1, "", channel_id, channel_type, payload=b"hi"))
        while len(self.gateway.acks) == before:
            await asyncio.sleep(0)
        return self.gateway.acks[-1]
