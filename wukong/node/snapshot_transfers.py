"""Snapshot transfer between nodes: brings a follower up to date when the log entries it lacks are deleted.

See docs/design/snapshots.md.
"""

from collections.abc import Callable

from wukong.node.archive.catch_up import CatchUp
from wukong.node.snapshots.messages import ARCHIVE_ONLY, Chunk, Done, Entries, Gone, Offer, Pull, PullEntries, decode
from wukong.node.snapshots.options import SnapshotOptions, TransferProgress
from wukong.node.snapshots.receiver import Install, SnapshotReceiver
from wukong.node.snapshots.sender import Send, SnapshotSender
from wukong.raft.log import Snapshot
from wukong.store.generations import Generations
from wukong.store.interface import Store
from wukong.util.clock import Clock
from wukong.util.metrics import MetricSpec, counter, gauge

_PULL_PAUSE_S = 5.0
"""Longer than a follower takes to get from the rows to the archive, and from one chunk of the archive to the next."""


class Snapshots:
    """Sends snapshots of slots that this node leads, and receives those of other slots, or archived log entries.

    send: (node, slot, body) -> False if the message is lost. install, snapshot_at, term_of, applied_index: functions of
    the Raft runtime. The behaviour is deterministic for a given clock, event loop and sequence of messages.
    """

    def __init__(
        self,
        *,
        slot_count: int,
        store: Store,
        generations: Generations,
        send: Send,
        install: Install,
        snapshot_at: Callable[[int, int], Snapshot],
        term_of: Callable[[int], int],
        applied_index: Callable[[int], int],
        catch_up: CatchUp,
        clock: Clock,
        options: SnapshotOptions | None = None,
    ) -> None:
        options = options or SnapshotOptions()
        self._slot_count = slot_count
        self._catch_up = catch_up
        self._clock = clock
        self._pulled_until: dict[int, float] = {}  # by slot
        self.sender = SnapshotSender(
            store, generations.prefix, snapshot_at, term_of, send, clock, options, catch_up.log_base, applied_index
        )
        self.receiver = SnapshotReceiver(store, generations, send, install, applied_index, term_of, clock, options)
        self._is_running = False
        self.malformed_messages = 0
        """Received messages that could not be decoded."""

    def metrics(self) -> list[MetricSpec]:
        return [
            gauge("wukong_snapshots", "Snapshot transfers in progress.", lambda: len(self.progress())),
            counter(
                "wukong_snapshot_sent_bytes", "Bytes of snapshots sent to other nodes.", lambda: self.sender.sent_bytes
            ),
            counter(
                "wukong_log_archive_sent_bytes",
                "Bytes of the log archive sent to other nodes.",
                lambda: self._catch_up.sender.sent_bytes,
            ),
        ]

    def start(self) -> None:
        self._is_running = True
        self.sender.start()
        self.receiver.start()

    async def stop(self, timeout_s: float = 5.0) -> None:
        """End all incoming and outgoing snapshot transfers, when the node stops.

        Stop the log first, because only that ends an installation in progress."""
        self.sender.stop()
        self._is_running = False
        await self._catch_up.sender.stop()
        await self._catch_up.receiver.stop()
        await self.receiver.stop(timeout_s)

    def offer(self, slot: int, node: int) -> None:
        """Offer a snapshot to a follower that needs deleted log entries. See `SnapshotSender.offer`."""
        self.sender.offer(slot, node)

    def pinned_index(self, slot: int) -> int | None:
        """Index up to which the log of a slot may be trimmed. See `SnapshotSender.pinned_index`."""
        return self.sender.pinned_index(slot)

    def is_pulled(self, slot: int) -> bool:
        """Whether a follower is pulling a slot from this node.

        The archive counts too, because another leader may lack the entries that follow a long copy."""
        is_copied = any(each.slot == slot for each in self.sender.progress())
        return is_copied or self._pulled_until.get(slot, 0.0) > self._clock.monotonic()

    def connected(self, node: int) -> None:
        self.receiver.connected(node)

    def handle_message(self, from_node: int, slot: int, body: object) -> None:
        """Decode a snapshot transfer message from another node, and pass it to the sender or the receiver.

        A malformed one is counted and ignored."""
        if not self._is_running:
            return
        message = decode(body) if 0 <= slot < self._slot_count else None
        if isinstance(message, Pull | PullEntries | Done):
            self._pulled_until[slot] = self._clock.monotonic() + _PULL_PAUSE_S
        if message is None:
            self.malformed_messages += 1
        elif isinstance(message, Offer):
            if not self._catch_up.receiver.take_offer(from_node, slot, message) and message.id != ARCHIVE_ONLY:
                self.receiver.handle_offer(from_node, slot, message)
        elif isinstance(message, PullEntries):
            self._catch_up.sender.handle_pull(from_node, slot, message)
        elif isinstance(message, Entries):
            self._catch_up.receiver.handle_entries(from_node, slot, message)
        elif isinstance(message, Chunk):
            self.receiver.handle_chunk(from_node, slot, message)
        elif isinstance(message, Pull):
            self.sender.handle_pull(from_node, slot, message)
        elif isinstance(message, Gone):
            self.receiver.handle_gone(from_node, slot, message)
        else:
            assert isinstance(message, Done)
            self.sender.handle_done(from_node, slot, message)

    def progress(self) -> list[TransferProgress]:
        """Progress of all running snapshot transfers, outgoing ones first, for status and metrics."""
        return self.sender.progress() + self.receiver.progress() + self._catch_up.receiver.progress()
