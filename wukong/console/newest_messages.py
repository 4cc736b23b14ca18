"""The newest messages of all channels, with which the console's page Messages opens.

No index orders messages across channels, so their logs are merged as in a search. To limit the work on a server with
many channels, only those of the node's most recent messages are merged there.
"""

from typing import Annotated, Final

from wukong.api.data.row_scan import ChannelHeads
from wukong.api.messages.search import Search, SearchQuery, SearchShape
from wukong.api.use_cases import UseCases
from wukong.channel.channel_ranges import ChannelRange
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
        channels = await use_cases.full_scan.scan_channels(ChannelRange(), _list_ids, CHANNELS_LIMIT_COUNT)
        page = await search.search_channels(channels, SearchQuery(limit=PAGE_LIMIT_COUNT, cursor=cursor))
    is_partial = use_cases.full_scan.is_partial(ChannelRange(), CHANNELS_LIMIT_COUNT)
    # Later pages would silently lack the messages of the other channels.
    return NewestShape(page.messages, page.read, page.reached, "" if is_partial else page.cursor, is_partial)


async def _list_ids(heads: ChannelHeads) -> list[ChannelId]:
    return [channel async for _, (channel, _) in heads]
