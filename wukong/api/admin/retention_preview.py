"""Counts the stored messages and how many of them a retention policy would delete."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Annotated

import msgspec

from wukong.api.admin.log_sizes import LogSizes
from wukong.api.admin.retention import check_policy
from wukong.api.admin.retention_search import PAGE_CHANNELS, oldest_kept_s, read_timestamps
from wukong.api.data.channel_names import ChannelLog, resolve_operator_channel
from wukong.api.data.full_scan import FullScan, last_matching_seq
from wukong.api.data.slots import Slots
from wukong.api.http.body import Int, Uint8
from wukong.api.http.fields import CHANNEL_TYPE
from wukong.api.http.route import get
from wukong.channel.commands import RetentionPolicy
from wukong.channel.queries import channel_heads, log_key, own_policies
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.util.work_queue import PacedSlice, TimeSlice

TIME_LIMIT_S = 3.0
"""After this time the counts so far are returned."""


class KeptQuery(msgspec.Struct):
    channel_id: Annotated[str, "Stored id of a single channel; all channels by default"] = ""
    channel_type: Annotated[Uint8, "Only channels of this type; all types by default"] = 0
    days: Annotated[Int, "Policy to preview: the number of days to keep messages"] = 0
    count: Annotated[Int, "Policy to preview: the number of messages to keep per channel"] = 0
    bytes: Annotated[Int, "Policy to preview: the number of bytes to keep per channel"] = 0


class KeptShape(msgspec.Struct):
    channel_type: Annotated[int, CHANNEL_TYPE]
    channels: Annotated[int, "Number of channels of this type"] = 0
    messages: Annotated[int, "Number of stored messages in them"] = 0
    oldest: Annotated[int, "Time of the oldest message in unix seconds; 0: no message"] = 0
    beyond: Annotated[int, "Messages that the policy would delete, in channels without a policy of their own"] = 0
    beyond_channels: Annotated[int, "Channels in which the policy would delete messages"] = 0


class KeptListShape(msgspec.Struct):
    kept: Annotated[list[KeptShape], "One entry per channel type"]
    complete: Annotated[bool, "false: time ran out, and the counts are lower bounds"]


class RetentionPreview:
    def __init__(self, slots: Slots, full_scan: FullScan, sizes: LogSizes) -> None:
        self._slots = slots
        self._full_scan = full_scan
        self._sizes = sizes

    @get("/retention/kept", example={"channel_type": 2, "days": 365}, for_operators=True)
    async def show(self, query: KeptQuery) -> KeptListShape:
        """Count the stored messages and those that a policy would delete (not in WuKongIM); for operators."""
        policy = check_policy(RetentionPolicy(query.days, query.count, query.bytes))
        counts_by_type: dict[int, KeptShape] = {}
        complete, now = True, asyncio.get_running_loop().time
        end_s = now() + TIME_LIMIT_S
        async with self._full_scan.exclusive(), aclosing(self._channels(query, PacedSlice())) as channels:
            async for channel, head, first_s, has_own_policy in channels:
                if now() > end_s:
                    complete = False
                    break
                if head.last_seq < head.first_seq:
                    continue
                counts = counts_by_type.get(channel.type) or KeptShape(channel.type)
                counts_by_type[channel.type] = counts
                counts.channels += 1
                counts.messages += head.last_seq - head.first_seq + 1
                if first_s is not None:
                    counts.oldest = min(counts.oldest or first_s, first_s)
                if query.channel_id or not has_own_policy:
                    beyond = await self._beyond(channel, head, first_s, policy)
                    counts.beyond += beyond
                    counts.beyond_channels += beyond > 0
        return KeptListShape([counts_by_type[kind] for kind in sorted(counts_by_type)], complete)

    async def _channels(
        self, query: KeptQuery, pace: TimeSlice
    ) -> AsyncGenerator[tuple[ChannelId, Head, int | None, bool], None]:
        """Yield each channel with its head, the time of its oldest message, and whether it has its own policy."""
        async for slot, page in self._head_pages(query):
            own = own_policies(self._slots.local_slot_state(slot), [channel for channel, _ in page])
            keys = [log_key(channel, head.first_seq, is_cmd=False) for channel, head in page]
            times_s = await read_timestamps(self._slots, slot, keys, pace)
            for (channel, head), first_s, policy in zip(page, times_s, own, strict=True):
                if first_s is None and head.first_seq <= head.last_seq:
                    # The log begins within a gap of an import.
                    oldest = self._slots.local_messages(channel, head.first_seq, head.last_seq, limit=1)
                    first_s = oldest[0].timestamp if oldest else None
                yield channel, head, first_s, policy is not None
                await pace.yield_if_expired()

    async def _head_pages(self, query: KeptQuery) -> AsyncIterator[tuple[int, list[tuple[ChannelId, Head]]]]:
        if query.channel_id:
            channel = await resolve_operator_channel(self._slots, query.channel_id, query.channel_type)
            head = await self._full_scan.read_head(channel)
            if head is not None:
                yield self._slots.chat_of(channel)[0], [(channel, head)]
            return
        async for page in self._slots.scan_pages(channel_heads, PAGE_CHANNELS, channel_type=query.channel_type):
            yield page

    async def _beyond(self, channel: ChannelId, head: Head, first_s: int | None, policy: RetentionPolicy) -> int:
        """The number of a channel's messages that a policy would delete. first_s: time of the oldest message."""
        first, last = head.first_seq, head.last_seq
        upto = last - policy.count if policy.count else 0
        if policy.days and first_s is not None and first_s < (kept_s := oldest_kept_s(self._slots.now_ms, policy.days)):
            state, part = self._slots.local_state(channel.id), channel_part(channel)
            upto = max(upto, last_matching_seq(state, part, first, last, lambda message: message.timestamp < kept_s))
        if policy.bytes:
            # The time limit cannot interrupt a measurement, so a long log is measured at full speed.
            upto = max(upto, await self._sizes.last_seq_over(ChannelLog(channel, False), policy.bytes, TimeSlice()))
        return max(0, upto - first + 1)
