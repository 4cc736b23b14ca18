"""GET /user/search: finds users by a part of their uid.

Users whose uid starts with the text are found by a range of keys. Other matches need a scan, because no index covers
the inside of uids: first over devices, which are few per user and in one slot, then over the members of all channels. A
request scans for at most one second and returns a cursor to continue.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Annotated

import msgspec

from wukong.api.data.full_scan import FullScan
from wukong.api.data.slots import Slots, check_id
from wukong.api.http.body import Int
from wukong.api.http.request import page_size, refuse_if
from wukong.api.http.route import get
from wukong.channel.queries import devices, find_channel_uids, find_device_uids, uids_with_prefix
from wukong.channel.schema.row_keys import listed_key
from wukong.channel.users.presence import sessions_of
from wukong.errors import RequestRefused
from wukong.util.work_queue import TimeSlice

DEFAULT_LIMIT = 50
MAX_LIMIT = 100
TIME_LIMIT_S = 1.0
"""Maximum duration of one request, which always reads at least one page of rows."""

_PAGE_ROWS = 500
_DEVICES, _CHANNELS = range(2)
_READ = (find_device_uids, find_channel_uids)


class PeopleQuery(msgspec.Struct):
    text: Annotated[str, "The uid or a part of it. The letters a to z match in either case"] = ""
    limit: Annotated[Int, "50 by default, at most 100"] = 0
    cursor: Annotated[str, "`cursor` of the previous response, to continue"] = ""


class PersonShape(msgspec.Struct, frozen=True):
    uid: Annotated[str, "uid of the user"]
    online: Annotated[bool, "Whether a device is connected"]
    devices: Annotated[int, "Number of device flags that have a token"]


class PeopleShape(msgspec.Struct, frozen=True):
    users: Annotated[
        list[PersonShape], "Users whose uid starts with the text; if there are none, some whose uid contains it"
    ]
    cursor: Annotated[str, "Send this value in the next request to continue; empty when the search is complete"]


class _Position(msgspec.Struct):
    """Where the scan of a user search continues in the next request; as text, the API's `cursor`."""

    step: int = _DEVICES
    slot: int = 0
    start: bytes = b""
    last_prefix_match: str = ""
    """Last uid that was returned because it starts with the text."""

    def text(self) -> str:
        return f"{self.step}.{self.slot}.{self.start.hex()}.{self.last_prefix_match.encode().hex()}"


class UserSearch:
    def __init__(self, slots: Slots, full_scan: FullScan) -> None:
        self._slots = slots
        self._full_scan = full_scan

    @get("/user/search", example={"text": "ali"}, for_operators=True, has_cors=True, for_back_ends=True)
    async def search(self, query: PeopleQuery) -> PeopleShape:
        """Find users by a part of their uid (not in WuKongIM); for operators."""
        refuse_if(not query.text, "`text` is missing; specify a part of the uid to search for")
        text, position = check_id(query.text), self._parse_cursor(query.cursor)
        limit = page_size(query.limit, DEFAULT_LIMIT, MAX_LIMIT)
        async with self._full_scan.exclusive():
            await self._slots.read_all()
            uids = [] if query.cursor else await self._starting_with(text, limit)
            if uids:
                position.last_prefix_match = uids[-1]
            else:
                uids = await self._containing(text, position, limit)
        pace, users = TimeSlice(), []
        for uid in uids:
            state = self._slots.local_state(uid)
            flags = {device.device_flag for device in devices(state, uid=uid, limit=_PAGE_ROWS)[0]}
            users.append(PersonShape(uid, bool(sessions_of(state, uid)), len(flags)))
            await pace.yield_if_expired()
        return PeopleShape(users, "" if position.step > _CHANNELS else position.text())

    async def _starting_with(self, text: str, limit: int) -> list[str]:
        pace, uids = TimeSlice(), set[str]()
        for slot in range(self._slots.slot_count):
            uids.update(uids_with_prefix(self._slots.local_slot_state(slot), text, limit))
            await pace.yield_if_expired()
        return sorted(uids)[:limit]

    async def _containing(self, text: str, position: _Position, limit: int) -> list[str]:
        """About `limit` users whose uid contains the text; slightly more, because whole pages of rows are read."""
        matches: list[str] = []
        end = asyncio.get_running_loop().time() + TIME_LIMIT_S
        async for uids in self._pages(text, position):
            matches += [uid for uid in uids if uid > position.last_prefix_match or not uid.startswith(text)]
            if len(matches) >= limit or asyncio.get_running_loop().time() > end:
                break
        return matches

    async def _pages(self, text: str, position: _Position) -> AsyncIterator[list[str]]:
        """Scan page by page for uids that contain the text, yield those not found before, and advance `position`."""
        pace, pattern = TimeSlice(), text.encode().lower()
        while position.step <= _CHANNELS:
            step, slot = position.step, position.slot
            uids, position.start = _READ[step](
                self._slots.local_slot_state(slot), pattern, start=position.start, limit=_PAGE_ROWS
            )
            if not position.start:
                position.slot += 1
                if position.slot == self._slots.slot_count:
                    position.step, position.slot = step + 1, 0
            new_uids = []
            for uid in uids:
                if step == _DEVICES or self._is_new(uid, slot):
                    new_uids.append(uid)
                await pace.yield_if_expired()
            yield new_uids
            await pace.yield_if_expired()

    def _is_new(self, uid: str, slot: int) -> bool:
        """Whether the scan meets a channel member for the first time: without a device and in no earlier slot."""
        if devices(self._slots.local_state(uid), uid=uid, limit=_PAGE_ROWS)[0]:
            return False
        return all(self._slots.local_slot_state(earlier).get(listed_key(uid)) is None for earlier in range(slot))

    def _parse_cursor(self, cursor: str) -> _Position:
        if not cursor:
            return _Position()
        try:
            step, slot, start, last_prefix_match = cursor.split(".")
            position = _Position(int(step), int(slot), bytes.fromhex(start), bytes.fromhex(last_prefix_match).decode())
        except ValueError:
            position = _Position(-1)
        if position.step not in (_DEVICES, _CHANNELS) or not 0 <= position.slot < self._slots.slot_count:
            raise RequestRefused("invalid cursor: use the cursor of the previous response")
        return position
