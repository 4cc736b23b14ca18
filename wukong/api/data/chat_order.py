"""Orders a user's listed chats by their newest message, and opens only those that may belong to one page."""

from bisect import bisect_left
from collections.abc import Callable
from heapq import heappop, heappush
from math import inf
from typing import Final

from wukong.api.data.chat_views import BATCH_MESSAGES, ChatViews
from wukong.channel.messages.views.chat_view import ChatView, latest_active_ms
from wukong.channel.schema.ids import stray_channel
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import decode_user
from wukong.limits import SECOND_MS
from wukong.node.chat_lists import Chat

# Chats that are opened together. A page opens up to this many in vain.
_OPENED_COUNT: Final = 8
# Chats that are put in order between two looks at the clock.
_STEP_COUNT: Final = 256

Dated = tuple[int, bytes, Chat]
"""Sorts the newest chat first: its negated time in ms, its key part, and the chat."""

TimeOf = Callable[[ChatView], int | None]
"""Returns the time in ms by which a chat is ordered, at most its `latest_active_ms`; None leaves the chat out."""


def time_if_listed(view: ChatView) -> int | None:
    """The TimeOf for all listed chats."""
    return view.activity_s * SECOND_MS if view.is_listed else None


async def newest_chats(
    views: ChatViews, time_of: TimeOf = time_if_listed, *, start: int = 0, count: int, is_selective: bool = False
) -> list[Chat]:
    """Return one page of a user's list, after the caller has brought all slots up to date.

    is_selective: as in `chats_by_time`."""
    dated = await chats_by_time(views, time_of, start + count, is_selective=is_selective)
    return [chat for _, _, chat in await cut_page(views, dated, start, count)]


async def chats_by_time(
    views: ChatViews, time_of: TimeOf = time_if_listed, count: float = inf, *, is_selective: bool = False
) -> list[Dated]:
    """Return a user's newest `count` chats, and all further ones that have the same time as the last of them.

    Any one of the older chats follows, which shows that the list goes on. The caller has brought all slots up to date.
    is_selective: `time_of` leaves out most chats, so that all have to be opened anyway."""
    lists, uid, time_slice = views.slots.chat_lists, views.uid, views.time_slice
    await views.slots.prefetch.for_list(uid)
    stray_part = channel_part(stray_channel(uid))
    # Two heaps, which need no long sort. A chat's time is known only once it is opened, and may be below its estimate.
    estimated: list[Dated] = []
    opened: list[Dated] = []

    def open_chats(chats: list[Chat]) -> None:
        for chat, view in zip(chats, views.read(chats), strict=True):
            if view.part != stray_part and (time_ms := time_of(view)) is not None:
                heappush(opened, (-time_ms, view.part, chat))
                views.keep(chat, view)

    opens_all = is_selective or lists.count(uid) <= count
    for chats in lists.batches(uid):
        if opens_all:
            open_chats(chats)
        else:
            for chat, head, row in zip(chats, lists.decoded_heads(chats), lists.user_rows(chats, uid), strict=True):
                if row is not None:
                    heappush(estimated, (-latest_active_ms(head, decode_user(row)), chat[1], chat))
        await time_slice.yield_if_expired()

    found: list[Dated] = []
    while estimated or opened:
        needs_opening = bool(estimated) and (not opened or estimated[0][0] <= opened[0][0])
        newest = estimated[0] if needs_opening else opened[0]
        if len(found) >= count and opened and (not found or newest[0] > found[-1][0]):
            return [*found, opened[0]]
        if needs_opening:
            open_chats([heappop(estimated)[2] for _ in range(min(len(estimated), _OPENED_COUNT))])
        else:
            found.append(heappop(opened))
        if needs_opening or len(found) % _STEP_COUNT == 0:
            await time_slice.yield_if_expired()
    return found


async def cut_page(
    views: ChatViews, dated: list[Dated], start: int, count: int, *, reverses_keys: bool = False
) -> list[Dated]:
    """Return one page of the result of `chats_by_time`, in its final order.

    Messages have their time in seconds, so chats of the same time are ordered by the ids of their last messages, which
    have to be read for that. reverses_keys: chats without one are in descending order of their keys."""
    if not (page := dated[start : start + count]):
        return []
    first = bisect_left(dated, (page[0][0],))
    around = dated[first : bisect_left(dated, (page[-1][0] + 1,))]
    times = [None, *(each[0] for each in around), None]
    tied = [place for place, each in enumerate(around) if each[0] in (times[place], times[place + 2])]
    chats = [around[place][2] for place in tied]
    await views.slots.prefetch.newest_messages(views.uid, chats)
    order, time_slice = [], views.time_slice
    for place, view in zip(tied, views.with_last_messages(chats), strict=True):
        message_id = 0 if (message := view.last_message) is None else message.message_id
        order.append((around[place][0], -message_id, -place if reverses_keys else place, around[place]))
        if len(order) % BATCH_MESSAGES == 0:
            await time_slice.yield_if_expired()
    order.sort()
    for place, (_, _, _, each) in zip(tied, order, strict=True):
        around[place] = each
    return around[start - first : start - first + count]
