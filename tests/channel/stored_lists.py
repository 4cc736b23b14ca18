"""Reads whole lists of a channel."""

from wukong.channel.indexes.member_pages import NOW
from wukong.channel.queries import list_page, member_page
from wukong.channel.state import State

_ALL = 1 << 30


def member_uids(state: State, part: bytes) -> list[str]:
    return member_page(state, part, limit=_ALL)[0]


def list_uids(state: State, part: bytes, which: int) -> list[str]:
    return [uid for uid, _, _ in list_page(state, part, which, limit=_ALL)]


def indexed_members(state: State, part: bytes, *, limit: int, position: int = NOW) -> tuple[list[str], list[str]]:
    """A channel's members, and the muted ones, from the index in memory."""
    uids, muted_uids, start = [], [], ""
    while True:
        page = state.member_pages.read(state.scan, part, position, start=start, limit=limit)
        uids += page.uids
        muted_uids += page.muted_uids
        if not (start := page.next_start):
            return uids, muted_uids
