"""Keeps the index of one search process up to date with the node's log.

Messages are indexed as the node applies them. A channel falls *behind* when the index misses some of its messages or
edits: through an import, under overload, or while no search process ran. After a restart or a snapshot, a scan of all
channels finds those that are behind. Such a channel gets no live updates until it has caught up, so everything up to
its highest indexed seq is in the index, or will be added by the build (build.py). Missed edits are found in the
channel's feed of changes.

A streamed message is indexed again when its text has grown: before a search or a checkpoint. The index marks unfinished
streams, so that they are read again if it may have missed their events.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import batched, islice
from typing import Final

from wukong.channel.messages.changes import NUMBERS_PER_SCAN, feed_entries, last_change
from wukong.channel.messages.idempotency import seqs_by_client_number
from wukong.channel.messages.messages import ERASED, messages_up_to_size, stored_message
from wukong.channel.messages.streams import MAIN_LANE, read_event_meta
from wukong.channel.messages.threads.thread_index import thread_pages
from wukong.channel.queries import channel_heads
from wukong.channel.schema.effects import (
    Effect,
    EventPush,
    FanOut,
    Message,
    MessageChanged,
    MessageCompleted,
    MessageRestored,
    MessagesImported,
    MessagesRemoved,
)
from wukong.channel.schema.ids import ChannelId, thread_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.shapes import stream_text
from wukong.constants import SETTING_STREAM, THREAD
from wukong.limits import MIB, SECOND_MS, slot_share
from wukong.node.node import Node
from wukong.search.keys import channel_from_key, index_key, message_order
from wukong.search.messages import (
    AddMessage,
    DeleteMessages,
    LastSeqsRequest,
    LastSeqsResult,
    SearchResult,
    StreamingRequest,
)
from wukong.search.process_client import SearchProcess
from wukong.util.work_queue import PacedSlice, TimeSlice

PAGE_LIMIT_BYTES: Final = MIB
"""Payloads and streamed texts that background work sends without a pause."""
BATCH_DELAY_S: Final = 0.05
"""New messages are collected for this long and sent together."""
MARGIN_S: Final = 120
"""Clocks of nodes differ, and a message may be some seconds older than its place in the log."""
INDEXING_TIMEOUT_S: Final = 300.0
"""For requests of the indexer itself: on a busy machine they wait behind many writes."""
STREAMS_LIMIT_COUNT: Final = 10_000
"""Grown streams that are remembered, and unfinished ones that are read again after more have grown, or at the start."""
REMEMBERED_LIMIT_COUNT: Final = 100_000
"""Channels that are remembered as behind, or as checked ahead of the scan. A scan finds any further ones."""
CHANNELS_PER_PAGE: Final = 128
_MESSAGES_PER_PAGE: Final = 128
_ALL: Final = b"\xff"
"""Greater than the key of every channel."""

_Update = FanOut | MessageCompleted | MessageChanged | MessageRestored


def log_times(node: Node) -> list[int]:
    """For each slot, the second that its log has reached."""
    return [state.slot_row.time_ms // SECOND_MS for state in node.states]


def missed_since_s(node: Node, slot: int, checked_s: int) -> int:
    """The second of a slot's log from which on something may have happened since a check at `checked_s`."""
    # The log's time goes backwards after a wrong clock was corrected.
    return 0 if node.states[slot].slot_row.time_ms // SECOND_MS < checked_s else checked_s - MARGIN_S


@dataclass
class _Backlog:
    """Progress of a channel that is behind. Searches and the background task may advance it in turns."""

    next_seq: int = 0
    """The first message to index; 0 until the index has been asked."""


class IndexFeed:
    """Sends a node's messages, edits and deletions to one search process. `complete` must be called regularly.

    since: see `Checkpoint`. Empty for a new index, which needs no scan."""

    def __init__(self, node: Node, process: SearchProcess, since: list[int]) -> None:
        self.process = process
        self.since = since or log_times(node)
        self.needs_work = asyncio.Event()
        """Set when `complete` should be called soon."""
        self.is_current = asyncio.Event()
        """Set while no channel is behind and no scan is needed."""
        self._node = node
        # For each slot, the key of the first channel that the scan has not checked.
        self._scan_positions = [b"" if since else _ALL] * node.slot_count
        # Channels that searches have checked before the scan reached them.
        self._ahead: set[ChannelId] = set()
        self._behind: dict[ChannelId, _Backlog] = {}
        # Channel -> last change number that is indexed. A channel that falls behind again does not repeat those.
        self._replayed: dict[ChannelId, int] = {}
        self._updates: list[_Update] = []
        # Channel and client_msg_no of the streams that got events after their messages were indexed.
        self._grown_streams: dict[tuple[ChannelId, str], None] = {}
        self._may_miss_events = False

    @property
    def complete_ratio(self) -> float:
        """Share of slots that are up to date. All channels that are behind count as one of at least 16 slots."""
        slot_count = len(self._scan_positions)
        behind_slots = bool(self._behind) / slot_share(slot_count)
        return max(0, self._scan_positions.count(_ALL) - behind_slots) / slot_count

    # -- changes, reported while the log is applied --

    def handle_effects(self, effects: list[Effect]) -> None:
        """Queue new, edited, recalled and restored messages, remove deleted ones, and note imports and streams."""
        for effect in effects:
            if type(effect) is FanOut:
                if effect.message.message_seq and not effect.is_cmd:
                    self._queue(effect)
            elif type(effect) is MessageCompleted or type(effect) is MessageChanged or type(effect) is MessageRestored:
                self._queue(effect)
            elif type(effect) is EventPush:
                self._add_grown_stream(effect.channel, effect.client_msg_no)
            elif type(effect) is MessagesImported:
                self._fall_behind(effect.channel)
            elif type(effect) is MessagesRemoved and not effect.is_cmd:
                self._remove_messages(effect)

    def _remove_messages(self, effect: MessagesRemoved) -> None:
        """Remove deleted or erased messages from the index, after earlier updates and before a later restore."""
        self.flush()
        for first, last in [(seq, seq) for seq in effect.seqs] or [(effect.first, effect.last)]:
            self.process.send(DeleteMessages(index_key(effect.channel), first, last))

    def rescan(self, slot: int) -> None:
        """Schedule a scan that finds what has changed in a slot, for example after a snapshot."""
        self._scan_positions[slot] = b""
        self._ahead.clear()
        self._may_miss_events = True
        self.is_current.clear()
        self.needs_work.set()

    def _queue(self, update: _Update) -> None:
        if not self.is_current.is_set() and not self._is_live(update.channel):
            self._skip(update)
            return
        if not self._updates:
            asyncio.get_running_loop().call_later(BATCH_DELAY_S, self.flush)
        self._updates.append(update)

    def _skip(self, update: _Update) -> None:
        # A bot's completed answer has no entry in the feed of changes.
        self._may_miss_events |= type(update) is MessageCompleted

    def _add_grown_stream(self, channel: ChannelId, client_msg_no: str) -> None:
        if len(self._grown_streams) < STREAMS_LIMIT_COUNT:
            self._grown_streams[channel, client_msg_no] = None
        else:
            self._may_miss_events = True
        if len(self._grown_streams) >= STREAMS_LIMIT_COUNT // 2:
            self.needs_work.set()

    def _fall_behind(self, channel: ChannelId) -> None:
        if len(self._behind) >= REMEMBERED_LIMIT_COUNT:
            self.rescan(self._node.slot(channel.id))
            return
        self._behind.setdefault(channel, _Backlog())
        self.is_current.clear()
        self.needs_work.set()

    def _is_checked(self, channel: ChannelId) -> bool:
        return channel_part(channel) < self._scan_positions[self._node.slot(channel.id)] or channel in self._ahead

    def _is_live(self, channel: ChannelId) -> bool:
        return channel not in self._behind and self._is_checked(channel)

    # -- sending --

    def flush(self) -> None:
        """Send the queued updates. If the search process cannot keep up, their channels fall behind instead."""
        updates, self._updates = self._updates, []
        if not self.process.is_running:
            return
        for update in updates:
            if self.process.is_full:
                self._skip(update)
                self._fall_behind(update.channel)
            elif type(update) is FanOut:
                self.send_message(update.channel, update.message)
            else:
                self._replace_message(update.channel, update.message)

    def send_message(self, channel: ChannelId, message: Message) -> int:
        """Add a message to the index, with the present text of its stream. Returns the size of both in bytes."""
        if message.flags & ERASED:
            return 0
        seq, order = message.message_seq, message_order(message)
        request = AddMessage(index_key(channel), seq, order, message.from_uid, message.payload)
        if channel.type == THREAD and (thread := thread_of(channel)) is not None:
            request.parent = index_key(thread.parent)
        if message.setting & SETTING_STREAM and message.client_msg_no:
            state = self._node.state_of(channel.id)
            request.stream_text = stream_text(state, channel, message)
            meta = read_event_meta(state, channel_part(channel), message.client_msg_no, content_limit_bytes=0)
            request.is_streaming = meta is None or not (
                meta.finished or any(view.key == MAIN_LANE and view.lane.ended for view in meta.lanes)
            )
        self.process.send(request)
        return len(request.payload) + len(request.stream_text)

    def _replace_message(self, channel: ChannelId, message: Message) -> None:
        """Replace the text of an edited message in the index, or remove that of a recalled one."""
        self.process.send(DeleteMessages(index_key(channel), message.message_seq, message.message_seq))
        self.send_message(channel, message)

    def _replace_stored(self, channel: ChannelId, seq: int) -> None:
        if message := stored_message(self._node.state_of(channel.id), channel_part(channel), False, seq):
            self._replace_message(channel, message)

    # -- streams --

    async def send_grown_streams(self, *, can_wait: bool) -> None:
        """Index the present text of the messages whose streams got events. can_wait: for a busy search process."""
        pace = TimeSlice()
        for key in list(self._grown_streams):
            await (self.process.pause(pace) if can_wait else pace.yield_if_expired())
            if self.process.is_full:
                return
            channel, client_msg_no = key
            # Earlier messages first, because the highest indexed seq marks the end of a complete range.
            self.flush()
            if key in self._grown_streams and self._is_live(channel):
                del self._grown_streams[key]
                for seq in seqs_by_client_number(self._node.state_of(channel.id), channel_part(channel), client_msg_no):
                    self._replace_stored(channel, seq)

    async def send_unfinished_streams(self) -> None:
        """Index the present text of the messages whose streams may have grown unnoticed."""
        self._may_miss_events = False
        result: SearchResult = await self.process.request(
            lambda number: StreamingRequest(number, STREAMS_LIMIT_COUNT), INDEXING_TIMEOUT_S
        )
        pace = TimeSlice()
        for hit in result.hits:
            self.flush()
            self._replace_stored(channel_from_key(hit.channel), hit.seq)
            await self.process.pause(pace)

    # -- catching up --

    async def complete(self) -> None:
        """Index everything that the index has missed, and advance `since`. Raises Unavailable."""
        pace = PacedSlice()
        while True:
            self.needs_work.clear()
            if self._behind:
                await self._catch_up(list(islice(self._behind, CHANNELS_PER_PAGE)), pace)
            elif unscanned := [slot for slot, position in enumerate(self._scan_positions) if position != _ALL]:
                self._scan_page(unscanned[0])
            else:
                times = log_times(self._node)
                if self._may_miss_events:
                    await self.send_unfinished_streams()
                await self.send_grown_streams(can_wait=True)
                self.flush()
                if self.complete_ratio == 1:
                    break
            await pace.yield_if_expired()
        self.since = times
        self._ahead.clear()
        self._replayed.clear()
        self.is_current.set()

    async def complete_channels(self, channels: Sequence[ChannelId]) -> None:
        """Before a search, index what the index has missed of its channels and their threads. Raises Unavailable."""
        pace = TimeSlice()
        self.flush()
        for page in self._pages_with_threads(channels):
            if self.is_current.is_set():
                return
            if len(self._ahead) >= REMEMBERED_LIMIT_COUNT:
                self._ahead.clear()
            for channel in page:
                if not self._is_checked(channel):
                    self._ahead.add(channel)
                    if head := self._node.state_of(channel.id).peek_head(channel_part(channel)):
                        self._check(self._node.slot(channel.id), channel, head)
            await self._catch_up(page, pace)
            await pace.yield_if_expired()

    def _pages_with_threads(self, channels: Sequence[ChannelId]) -> Iterator[Sequence[ChannelId]]:
        """Yield channels and their threads in pages. The caller may pause after each."""
        for page in batched(channels, CHANNELS_PER_PAGE):
            yield page
            for channel in page:
                yield from thread_pages(partial(self._node.state_of, channel.id), channel)

    async def catch_up_channel(self, channel: ChannelId, pace: TimeSlice) -> None:
        """Index what the index has missed of a channel, and return when it is not behind. Raises Unavailable."""
        while channel in self._behind:
            await self._catch_up([channel], pace)

    def _scan_page(self, slot: int) -> None:
        heads, start = channel_heads(self._node.states[slot], start=self._scan_positions[slot], limit=CHANNELS_PER_PAGE)
        self._scan_positions[slot] = start or _ALL
        for channel, head in heads:
            if channel not in self._ahead:
                self._check(slot, channel, head)

    def _check(self, slot: int, channel: ChannelId, head: Head) -> None:
        """Mark a channel as behind if it has changed since the last checkpoint."""
        if head.last_seq < head.first_seq:
            return
        _, changed_ms = last_change(self._node.states[slot], channel_part(channel))
        # Imported messages are old, but the import updates the channel.
        newest_s = max(head.last_ts, head.updated_ms // SECOND_MS, changed_ms // SECOND_MS)
        if newest_s >= missed_since_s(self._node, slot, self.since[slot]):
            self._behind.setdefault(channel, _Backlog())

    async def _catch_up(self, channels: Sequence[ChannelId], pace: TimeSlice) -> None:
        """Index the missed messages and edits of those channels that are behind."""
        self.flush()
        backlogs = {channel: self._behind[channel] for channel in channels if channel in self._behind}
        if not backlogs:
            return
        result: LastSeqsResult = await self.process.request(
            lambda number: LastSeqsRequest(number, list(map(index_key, backlogs))), INDEXING_TIMEOUT_S
        )
        for (channel, backlog), last_seq in zip(backlogs.items(), result.seqs, strict=True):
            if last_seq and channel not in self._replayed:
                self._set_replayed(channel, await self._last_indexed_change(channel, pace))
            elif not last_seq and not backlog.next_seq:
                # Messages that are indexed from here on have their newest text, so no earlier change matters.
                self._set_replayed(channel, last_change(self._node.state_of(channel.id), channel_part(channel))[0])
            backlog.next_seq = backlog.next_seq or last_seq + 1
            while self._behind.get(channel) is backlog:
                await self._advance(channel, backlog, pace)
                await self.process.pause(pace)

    async def _advance(self, channel: ChannelId, backlog: _Backlog, pace: TimeSlice) -> None:
        """Index the next page of a channel's missed edits, or else messages. Without either, the channel is live."""
        state, part = self._node.state_of(channel.id), channel_part(channel)
        head, newest, replayed = state.peek_head(part), last_change(state, part)[0], self._replayed.get(channel, 0)
        if newest > replayed:
            upto = min(newest, replayed + NUMBERS_PER_SCAN)
            for entry in feed_entries(state, part, after=replayed, upto=upto):
                if entry.seq < backlog.next_seq:
                    self._replace_stored(channel, entry.seq)
                await self.process.pause(pace)
            self._set_replayed(channel, upto)
        elif head is not None and backlog.next_seq <= head.last_seq:
            first, last = backlog.next_seq, head.last_seq
            messages = messages_up_to_size(
                state,
                part,
                is_cmd=False,
                first=first,
                last=last,
                limit=_MESSAGES_PER_PAGE,
                limit_bytes=PAGE_LIMIT_BYTES,
            )
            size_bytes = 0
            for message in messages:
                last = message.message_seq
                size_bytes += self.send_message(channel, message)
                if size_bytes >= PAGE_LIMIT_BYTES:
                    break
            backlog.next_seq = last + 1
        else:
            del self._behind[channel]

    def _set_replayed(self, channel: ChannelId, number: int) -> None:
        if number > self._replayed.get(channel, 0):
            self._replayed[channel] = number

    async def _last_indexed_change(self, channel: ChannelId, pace: TimeSlice) -> int:
        """Number of a channel's last change (edit, recall) that is surely indexed, or 0.

        That is the last one from before the time in which the index may have missed any."""
        part, slot = channel_part(channel), self._node.slot(channel.id)
        since_ms = missed_since_s(self._node, slot, self.since[slot]) * SECOND_MS
        for upto in range(last_change(self._node.states[slot], part)[0], 0, -NUMBERS_PER_SCAN):
            entries = feed_entries(self._node.states[slot], part, after=max(0, upto - NUMBERS_PER_SCAN), upto=upto)
            if older := [entry.number for entry in entries if entry.at_ms < since_ms]:
                return older[-1]
            await pace.yield_if_expired()
        return 0
