"""Adds the messages from before an index existed, newest first.

The build makes several passes over all channels, each of which reaches further back in time. New messages are indexed
meanwhile (feed.py), so after each pass the index is complete from a known second on, and searches cover that period.
"""

from typing import Final

from msgspec.structs import replace

from wukong.channel.messages.messages import messages_up_to_size
from wukong.channel.queries import channel_heads
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.limits import DAY_MS, SECOND_MS
from wukong.node.node import Node
from wukong.search.feed import CHANNELS_PER_PAGE, PAGE_LIMIT_BYTES, IndexFeed
from wukong.search.messages import LAST, BuildPosition
from wukong.util.work_queue import TimeSlice

_PASS_DAYS: Final = (1, 8, 64, 512)
"""How far back the passes reach. A last pass indexes the rest."""
_MESSAGES_PER_READ: Final = 32


def searchable_since_s(position: BuildPosition) -> int:
    """The second from which on all messages are indexed."""
    return _reach_s(position.began_s, position.passes_done)


def done_ratio(position: BuildPosition, slot_count: int) -> float:
    """Share of the passes that is done."""
    return (position.passes_done + position.slot / slot_count) / (len(_PASS_DAYS) + 1)


async def index_next_page(node: Node, feed: IndexFeed, at: BuildPosition, pace: TimeSlice) -> BuildPosition | None:
    """Index the present pass's messages of some channels. Returns the next position, or None if the build is done."""
    period = range(_reach_s(at.began_s, at.passes_done + 1), searchable_since_s(at))
    heads, start = channel_heads(node.states[at.slot], start=at.start, limit=CHANNELS_PER_PAGE)
    has_older = at.has_older
    for channel, head in heads:
        if head.last_ts >= period.start:
            has_older |= await _index_period(node, feed, channel, head, period, pace)
        else:
            has_older |= head.first_seq <= head.last_seq
    await feed.process.pause(pace)
    if start:
        return replace(at, start=start, has_older=has_older)
    if at.slot + 1 < node.slot_count:
        return replace(at, slot=at.slot + 1, start=b"", has_older=has_older)
    return BuildPosition(at.began_s, at.passes_done + 1) if has_older else None


def _reach_s(began_s: int, passes: int) -> int:
    """The oldest second that is indexed after a number of passes."""
    if not passes:
        return LAST
    return 0 if passes > len(_PASS_DAYS) else began_s - _PASS_DAYS[passes - 1] * DAY_MS // SECOND_MS


async def _index_period(
    node: Node, feed: IndexFeed, channel: ChannelId, head: Head, period: range, pace: TimeSlice
) -> bool:
    """Index a channel's messages from the seconds of one pass. Returns whether it has older ones.

    Each pass reads backwards from the newest message. It starts indexing where the previous pass stopped, at the first
    message that was too old for it. So the passes leave no gaps even if timestamps go backwards."""
    part, last, is_indexing = channel_part(channel), head.last_seq, False
    while last >= head.first_seq:
        await feed.process.pause(pace)
        # Catching up skips the edits of messages that it has yet to index, so a copy from here would keep its old text.
        await feed.catch_up_channel(channel, pace)
        state = node.state_of(channel.id)
        messages = messages_up_to_size(
            state,
            part,
            is_cmd=False,
            first=1,
            last=last,
            limit=_MESSAGES_PER_READ,
            limit_bytes=PAGE_LIMIT_BYTES,
            newest=True,
            head=head,
        )
        last = size_bytes = 0
        for message in reversed(messages):
            last = message.message_seq - 1
            if message.timestamp < period.start:
                return True
            is_indexing |= message.timestamp < period.stop
            if is_indexing:
                size_bytes += feed.send_message(channel, message)
            if size_bytes >= PAGE_LIMIT_BYTES:
                break
    return False
