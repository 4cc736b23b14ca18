"""A worker's side of the log: applies the entries that its core passes on, and sends it commands and reads.

The worker's `Node` leads no slot, and writes nothing. It keeps its changes in memory until the core has written the
same ones. See feed.py.
"""

import asyncio
from collections.abc import Callable, Iterable
from itertools import count
from typing import Final

from wukong.errors import Unavailable
from wukong.node.node import APPLIED_KEY, Node, read_applied
from wukong.node.proposals.origins import node_of
from wukong.node.workers.feed_messages import (
    CaughtUp,
    Confirm,
    Entries,
    Read,
    ReadsDone,
    Requests,
    Resend,
    ToFeed,
    ToFollower,
    Written,
)
from wukong.store.generations import current_prefixes
from wukong.store.interface import SecondaryStore
from wukong.util.tasks import CoalescedCallback

_CATCH_UP_ATTEMPTS: Final = 10
_MISSED_WRITES_LIMIT_COUNT: Final = 10
_COMPARED_ROWS_COUNT: Final = 16
_STORE_IS_BEHIND: Final = "the worker process cannot see the latest database writes of the node's main process"


class Diverged(Exception):
    """A worker does not have the state of its core, so it must end."""


class SlotReplaced(Diverged):
    """A snapshot has replaced a slot in the store, and the core is about to end its workers."""


class Follower:
    """The log of a worker's `Node`.

    build: returns the node, on the store and with `forward`. It is called for the core's first write."""

    def __init__(
        self, store: SecondaryStore, slot_count: int, send: Callable[[ToFeed], None], build: Callable[[], Node]
    ) -> None:
        self._store, self._slot_count, self._send, self._build = store, slot_count, send, build
        self._node: Node | None = None
        self._prefixes: list[bytes] = []
        self._missed_writes: list[dict[int, tuple[int, int]]] = []  # in a row
        self._round = CoalescedCallback(self._send_requests)
        self._packs: list[tuple[int, bytes]] = []
        self._read_numbers = count()
        self._unsent_reads: dict[tuple[tuple[int, ...], float], Read] = {}
        self._readers: dict[int, list[asyncio.Future[str]]] = {}

    def handle(self, message: ToFollower) -> None:
        """Take the core's next message. After an exception, the process must end without handling another one."""
        node = self._node
        if node is None:
            assert isinstance(message, Written)
            self._join(message.applied)
        elif isinstance(message, Entries):
            node.apply(message.entries)
        elif isinstance(message, ReadsDone):
            if message.complete_before_ms:
                node.watermarks.from_core_ms = message.complete_before_ms
            for number in message.numbers:
                for reader in self._readers.pop(number):
                    _end_read(reader, message.error)
        elif isinstance(message, Written):
            self._replace_buffer(node, message.applied)
        elif isinstance(message, Confirm):
            self._send(CaughtUp(message.number))
        elif isinstance(message, Resend):
            node.resend(message.slot)
        else:
            self._round.interval_s = message.seconds

    def _join(self, applied: dict[int, tuple[int, int]]) -> None:
        # Twice, because a catch-up over many writes may skip a log file that the core deletes meanwhile.
        self._store.catch_up()
        self._store.catch_up()
        self._prefixes = current_prefixes(self._store, self._slot_count)
        if not self._catch_up(applied):
            raise Diverged(_STORE_IS_BEHIND)
        node = self._node = self._build()
        node.defer_writes(True)
        node.attach_log(self)
        for slot in range(self._slot_count):
            node.leadership(slot, node_of(node.node_id), 0)

    def _replace_buffer(self, node: Node, applied: dict[int, tuple[int, int]]) -> None:
        """Drop the changes that the store shows now. Otherwise keep them, and they cover its outdated rows.

        If the core flushes a write before this process has read it in RocksDB's log, older rows in this process's
        memtable hide it until the core's next write."""
        if self._catch_up(applied):
            self._missed_writes.clear()
            if not node.drop_unwritten(applied, _COMPARED_ROWS_COUNT):
                raise Diverged(
                    "the worker process and the node's main process computed different database rows from the same "
                    "log entries"
                )
        elif applied not in self._missed_writes:
            self._missed_writes.append(applied)
            if len(self._missed_writes) > _MISSED_WRITES_LIMIT_COUNT:
                raise Diverged(_STORE_IS_BEHIND)

    def _catch_up(self, applied: dict[int, tuple[int, int]]) -> bool:
        """Try to make the store show the core's last write. A catch-up misses it if the core's files change."""
        keys = [self._prefixes[slot] + APPLIED_KEY for slot in applied]
        for _ in range(_CATCH_UP_ATTEMPTS):
            self._store.catch_up()
            shown = [read_applied(row) if row else None for row in self._store.get_many(keys)]
            if shown == list(applied.values()):
                return True
            if current_prefixes(self._store, self._slot_count) != self._prefixes:
                raise SlotReplaced("a snapshot has replaced a slot's data, so the worker process must reload its state")
            # The core no longer waits for a worker that it has ended.
            if any(not found or found > due for found, due in zip(shown, applied.values(), strict=True)):
                raise Diverged("the database is ahead of the log entries that the worker has applied")
        return False

    # -- for the node --

    def forward(self, leader: int, slot: int, pack: bytes) -> bool:
        self._packs.append((slot, pack))
        self._round.request()
        return True

    def wake(self) -> None:
        raise AssertionError(
            "a worker process was asked to act as a slot's leader, which only the node's main process can do"
        )

    def accepts(self, group: int) -> bool:
        return False

    async def barrier(self, groups: Iterable[int], timeout_s: float) -> None:
        """Wait for the core's barrier, whose answer follows the entries that it has waited for."""
        key = tuple(groups), timeout_s
        if (read := self._unsent_reads.get(key)) is None:
            read = self._unsent_reads[key] = Read(next(self._read_numbers), *key)
            self._readers[read.number] = []
            self._round.request()
        loop = asyncio.get_running_loop()
        reader: asyncio.Future[str] = loop.create_future()
        self._readers[read.number].append(reader)
        # The core has the same limit, but may be frozen.
        timer = loop.call_later(
            timeout_s,
            _end_read,
            reader,
            f"this node did not catch up with the Raft log within {timeout_s} s; try again",
        )
        try:
            if error := await reader:
                raise Unavailable(error)
        finally:
            timer.cancel()

    def _send_requests(self) -> None:
        self._send(Requests(self._packs, list(self._unsent_reads.values())))
        self._packs, self._unsent_reads = [], {}


def _end_read(reader: asyncio.Future[str], error: str) -> None:
    if not reader.done():
        reader.set_result(error)
