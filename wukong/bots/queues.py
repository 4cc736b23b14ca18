"""Messages that wait for the program of one bot: a queue for each chat, in order."""

import asyncio
from bisect import bisect_left
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Final

from wukong.bots.answer import Answer
from wukong.bots.request_limit import RequestLimit
from wukong.channel.schema.ids import ChannelId
from wukong.util.poison import PoisonDetector, Suspect

SLOW_ATTEMPT_S: Final = 30.0
"""An attempt that fails after this long has probably timed out, here or at a proxy in front of the program."""


@dataclass(eq=False)
class ChatQueue:
    """Ids of the messages in one chat that a bot has yet to answer, in order, with their retry state."""

    slot: int
    channel: ChannelId
    ids: deque[int] = field(default_factory=deque)
    index: int = 0
    """The question to send next: the first one, or while that one keeps failing, another one in turn with it."""
    first: Suspect = field(default_factory=Suspect)
    """The failures of the first question."""
    timer: asyncio.TimerHandle | None = None
    attempt: asyncio.Task[None] | None = None
    """The task that is sending a question."""
    attempt_id: int = 0
    """The question of the last attempt."""
    attempt_started_s: float = 0.0

    @property
    def is_attempt_slow(self) -> bool:
        return asyncio.get_running_loop().time() - self.attempt_started_s >= SLOW_ATTEMPT_S


class BotQueues:
    """In-memory queues of the messages that one bot has to answer in the led slots, and its program's retry state."""

    def __init__(self, uid: str, requests_limit_count: int) -> None:
        self.uid = uid
        # The last question that was read, by slot.
        self.read_upto: dict[int, int] = {}
        # Slots that may have more questions.
        self.unread_slots: dict[int, None] = {}
        self.queues: dict[ChannelId, ChatQueue] = {}
        # Queues without a request in progress, in turn.
        self.ready: dict[ChatQueue, None] = {}
        # Answers that have ended and wait for the log or a pre-send hook, by question id. Their questions are not sent
        # again, because a model would be paid twice.
        self.unstored: dict[int, Answer] = {}
        self.waiting_count = self.in_flight = 0
        # Questions that a plugin has received but may not have handled, and how often it has stopped over each.
        self.handed_count = 0
        self.crashes: Counter[int] = Counter()
        self.limit = RequestLimit(requests_limit_count)
        # Failed attempts in a row to reach the program. No request is sent while `retry_timer` runs.
        self.unreachable_count = 0
        self.retry_timer: asyncio.TimerHandle | None = None
        self.poison = PoisonDetector()
        # Until then the program counts as overloaded, because it has answered a question on which it had failed.
        self.overloaded_until_s = 0.0
        self.last_error = ""
        self.failing_since = 0.0

    def add(self, slot: int, channel: ChannelId, question_id: int) -> ChatQueue:
        """Append a message for the bot, just read from a slot's stored queue, to its chat's queue in memory."""
        queue = self.queues.get(channel)
        if queue is None:
            queue = self.queues[channel] = ChatQueue(slot, channel)
            self.ready[queue] = None
        queue.ids.append(question_id)
        self.waiting_count += 1
        self.read_upto[slot] = question_id
        return queue

    def put_back(self, slot: int, channel: ChannelId, question_id: int) -> None:
        """Return a question to its place in its chat's queue, after a plugin has stopped over it."""
        self.crashes[question_id] += 1
        queue = self.queues.get(channel)
        if queue is None:
            queue = self.queues[channel] = ChatQueue(slot, channel)
            self.ready[queue] = None
        at = bisect_left(queue.ids, question_id)
        queue.ids.insert(at, question_id)
        self.waiting_count += 1
        if queue.attempt is not None and not queue.attempt.done():
            queue.index += at <= queue.index
        if not at:
            queue.first = Suspect()

    def finish(self, queue: ChatQueue, *, is_handed_over: bool = False) -> None:
        """Remove the question that was last sent to the bot from its chat's queue, once it is answered or given up."""
        if not queue.ids:
            return  # the slot has moved to another leader during the attempt
        self.unstored.pop(queue.ids[queue.index], None)
        if not is_handed_over:
            self.crashes.pop(queue.ids[queue.index], None)
        del queue.ids[queue.index]
        if not queue.index:
            queue.first = Suspect()
        queue.index = 0
        self.waiting_count -= 1

    def was_queued(self, queue: ChatQueue, request: int) -> bool:
        """Whether an attempt that has just failed seems to have timed out in the queue of an overloaded program.

        If the program has answered a later request, it has no such queue, and only hangs on this question."""
        return queue.is_attempt_slow and not self.poison.has_accepted_since(Suspect(failed_at=request))

    def discard_slot(self, slot: int) -> None:
        """Remove the questions of a slot that this node no longer leads."""
        self.read_upto.pop(slot, None)
        self.unread_slots.pop(slot, None)
        for queue in [queue for queue in self.queues.values() if queue.slot == slot]:
            if queue.timer is not None:
                queue.timer.cancel()
            self.waiting_count -= len(queue.ids)
            for question_id in self.unstored.keys() & queue.ids:
                del self.unstored[question_id]
            for question_id in self.crashes.keys() & queue.ids:
                del self.crashes[question_id]
            queue.ids.clear()
            del self.queues[queue.channel]
            self.ready.pop(queue, None)
