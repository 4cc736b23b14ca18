"""Counter of the users who are online in the whole cluster, for the console's overview.

Every node stores the sessions of all nodes, so the count needs no request to another node, whatever its version.
"""

import asyncio
from typing import Final

from wukong.api.data.slots import PAGE_LIMIT, Slots
from wukong.channel.queries import online_uids
from wukong.util.clock import Clock
from wukong.util.work_queue import TimeSlice

MIN_REUSE_S: Final = 2.0
REUSE_FACTOR: Final = 20
"""A count is reused for this many times as long as it took, which limits its share of the CPU in a large cluster."""


class OnlineCounter:
    """Counts the users with a session in all slots, and caches the result for the console's pages."""

    def __init__(self, slots: Slots, clock: Clock) -> None:
        self._slots = slots
        self._clock = clock
        self._lock = asyncio.Lock()
        self._count = 0
        self._expires_at_s = float("-inf")

    async def count(self) -> int:
        """The number of users with at least one session. All pages share one recent count."""
        async with self._lock:
            if (start_s := self._clock.monotonic()) >= self._expires_at_s:
                self._count = await self._scan()
                end_s = self._clock.monotonic()
                self._expires_at_s = end_s + max(MIN_REUSE_S, REUSE_FACTOR * (end_s - start_s))
            return self._count

    async def _scan(self) -> int:
        count, pace = 0, TimeSlice()
        # Read local state without a barrier: the console shows the overview even while slots have no leader.
        for slot in range(self._slots.slot_count):
            start, last_uid = b"", None
            while True:
                uids, start = online_uids(self._slots.local_slot_state(slot), start=start, limit=PAGE_LIMIT)
                if uids:
                    # A user's sessions may continue on the next page.
                    count += len(uids) - (uids[0] == last_uid)
                    last_uid = uids[-1]
                await pace.yield_if_expired()
                if not start:
                    break
        return count
