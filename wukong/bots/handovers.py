"""Decides whether a plugin has handled a bot's question, although its method Receive has no response.

A question is handled if the bot writes in the chat, or if the plugin runs on for HOLD_S. Until then the log keeps it.
"""

import asyncio
from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from wukong.bots.question import BotQuestion
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.node.node import Node
from wukong.util.tasks import TaskSet, cancel_and_wait
from wukong.util.work_queue import TimeSlice

HOLD_S: Final = 10.0
POLL_S: Final = 0.2
_READ_MESSAGES: Final = 100


class PluginReceiver(Protocol):
    """Delivers messages to the plugins that answer for a user."""

    async def deliver(self, plugins: Sequence[str], question: BotQuestion) -> Hashable:
        """Deliver a bot's question to one of the named plugins, which sends its answer by itself.

        Returns the identity of the plugin's connection. Raises Unreachable if none of them is running.
        """
        ...

    async def is_connected(self, connection: Hashable) -> bool:
        """Whether a connection that `deliver` has returned still exists."""
        ...


class _Handover(NamedTuple):
    connection: Hashable
    until_s: float
    is_handled: asyncio.Future[bool]


@dataclass(slots=True)
class _Chat:
    read_seq: int
    """The messages up to this one are no answers, or are counted."""
    handovers: deque[_Handover] = field(default_factory=deque)


class Handovers:
    """Watches the questions that plugins have received lately."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._chats: dict[tuple[str, ChannelId], _Chat] = {}
        self._tasks = TaskSet()
        self._is_watching = False

    async def hand_over(
        self, receiver: PluginReceiver, plugins: Sequence[str], channel: ChannelId, question: BotQuestion
    ) -> asyncio.Future[bool]:
        """Deliver a question. The future is False if the plugin has stopped over it. Raises Unreachable."""
        last_seq = self._last_seq(channel)
        connection = await receiver.deliver(plugins, question)
        loop = asyncio.get_running_loop()
        handover = _Handover(connection, loop.time() + HOLD_S, loop.create_future())
        self._chats.setdefault((question.to_uid, channel), _Chat(last_seq)).handovers.append(handover)
        if not self._is_watching:
            self._is_watching = True
            self._tasks.start(self._watch(receiver), "bots: plugins")
        return handover.is_handled

    async def close(self) -> None:
        await cancel_and_wait(self._tasks)

    async def _watch(self, receiver: PluginReceiver) -> None:
        try:
            while self._chats:
                await asyncio.sleep(POLL_S)
                now_s, pace = asyncio.get_running_loop().time(), TimeSlice()
                connections = {each.connection for chat in self._chats.values() for each in chat.handovers}
                lost = {each for each in connections if not await receiver.is_connected(each)}
                for (uid, channel), chat in list(self._chats.items()):
                    self._settle(chat, self._count_answers(uid, channel, chat), lost, now_s)
                    if not chat.handovers:
                        del self._chats[uid, channel]
                    await pace.yield_if_expired()
        finally:
            self._is_watching = False

    def _settle(self, chat: _Chat, answers_count: int, lost: set[Hashable], now_s: float) -> None:
        """Decide on a chat's oldest questions. Each message of the bot counts as the answer to one."""
        while chat.handovers:
            connection, until_s, is_handled = chat.handovers[0]
            if answers_count <= 0 and connection not in lost and now_s < until_s:
                return
            chat.handovers.popleft()
            if not is_handled.done():
                is_handled.set_result(answers_count > 0 or connection not in lost)
            answers_count -= 1

    def _count_answers(self, uid: str, channel: ChannelId, chat: _Chat) -> int:
        """Count the bot's messages among a chat's next unread ones."""
        first = chat.read_seq + 1
        chat.read_seq = min(self._last_seq(channel), chat.read_seq + _READ_MESSAGES)
        if chat.read_seq < first:
            return 0
        state, part = self._node.state_of(channel.id), channel_part(channel)
        messages = messages_between(state, part, is_cmd=False, first=first, last=chat.read_seq, limit=_READ_MESSAGES)
        return sum(message.from_uid == uid for message in messages)

    def _last_seq(self, channel: ChannelId) -> int:
        head = self._node.state_of(channel.id).peek_head(channel_part(channel))
        return 0 if head is None else head.last_seq
