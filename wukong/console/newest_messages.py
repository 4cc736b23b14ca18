"""The newest messages of all channels, with which the console's page Messages opens.

No index orders messages across channels, so their logs are merged as in a search. To limit the work on a server with
many channels, only those of the node's most recent messages are merged there.
"""

from contextlib import aclosing
from typing import Annotated, Final

from wukong.api.messages.search import Search, SearchQuery, SearchShape
from wukong.api.use_cases import UseCases
from wukong.channel.queries import channel_heads
from wukong.channel.schema.ids import ChannelId

CHANNELS_LIMIT_COUNT: Final = 5_000
"""Channels that one request reads."""
PAGE_LIMIT_COUNT: Final = 50


class NewestShape(SearchShape, frozen=True):
    is_partial: Annotated[bool, "There are too many channels: only recently active ones were read, for one page"]


async def newest_messages(use_cases: UseCases, cursor: str) -> NewestShape:
    """Read a page of the newest messages. cursor: that of the previous page. Raises RequestRefused, Unavailable."""
    search = Search(use_cases.slots, use_cases.full_scan, use_cases.text_search)
    async with use_cases.full_scan.exclusive():
        channels = await _all_channels(use_cases)
        is_partial = channels is None
        page = await search.search_channels(
            use_cases.slots.recent_channels() if channels is None else channels,
            SearchQuery(limit=PAGE_LIMIT_COUNT, cursor=cursor),
        )
    # Later pages would silently lack the messages of the other channels.
    return NewestShape(page.messages, page.read, page.reached, "" if is_partial else page.cursor, is_partial)


async def _all_channels(use_cases: UseCases) -> list[ChannelId] | None:
    """List the channels of all slots; None if there are more than CHANNELS_LIMIT_COUNT."""
    channels: list[ChannelId] = []
    async with aclosing(use_cases.full_scan.scan_rows(channel_heads)) as rows:
        async for _, (channel, _) in rows:
            if len(channels) == CHANNELS_LIMIT_COUNT:
                return None
            channels.append(channel)
    return channels
