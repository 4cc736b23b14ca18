"""Holds SENDs of clients while pre-send hooks check them.

The messages of a session are checked concurrently and proposed in the order in which they were sent. They are stored
even if the client has disconnected meanwhile.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from wukong.channel.commands import SendMessage
from wukong.channel.messages.idempotency import find_duplicate_reply, replace_payload
from wukong.channel.schema.ids import ChannelId, shown_id, stored_channel
from wukong.channel.schema.replies import Reply
from wukong.constants import NO_PERSIST, SYNC_ONCE
from wukong.dispatch.session_registry import SessionRegistry
from wukong.errors import WukongError
from wukong.limits import MIB
from wukong.node.node import Node
from wukong.pre_send_hooks.messages import HookFailed, HookRequest
from wukong.pre_send_hooks.pipeline import STORE, Decision, PreSendHooks
from wukong.protocol.packets import Send
from wukong.util.tasks import TaskSet, cancel_and_wait

PENDING_LIMIT_COUNT: Final = 8_192
PENDING_LIMIT_BYTES: Final = 64 * MIB
"""For all sessions together. Over one of these limits, no more SENDs are accepted."""


class SendHandler(Protocol):
    """Callbacks with which PreSendQueue proposes or answers a SEND after the pre-send hooks checked it.

    Implemented and documented by `wukong.dispatch.sessions.Sessions`."""

    def propose_send(self, number: int, packet: Send, command: SendMessage, received_at: float) -> None: ...

    def answer_send(self, number: int, packet: Send, channel: ChannelId, reply: Reply | None) -> None: ...


# A hook failed that must approve each message.
_FAILED: Final = Decision(reason=-1)


@dataclass(slots=True, eq=False)
class _PendingSend:
    packet: Send
    command: SendMessage
    received_at: float
    incarnation: int
    decision: Decision | None = None
    task: asyncio.Task[None] | None = None


_Queue = deque[_PendingSend]


def _size_bytes(command: SendMessage) -> int:
    return len(command.payload) + len(command.channel.id) + len(command.client_msg_no) + len(command.topic)


def _usual_id(sent_id: str, command: SendMessage) -> str:
    """The channel id for hooks. A rule for `bob` must also apply if the client has sent to `alice@bob`."""
    if sent_id and "@" not in sent_id:
        return sent_id
    channel, uid = command.channel, command.from_uid
    name = shown_id(channel, uid)
    # An agent has no shorter name for `user@agent`.
    return name if stored_channel(name, channel.type, uid) == channel else sent_id


class PreSendQueue:
    """Queues the SENDs of each session until pre-send hooks have checked them."""

    def __init__(self, hooks: PreSendHooks, node: Node, registry: SessionRegistry, handler: SendHandler) -> None:
        self._hooks = hooks
        self._node = node
        self._registry = registry
        self._handler = handler
        self._queues: dict[int, _Queue] = {}
        self._tasks = TaskSet()
        self._count = self._size_bytes = 0
        self._relief_callbacks: list[Callable[[], None]] = []
        # No more SENDs are accepted until `call_when_uncongested` calls back.
        self.is_full = False
        # There are hooks, or messages that wait for one. Otherwise SENDs need not pass through here.
        self.is_active = False
        hooks.on_change.append(self._update)
        self._update()

    def _update(self) -> None:
        self.is_active = bool(self._hooks.scopes or self._queues)
        self.is_full = self._count >= PENDING_LIMIT_COUNT or self._size_bytes >= PENDING_LIMIT_BYTES
        if self._relief_callbacks and not self.is_full:
            callbacks, self._relief_callbacks = self._relief_callbacks, []
            for callback in callbacks:
                callback()

    def call_when_uncongested(self, callback: Callable[[], None]) -> None:
        """Call back once when the queue is no longer full."""
        self._relief_callbacks.append(callback)

    def handle_send(self, number: int, packet: Send, command: SendMessage, received_at: float) -> None:
        """Have the hooks check a SEND, then propose or refuse it. Without a hook for it, only keep its order."""
        queue = self._queues.get(number)
        request = self._make_request(number, packet, command)
        is_checked = self._hooks.applies_to(request)
        if is_checked:
            previous = find_duplicate_reply(self._node.state_of(command.channel.id), command, self._node.now_ms)
            if previous is not None:
                self._handler.answer_send(number, packet, command.channel, previous)
                return
        elif queue is None:
            self._handler.propose_send(number, packet, command, received_at)
            return
        if queue is None:
            queue = self._queues[number] = deque()
        pending = _PendingSend(packet, command, received_at, self._node.incarnation, None if is_checked else STORE)
        queue.append(pending)
        self._count += 1
        self._size_bytes += _size_bytes(command)
        self._update()
        if is_checked:
            pending.task = self._tasks.start(self._check(number, queue, pending, request))

    def _make_request(self, number: int, packet: Send, command: SendMessage) -> HookRequest:
        session = self._registry.by_number.get(number)
        return HookRequest(
            from_uid=command.from_uid,
            device_id="" if session is None else session.device_id,
            device_flag=0 if session is None else session.device_flag,
            channel_id=_usual_id(packet.channel_id, command),
            channel_type=packet.channel_type,
            client_msg_no=packet.client_msg_no,
            no_persist=int(bool(packet.flags & NO_PERSIST)),
            sync_once=int(bool(packet.flags & SYNC_ONCE)),
            payload=command.payload,
            channel=command.channel,
            session=number,
            device_level=0 if session is None else session.level,
            client_seq=packet.client_seq,
        ).in_parent(command.channel)

    async def _check(self, number: int, queue: _Queue, pending: _PendingSend, request: HookRequest) -> None:
        try:
            pending.decision = await self._hooks.run(request)
        except HookFailed:
            pending.decision = _FAILED
        while queue and (decision := queue[0].decision) is not None:
            self._complete(number, queue, self._pop(queue), decision)
        if not queue:
            self._queues.pop(number, None)
        self._update()

    def _pop(self, queue: _Queue) -> _PendingSend:
        first = queue.popleft()
        self._count -= 1
        self._size_bytes -= _size_bytes(first.command)
        return first

    def _complete(self, number: int, queue: _Queue, first: _PendingSend, decision: Decision) -> None:
        command = first.command
        # A logout does not wait for an expired node, so its old sessions must not send in its new incarnation.
        if decision is _FAILED or first.incarnation != self._node.incarnation:
            self._disconnect(number, queue, first)
        elif decision.reason:
            self._handler.answer_send(
                number, first.packet, command.channel, Reply(decision.reason, decision.message_id)
            )
        else:
            if decision.payload is not None:
                command = replace_payload(self._node.state_of(command.channel.id), command, decision.payload)
            try:
                self._handler.propose_send(number, first.packet, command, first.received_at)
            except WukongError:
                self._disconnect(number, queue, first)

    def _disconnect(self, number: int, queue: _Queue, first: _PendingSend) -> None:
        """Disconnect a client when a required hook or the proposal of its SEND fails, and discard its later SENDs.

        The client sends all of them again. Storing a later one now would change their order.
        """
        self._handler.answer_send(number, first.packet, first.command.channel, None)
        while queue:
            if (task := self._pop(queue).task) is not None:
                task.cancel()

    async def stop(self) -> None:
        """Cancel the pre-send checks in progress at shutdown. The clients send those messages again."""
        await cancel_and_wait(self._tasks)
