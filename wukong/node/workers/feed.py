"""The core's side of its workers' log: passes committed entries to them, and their commands and reads to the log.

A worker applies every entry itself, into a buffer over a read-only copy of the core's store (follower.py). While there
are workers, the core buffers its own changes too. It writes them at intervals, and only when all workers have seen its
last write. So a worker's store is never ahead of what the worker has applied. See docs/design/workers.md.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from wukong.errors import Unavailable
from wukong.limits import MIB
from wukong.node.node import Node
from wukong.node.workers.confirmations import Confirmations
from wukong.node.workers.feed_messages import (
    Entries,
    Read,
    ReadsDone,
    Requests,
    Resend,
    RoundLength,
    ToFeed,
    ToFollower,
    Written,
)
from wukong.raft.runtime import Runtime
from wukong.raft.statemachine import Committed
from wukong.util.clock import Clock
from wukong.util.tasks import CoalescedCallback, TaskSet, cancel_and_wait, wait_for_event

WRITE_INTERVAL_S: Final = 0.1
_TICKS_PER_SECOND: Final = 10
EARLY_WRITE_BYTES: Final = MIB // 2
"""The core writes this much without waiting for the interval, because a larger write would block its event loop."""
UNWRITTEN_LIMIT_BYTES: Final = 16 * MIB
"""Of entries and rows since the last write. Over it, the core applies nothing until the workers have caught up.

It does not end them for that: a burst makes healthy workers fall behind too."""
_SWEEP_INTERVAL_S: Final = 1.0
ROUND_S: Final = 0.01
_BUSY_SHARE: Final = 0.5
_RELAXED_SHARE: Final = 0.25
"""Rounds halve the core's work, so they end only well below the share of busy time at which they begin."""
_SHARED_BARRIER_S: Final = 0.25
"""After this time, reads get barriers of their own, so that a slot without a leader delays no reads of others."""


@dataclass(slots=True, eq=False)
class Subscriber:
    """A worker, as the feed knows it."""

    send: Callable[[ToFollower], None]
    dismiss: Callable[[str], None]
    """Ends the worker's process for a reason that is not its fault."""
    fail: Callable[[str], None]
    """Ends it for a fault."""
    has_joined: bool = False
    """Whether the worker has got its first write. It gets all entries after that."""


class Feed:
    """Serves the followers of a node's workers. Its `run` task must be running.

    thread_time: the CPU time of the calling thread."""

    def __init__(
        self, node: Node, runtime: Runtime, clock: Clock, thread_time: Callable[[], float] = time.thread_time
    ) -> None:
        self._node, self._runtime = node, runtime
        self._monotonic, self._thread_time = clock.monotonic, thread_time
        self._subscribers: dict[int, Subscriber] = {}
        self.confirmations = Confirmations()
        self._write_number = 0  # of the confirmation that follows the last write
        self._entries_bytes = 0  # since the last write
        self._packs: list[tuple[int, bytes]] = []
        self._reads: list[tuple[Subscriber, list[Read]]] = []
        self._round = CoalescedCallback(self._begin_round)
        self._tasks = TaskSet()
        self._has_lost_worker = asyncio.Event()
        self._measured_at = self._monotonic(), thread_time()
        node.followers = self
        runtime.on_applied = self._on_applied

    @property
    def is_busy(self) -> bool:
        """Whether the core's thread is so busy that commands wait for rounds."""
        return self._round.interval_s > 0

    def add(self, worker: int, subscriber: Subscriber) -> None:
        """Take a worker that has opened the store. It joins with the next write."""
        self._subscribers[worker] = subscriber
        self._node.defer_writes(True)
        self._write_if_confirmed()

    def remove(self, worker: int) -> None:
        """Forget a worker whose process is ending."""
        if (subscriber := self._subscribers.pop(worker, None)) is None:
            return
        # It gets no more entries, so the answer to a barrier would let it serve a stale read before it is gone.
        subscriber.send = lambda message: None
        self.confirmations.remove(worker)
        self._has_lost_worker.set()
        self._write_if_confirmed()
        if not self._subscribers:
            self._node.defer_writes(False)
            self._set_round(0.0)

    def handle(self, worker: int, message: ToFeed) -> None:
        if (subscriber := self._subscribers.get(worker)) is None:
            return
        if isinstance(message, Requests):
            self._take_requests(subscriber, message)
            return
        self.confirmations.record_answer(worker, message.number)
        if self._unwritten_bytes() >= EARLY_WRITE_BYTES:
            self._write_if_confirmed()

    async def run(self) -> None:
        """Until cancelled, write the store, switch rounds, and end stuck workers and the sessions of lost ones."""
        self._tasks.start(self._end_lost_sessions())
        try:
            while True:
                for _ in range(_TICKS_PER_SECOND):
                    await asyncio.sleep(WRITE_INTERVAL_S)
                    self._tick()
                self.confirmations.end_stuck_workers()
                # Also without changes: a worker holds deleted files open, with erased text, until it catches up.
                self._write_if_confirmed()
                self._adapt_rounds()
        finally:
            await cancel_and_wait(self._tasks)

    async def _end_lost_sessions(self) -> None:
        """A successor ends the sessions too, but may not come. Repeated, because a last pack may still be committed."""
        while True:
            await wait_for_event(self._has_lost_worker, _SWEEP_INTERVAL_S)
            self._has_lost_worker.clear()
            await self._node.end_workers_except(self._subscribers)

    # -- entries and writes --

    def _broadcast(self, message: ToFollower) -> None:
        for subscriber in self._subscribers.values():
            if subscriber.has_joined:
                subscriber.send(message)

    def _on_applied(self, entries: list[Committed]) -> None:
        if not self._subscribers:
            return
        self._broadcast(Entries(entries))
        self._entries_bytes += sum(len(entry.data) for entry in entries) + len(entries)
        if (size_bytes := self._unwritten_bytes()) >= EARLY_WRITE_BYTES:
            self._runtime.pause_applying(size_bytes >= UNWRITTEN_LIMIT_BYTES)
            self._write_if_confirmed()

    def _unwritten_bytes(self) -> int:
        return self._entries_bytes + self._node.unwritten_bytes()

    def _tick(self) -> None:
        if not self.confirmations.is_confirmed(self._write_number):
            # So a worker confirms its progress through a long backlog, and does not count as stuck.
            self.confirmations.request()
        elif self._entries_bytes or not all(each.has_joined for each in self._subscribers.values()):
            self._write_if_confirmed()

    def _write_if_confirmed(self) -> None:
        if not self._node.defers_writes or not self.confirmations.is_confirmed(self._write_number):
            return
        if self._runtime.has_failed:
            return  # the buffer may have half of an entry
        try:
            self._node.write_store()
        except OSError as error:
            self._runtime.fail(error)
            return
        self._entries_bytes = 0
        self._runtime.pause_applying(False)
        written = Written(self._node.applied())
        for worker, subscriber in self._subscribers.items():
            subscriber.send(written)
            if not subscriber.has_joined:
                subscriber.send(RoundLength(self._round.interval_s))
                subscriber.has_joined = True
                self.confirmations.add(worker, subscriber.send, subscriber.fail)
        self._write_number = self.confirmations.request()

    # -- wukong.node.node.Followers --

    def resend(self, slot: int) -> None:
        self._broadcast(Resend(slot))

    def slot_replaced(self) -> None:
        for worker in list(self._subscribers):
            self._subscribers[worker].dismiss(
                "this node fell behind, so its data was replaced with a snapshot from the leader"
            )
            self.remove(worker)

    # -- commands and reads of the workers --

    def _take_requests(self, subscriber: Subscriber, requests: Requests) -> None:
        for slot, pack in requests.packs:
            if self._node.leads(slot):
                # It waits for the round in the node's queue.
                self._node.pass_on(slot, pack)
            else:
                self._packs.append((slot, pack))
        if requests.reads:
            self._reads.append((subscriber, requests.reads))
        if self._packs or self._reads:
            self._round.request()

    def _begin_round(self) -> None:
        """Send the waiting barriers, entries and packs together, because a frame costs more than its messages."""
        if self._reads:
            self._tasks.start(self._answer_together(self._reads))
            self._reads = []
        # The task needs one more iteration of the event loop to reach the links.
        asyncio.get_running_loop().call_soon(self._pass_on_commands)

    def _pass_on_commands(self) -> None:
        # First, so that the log's step runs before the write that the first pack schedules.
        self._runtime.begin_round()
        packs, self._packs = self._packs, []
        for slot, pack in packs:
            self._node.pass_on(slot, pack)

    async def _answer_together(self, reads: list[tuple[Subscriber, list[Read]]]) -> None:
        slots = {slot for _, of_worker in reads for read in of_worker for slot in read.slots}
        try:
            complete_before_ms = await self._barrier(sorted(slots), _SHARED_BARRIER_S)
        except Unavailable:
            for subscriber, of_worker in reads:
                for read in of_worker:
                    self._tasks.start(self._answer(subscriber, read))
        else:
            for subscriber, of_worker in reads:
                subscriber.send(ReadsDone([read.number for read in of_worker], complete_before_ms))

    async def _answer(self, subscriber: Subscriber, read: Read) -> None:
        try:
            complete_before_ms = await self._barrier(read.slots, read.timeout_s)
        except Unavailable as error:
            subscriber.send(ReadsDone([read.number], error=str(error)))
        else:
            subscriber.send(ReadsDone([read.number], complete_before_ms))

    async def _barrier(self, slots: Sequence[int], timeout_s: float) -> int:
        """Wait for a barrier, and return `ReadsDone.complete_before_ms`. Raises Unavailable."""
        complete_before_ms = self._node.complete_before_ms() if len(slots) == self._node.slot_count else 0
        await self._runtime.barrier(slots, timeout_s)
        return complete_before_ms

    # -- rounds --

    def _adapt_rounds(self) -> None:
        """Let commands and reads wait for each other only while this thread is busy, because that delays them."""
        before, self._measured_at = self._measured_at, (self._monotonic(), self._thread_time())
        busy_share = (self._measured_at[1] - before[1]) / (self._measured_at[0] - before[0])
        if busy_share > _BUSY_SHARE and self._subscribers:
            self._set_round(ROUND_S)
        elif busy_share < _RELAXED_SHARE:
            self._set_round(0.0)

    def _set_round(self, seconds: float) -> None:
        if seconds != self._round.interval_s:
            self._round.interval_s = seconds
            self._runtime.request_round = self._round.request if seconds else None
            self._broadcast(RoundLength(seconds))
