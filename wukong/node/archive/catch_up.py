"""Brings a follower up to date from the leader's log archive, in place of a snapshot (docs/design/archive.md)."""

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from wukong.node.archive.reader import LogReader
from wukong.node.snapshots.messages import Done, Entries, Offer, PullEntries, encode
from wukong.node.snapshots.options import TransferProgress
from wukong.node.snapshots.sender import Send
from wukong.raft.filter import committed_append
from wukong.raft.log import FIRST_INDEX, Entry
from wukong.raft.runtime import Runtime
from wukong.util.byte_rate import ByteRate
from wukong.util.tasks import TaskSet, cancel_and_wait, start_background_task

log = logging.getLogger(__name__)

_MAX_SLOTS: Final = 8
"""Slots that a follower pulls at once. It ignores further offers, which the leaders repeat."""
_TIMEOUT_S: Final = 3.0
"""A transfer ends if a chunk takes longer. The leader's next offer starts another."""
_APPLY_POLL_S: Final = 0.005


class EntrySender:
    """On a leader: answers followers' requests for archived entries in turn. bytes_per_s: 0 for no limit."""

    def __init__(self, reader: LogReader, runtime: Runtime, send: Send, bytes_per_s: int) -> None:
        self._reader = reader
        self._runtime = runtime
        self._send = send
        self._rate = ByteRate(bytes_per_s, asyncio.get_running_loop().time)
        self._pulls: dict[tuple[int, int], PullEntries] = {}  # (node, slot) -> its latest request
        self._task: asyncio.Task[None] | None = None
        self.sent_bytes = 0

    async def stop(self) -> None:
        await cancel_and_wait([self._task])

    def handle_pull(self, node: int, slot: int, pull: PullEntries) -> None:
        self._pulls[node, slot] = pull
        if self._task is None or self._task.done():
            self._task = start_background_task(self._serve())

    async def _serve(self) -> None:
        while self._pulls:
            node, slot = next(iter(self._pulls))
            pull = self._pulls.pop((node, slot))
            # Entries in memory may be uncommitted, and Raft sends those itself.
            is_archived = pull.after < self._reader.logs[slot].base_index
            entries = await self._reader.read(slot, pull.after) if is_archived else []
            if not self._runtime.is_leader(slot) or self._runtime.term(slot) != pull.term:
                entries = []
            if self._send(node, slot, encode(Entries(pull.id, pull.term, entries))):
                size = _size_bytes(entries)
                self.sent_bytes += size
                self._rate.add(size)
                await asyncio.sleep(self._rate.pause_s)


@dataclass
class _Transfer:
    """One slot that a follower pulls from a leader's archive."""

    node: int
    offer: Offer
    answered: asyncio.Event = field(default_factory=asyncio.Event)
    last_index: int = 0
    """Where the last answer ends; 0 if it had no entries."""
    pulled_after: int = 0
    """Where that answer begins."""
    entries: int = 0
    bytes: int = 0


class EntryReceiver:
    """On a follower: pulls archived entries as fast as they are applied, and passes them to Raft."""

    def __init__(self, runtime: Runtime, send: Send) -> None:
        self._runtime = runtime
        self._send = send
        self._transfers: dict[int, _Transfer] = {}
        self._tasks = TaskSet()

    async def stop(self) -> None:
        await cancel_and_wait(list(self._tasks))

    def progress(self) -> list[TransferProgress]:
        return [
            TransferProgress(slot, each.node, False, each.offer.index, each.entries, each.bytes, "log entries")
            for slot, each in self._transfers.items()
        ]

    def take_offer(self, node: int, slot: int, offer: Offer) -> bool:
        """Answer a snapshot offer by pulling entries. False if this node needs the rows.

        The snapshot's index doesn't matter: it may be hours old, because another node is still copying it."""
        committed = self._runtime.commit_index(slot)
        # For an empty disk, copying the rows is less work than applying all that ever happened.
        if committed == FIRST_INDEX or not 0 < offer.log_base <= committed:
            return False
        if (running := self._transfers.get(slot)) is not None:
            if offer.term >= running.offer.term:
                running.node, running.offer = node, offer
        elif len(self._transfers) < _MAX_SLOTS:
            transfer = self._transfers[slot] = _Transfer(node, offer)
            self._tasks.start(self._pull_all(slot, transfer))
        return True

    def handle_entries(self, node: int, slot: int, answer: Entries) -> None:
        """Append a leader's archived entries to the log. A late answer is as harmless as any late Raft message."""
        if answer.entries:
            self._runtime.receive(slot, node, committed_append(answer.term, answer.entries))
        transfer = self._transfers.get(slot)
        if transfer is not None and (transfer.node, transfer.offer.term) == (node, answer.term):
            transfer.last_index = answer.entries[-1][1] if answer.entries else 0
            transfer.entries += len(answer.entries[1:])
            transfer.bytes += _size_bytes(answer.entries)
            transfer.answered.set()

    async def _pull_all(self, slot: int, transfer: _Transfer) -> None:
        with suppress(TimeoutError):
            while await self._pull_chunk(slot, transfer):
                pass
            self._send(transfer.node, slot, encode(Done(transfer.offer.id, transfer.offer.term)))
        del self._transfers[slot]
        if transfer.entries:
            log.info("slot %d: got %d entries from the log archive of node %d", slot, transfer.entries, transfer.node)

    async def _pull_chunk(self, slot: int, transfer: _Transfer) -> bool:
        """Request the next chunk while the last one is applied. False if there is none. Raises TimeoutError."""
        after = max(self._runtime.commit_index(slot), transfer.last_index)
        async with asyncio.timeout(_TIMEOUT_S):
            # Before the first chunk too, because an earlier transfer may have timed out while applying is paused.
            await self._wait_until_applied(slot, transfer.pulled_after or after)
            transfer.pulled_after = after
            transfer.answered.clear()
            self._send(transfer.node, slot, encode(PullEntries(transfer.offer.id, transfer.offer.term, after)))
            await transfer.answered.wait()
            if not transfer.last_index:
                await self._wait_until_applied(slot, after)
        return transfer.last_index > 0

    async def _wait_until_applied(self, slot: int, index: int) -> None:
        while self._runtime.applied_index(slot) < index:  # noqa: ASYNC110 - an event would add work to every apply
            await asyncio.sleep(_APPLY_POLL_S)


class CatchUp:
    """Both sides of catching up from the archive, on one node."""

    def __init__(self, reader: LogReader, runtime: Runtime, send: Send, bytes_per_s: int) -> None:
        self.log_base = reader.base_index
        self.sender = EntrySender(reader, runtime, send, bytes_per_s)
        self.receiver = EntryReceiver(runtime, send)


def _size_bytes(entries: list[Entry]) -> int:
    return sum(len(command) for command, _, _ in entries[1:])
