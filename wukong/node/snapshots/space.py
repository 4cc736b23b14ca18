"""Follower's check that its disk has room for a snapshot, beside the rows that the snapshot will replace."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence

from wukong.errors import DataError
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle
from wukong.util.metrics import format_bytes
from wukong.util.tasks import cancel_and_wait, start_background_task

logger = logging.getLogger(__name__)

SHORTAGE_ADVICE = (
    "enlarge its disk. If the node has old data, you can instead replace its data directory with an empty one, or with "
    "one from wukong cluster copy-data (see docs/nodes.md, Disk space for a copy)"
)
# Received rows are compressed less than the leader's old ones, until they reach the last level.
_SPACE_FACTOR = 1.5
# A leader repeats a rejected offer several times within this period.
_SHORTAGE_S = 5.0
_WARNING_INTERVAL_S = 3_600.0


class SnapshotSpace:
    """Decides whether a snapshot fits on the disk, and reports one that doesn't. By default, every snapshot fits."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._may_warn = LogThrottle(clock, _WARNING_INTERVAL_S)
        self._lacking_bytes, self._rejected_at = 0, -math.inf
        self._compaction_task: asyncio.Task[None] | None = None
        self.available_bytes: Callable[[], float] = lambda: math.inf
        """Returns the disk space that snapshots may take."""
        self.compact: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        """Frees the space of deleted rows. Raises OSError or DataError."""
        self.has_deleted_rows = True
        """Whether rows may have been deleted since the last call of `compact`."""

    async def stop(self) -> None:
        await cancel_and_wait([self._compaction_task])

    def lacking_bytes(self) -> int:
        """How much more disk space this node needs for a snapshot that it keeps rejecting; 0 if it rejects none."""
        return self._lacking_bytes if self._clock.monotonic() - self._rejected_at < _SHORTAGE_S else 0

    def admit(self, size_bytes: int, running_bytes: Sequence[int]) -> bool:
        """Whether to accept an offer now. Takes `Offer.size_bytes` of that offer, and of the running transfers."""
        lacking_bytes = _SPACE_FACTOR * (size_bytes + sum(running_bytes)) - self.available_bytes()
        if lacking_bytes <= 0:
            return True
        if running_bytes or (self._compaction_task is not None and not self._compaction_task.done()):
            return False  # there may be room afterwards
        if self.has_deleted_rows:
            # A node that has not caught up since its start runs no other compactions.
            self.has_deleted_rows = False
            self._compaction_task = start_background_task(self._compact())
            return False
        self._lacking_bytes, self._rejected_at = math.ceil(lacking_bytes), self._clock.monotonic()
        if self._may_warn():
            logger.error(
                "this node can't catch up, because it needs %s more disk space for a copy of the data; %s",
                format_bytes(self._lacking_bytes),
                SHORTAGE_ADVICE,
            )
        return False

    async def _compact(self) -> None:
        try:
            await self.compact()
        except (OSError, DataError) as error:
            logger.error("the disk space of deleted rows could not be freed for a snapshot: %s", error)
