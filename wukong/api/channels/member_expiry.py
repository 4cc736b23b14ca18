"""Background job of slot leaders: ends the membership of temporary members who have been offline for a while.

A membership ends after the timeout has passed since the member was added, since their last session ended, and since
this node last could not serve clients. None of these times moves back, so a member who is not due within one timeout
cannot become due before it has passed. The job therefore reads all temporary members only twice per timeout, and checks
those who are due in between once more at their time.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable
from itertools import batched

from wukong.api.data.slots import Slots, chunks
from wukong.channel.commands import ExpireMembers
from wukong.channel.members.temporary_members import TemporaryMember, temporary_members
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.presence import last_session_end
from wukong.errors import RequestRefused, Unavailable
from wukong.limits import LIST_SLICE_ROWS, MAX_CLOCK_AHEAD_MS, SECOND_MS
from wukong.util.tasks import run_in_parallel
from wukong.util.work_queue import PacedSlice, TimeSlice

log = logging.getLogger(__name__)

DUE_LIMIT_COUNT = 200_000
"""Members whose end is planned at once, per node. Further ones are found by the next scan."""

_STEP_S = 1.0
_PAGE_ROWS = 50


class MemberExpiry:
    """Finds the temporary members whose time is up in the slots that this node leads, and proposes their removal.

    timeout_ms: how long a member may be offline. serving_ms: for how long this node has served clients without a break.
    """

    def __init__(self, slots: Slots, timeout_ms: int, serving_ms: Callable[[], float]) -> None:
        self._slots = slots
        self._timeout_ms = timeout_ms
        self._serving_ms = serving_ms
        self._due: defaultdict[int, list[TemporaryMember]] = defaultdict(list)
        """Second at which their time is up -> members."""
        self._scanned_ms = 0
        self._scanned_slots: list[int] = []

    async def run(self) -> None:
        """Remove members when their time is up, until cancelled."""
        while True:
            await asyncio.sleep(_STEP_S)
            try:
                await self.step()
            except (RequestRefused, Unavailable) as fault:
                log.info("the removal of temporary members is delayed: %s", fault)

    async def step(self) -> None:
        """Remove the members whose time is up now. Scans all members first if the last scan is outdated."""
        if self._serving_ms() < self._timeout_ms:
            self._scanned_ms = 0
            return
        led = [slot for slot in range(self._slots.slot_count) if self._slots.leads(slot)]
        if led != self._scanned_slots or not 0 <= self._slots.now_ms - self._scanned_ms < self._timeout_ms // 2:
            await self._scan(led)
        for second in sorted(self._due):
            if second * SECOND_MS > self._slots.now_ms:
                break
            slices = map(list, batched(self._due.pop(second), LIST_SLICE_ROWS))
            await run_in_parallel(self._remove, slices, self._slots.scale_by_led_share(1))

    async def _scan(self, led: list[int]) -> None:
        """Plan the end of all members whose time is up before the next scan."""
        self._scanned_ms, self._scanned_slots = self._slots.now_ms, led
        self._due.clear()
        pace, count, limit = PacedSlice(), 0, self._slots.scale_by_led_share(DUE_LIMIT_COUNT)
        for slot in led:
            start = b""
            while count < limit:
                page, start = temporary_members(self._slots.local_slot_state(slot), start=start, limit=_PAGE_ROWS)
                for member in page:
                    due_ms = self._due_ms(member)
                    if due_ms is not None and due_ms <= self._scanned_ms + self._timeout_ms // 2:
                        self._due[-(-due_ms // SECOND_MS)].append(member)
                        count += 1
                await pace.yield_if_expired()
                if not start:
                    break

    def _due_ms(self, member: TemporaryMember) -> int | None:
        """When a member's time is up, as far as this node knows. None while the member is online."""
        end = last_session_end(self._slots.local_state(member.uid), member.uid)
        if end is None:
            return None
        # A time far ahead came from a wrong clock, and would keep the member until then.
        latest_ms = self._slots.now_ms + MAX_CLOCK_AHEAD_MS
        return max((at for at in (member.added_ms, end.ended_ms) if at <= latest_ms), default=0) + self._timeout_ms

    async def _remove(self, members: list[TemporaryMember]) -> None:
        """Check planned members against all logins that were confirmed so far, and remove those who are still due."""
        await self._slots.catch_up([member.uid for member in members])
        pace = TimeSlice()
        by_channel: defaultdict[ChannelId, dict[str, int]] = defaultdict(dict)
        for member in members:
            if (due_ms := self._due_ms(member)) is not None and due_ms <= self._slots.now_ms:
                by_channel[member.channel][member.uid] = member.added_ms
            await pace.yield_if_expired()
        # The barrier may have waited through an outage.
        if self._serving_ms() >= self._timeout_ms:
            commands = [
                (channel.id, ExpireMembers(channel, [(uid, added_ms[uid]) for uid in uids]))
                for channel, added_ms in by_channel.items()
                for uids in chunks(channel, list(added_ms), LIST_SLICE_ROWS)
            ]
            await self._slots.execute_all(commands)
