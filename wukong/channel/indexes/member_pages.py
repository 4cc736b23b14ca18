"""Index of the members of channels, so that a message need not decode each member's row.

A page holds the members in one range of uids. It is built from the rows when it is first read, and apply marks it as
outdated when one of its users joins, leaves or mutes the chat. So a page always has what a scan would find.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

import msgspec

from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import prefix_end
from wukong.channel.schema.rows import decode_user, encode
from wukong.limits import MEMBER_INDEX_BYTES
from wukong.util.sized_cache import SizedCache

PAGE_UIDS = 200
"""Rows of a page, which is read in one step of the event loop."""
NOW = 1 << 64
"""The position after all msg.offline records."""

# Memory for the objects of a channel or page, besides its ids.
_OVERHEAD_BYTES = 300

_decode_lists: Callable[[bytes], tuple[list[str], list[str]]] = msgspec.msgpack.Decoder(
    tuple[list[str], list[str]]
).decode


class Scan(Protocol):
    def __call__(self, start: bytes, end: bytes, *, limit: int) -> list[tuple[bytes, bytes]]: ...


class MemberPage(NamedTuple):
    """Some members of a channel, in the order of their uids."""

    uids: list[str]
    muted_uids: list[str]
    """Those of them who have muted the chat."""
    next_start: str = ""
    """Empty after the last page."""


@dataclass(slots=True)
class _Page:
    end: str
    """The start of the next page; empty for the last one."""
    lists: bytes = b""
    """The uids and the muted uids. Encoded, they take a third of the memory."""
    changed_at: int = NOW
    """The newest msg.offline record at which one of the page's users joined, left or muted. NOW if it is outdated."""


@dataclass(slots=True)
class _Channel:
    pages: dict[str, _Page]
    """By their start."""
    size_bytes: int


class MemberPages:
    """The pages of members of the channels that were read last. The slots of a node share it, and so its limit."""

    def __init__(self, limit_bytes: int = MEMBER_INDEX_BYTES) -> None:
        self._channels = SizedCache[_Channel](limit_bytes, lambda _, channel: channel.size_bytes)

    def read(self, scan: Scan, part: bytes, position: int, *, start: str, limit: int) -> MemberPage:
        """Page of those who were members at a msg.offline record, or are members `NOW`.

        scan: reads the rows of the channel's slot. limit: the rows of a new page. A page may grow to twice that."""
        channel = self._channels.entries.get(part)
        known = None if channel is None else channel.pages.get(start)
        if known is not None and known.changed_at < position:
            self._channels.renew(part)
            return MemberPage(*_decode_lists(known.lists), known.end)
        # An outdated page keeps its end, so that the following pages are still found by their start.
        end = "" if known is None else known.end
        prefix, limit = row_keys.MEMBER + part, 2 * limit if end else limit
        rows = scan(prefix + start.encode(), prefix + end.encode() if end else prefix_end(prefix), limit=limit)
        if len(rows) == limit:
            if end:
                self._channels.drop(part)
            end = rows[-1][0][len(prefix) :].decode() + "\x00"
        uids, muted_uids, changed_at = _members_at(rows, len(prefix), position)
        page = _Page(end, encode((uids, muted_uids)), changed_at) if changed_at < position else _Page(end)
        self._keep(part, start, page)
        return MemberPage(uids, muted_uids, end)

    def invalidate(self, part: bytes, uids: Iterable[str]) -> None:
        """Mark the pages of these users as outdated. Apply calls it when they join, leave, mute or unmute."""
        if (channel := self._channels.entries.get(part)) is None:
            return
        ordered = sorted(uids)
        # Pages may overlap after the channel was dropped under a reader, so each is checked.
        for start, page in channel.pages.items():
            first = bisect_left(ordered, start)
            if first < len(ordered) and (not page.end or ordered[first] < page.end):
                page.changed_at = NOW

    def clear(self) -> None:
        """Drop all pages, because a slot's rows were replaced."""
        self._channels.clear()

    def _keep(self, part: bytes, start: str, page: _Page) -> None:
        channel = self._channels.entries.get(part) or _Channel({}, _OVERHEAD_BYTES + len(part))
        size_bytes = channel.size_bytes + _size_bytes(start, page)
        if (old := channel.pages.get(start)) is not None:
            size_bytes -= _size_bytes(start, old)
        elif channel.pages and size_bytes > self._channels.limit_bytes // 2:
            return  # a huge channel keeps its first pages, and leaves room for others
        channel.pages[start] = page
        self._channels.put(part, _Channel(channel.pages, size_bytes))


def _size_bytes(start: str, page: _Page) -> int:
    return _OVERHEAD_BYTES + len(start.encode()) + len(page.end.encode()) + len(page.lists)


def _members_at(rows: list[tuple[bytes, bytes]], uid_offset: int, position: int) -> tuple[list[str], list[str], int]:
    """The members at a position among these rows, those of them who had muted the chat, and the rows' last change."""
    uids: list[str] = []
    muted_uids: list[str] = []
    changes = [0]
    for key, value in rows:
        row, is_member = decode_user(value), False
        for interval in row.intervals:
            changes += interval.from_event, interval.until_event
            if interval.from_event < position and (not interval.until_index or position <= interval.until_event):
                is_member = True
        if is_member:
            uids.append(key[uid_offset:].decode())
            if row.preferences is not None:
                changes += row.preferences.mute_toggles
                if row.preferences.was_muted_at(position):
                    muted_uids.append(uids[-1])
    return uids, muted_uids, max(changes)
