"""Removes the text of deleted messages from the files of a running search index (docs/design/search.md)."""

from typing import Final

from wukong.channel.messages.deletion.retention import may_have_trims_since
from wukong.channel.queries import channel_heads
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import HOUR_MS, SECOND_MS
from wukong.node.node import Node
from wukong.search.feed import CHANNELS_PER_PAGE, IndexFeed, log_times, missed_since_s
from wukong.search.keys import index_key
from wukong.search.messages import DeleteMessages, RewriteRequest, RewriteResult
from wukong.search.process_client import SearchProcess
from wukong.util.work_queue import PacedSlice

_REWRITE_TIMEOUT_S: Final = 12 * HOUR_MS / SECOND_MS


class PurgeFailed(Exception):
    """The index's files may still contain deleted text, and another attempt would not change that."""


async def delete_trimmed(node: Node, process: SearchProcess, checked: list[int]) -> list[int]:
    """Delete the messages from the index that retention may have deleted unnoticed. Raises Unavailable.

    Those deletions leave no entry in a feed of changes. checked: the result of the previous call."""
    times, pace = log_times(node), PacedSlice()
    for slot in range(node.slot_count):
        since_ms, start = missed_since_s(node, slot, checked[slot]) * SECOND_MS, b""
        while True:
            state = node.states[slot]
            heads, start = channel_heads(state, start=start, limit=CHANNELS_PER_PAGE)
            for channel, head in heads:
                if head.first_seq > 1 and may_have_trims_since(state, channel_part(channel), head, since_ms):
                    process.send(DeleteMessages(index_key(channel), 0, head.first_seq - 1))
            await process.pause(pace)
            if not start:
                break
    return times


async def rewrite_segments(feed: IndexFeed) -> None:
    """Rewrite every segment of the index that has deleted messages by now. Raises PurgeFailed or Unavailable."""
    due = remaining = await _rewrite(feed, "")
    for segment in due:
        if segment in remaining:
            remaining = await _rewrite(feed, segment)
    if set(due) & set(remaining):
        raise PurgeFailed("a segment of the search index still contains deleted messages after it was rewritten")


async def _rewrite(feed: IndexFeed, segment: str) -> list[str]:
    # Before the first step, this finds the erasures and edits that the index has missed.
    await feed.complete()
    result: RewriteResult = await feed.process.request(
        lambda number: RewriteRequest(number, segment), _REWRITE_TIMEOUT_S
    )
    if result.error:
        raise PurgeFailed(result.error)
    return result.segments
