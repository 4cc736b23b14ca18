"""Counts the stored messages and how many of them a retention policy would delete."""

import asyncio
from collections.abc import AsyncIterator
from typing import Annotated

import msgspec

from wukong.api.admin.retention import Retention, check_policy
from wukong.api.data.channel_names import ChannelLog, parse_operator_channel
from wukong.api.data.full_scan import FullScan, last_matching_seq
from wukong.api.data.slots import Slots
from wukong.api.http.body import Int, Uint8
from wukong.api.http.fields import CHANNEL_TYPE
from wukong.api.http.route import get
from wukong.channel.commands import RetentionPolicy
from wukong.channel.messages.deletion.retention import policy_of
from wukong.channel.messages.messages import messages_between
from wukong.channel.queries import channel_heads
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.limits import DAY_MS, SECOND_MS
from wukong.util.work_queue import TimeSlice

TIME_LIMIT_S = 3.0
"""After this time the counts so far are returned."""


class KeptQuery(msgspec.Struct):
    channel_id: Annotated[str, "Stored id of a single channel; all channels if absent"] = ""
    channel_type: Annotated[Uint8, "Only channels of this type; all types if absent"] = 0
    days: Annotated[Int, "Policy to preview: keep messages for so many days"] = 0
    count: Annotated[Int, "Policy to preview: keep so many messages per channel"] = 0
    bytes: Annotated[Int, "Policy to preview: keep so many bytes per channel"] = 0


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
    def __init__(self, slots: Slots, full_scan: FullScan, retention: Retention) -> None:
        self._slots = slots
        self._full_scan = full_scan
        self._retention = retention

    @get("/retention/kept", example={"channel_type": 2, "days": 365}, for_operators=True)
    async def show(self, query: KeptQuery) -> KeptListShape:
        """Count the stored messages and those that a policy would delete (not in WuKongIM); for operators."""
        policy = check_policy(RetentionPolicy(query.days, query.count, query.bytes))
        counts_by_type: dict[int, KeptShape] = {}
        complete = True
        end = asyncio.get_running_loop().time() + TIME_LIMIT_S
        async with self._full_scan.exclusive():
            async for channel, head in self._heads(query):
                if query.channel_type not in (0, channel.type) or head.last_seq < head.first_seq:
                    continue
                if asyncio.get_running_loop().time() > end:
                    complete = False
                    break
                counts = counts_by_type.setdefault(channel.type, KeptShape(channel.type))
                counts.channels += 1
                counts.messages += head.last_seq - head.first_seq + 1
                state, part = self._slots.local_state(channel.id), channel_part(channel)
                oldest = messages_between(state, part, is_cmd=False, first=head.first_seq, last=head.last_seq, limit=1)
                if oldest:
                    counts.oldest = min(counts.oldest or oldest[0].timestamp, oldest[0].timestamp)
                if query.channel_id or policy_of(state, channel) is None:
                    beyond = await self._beyond(channel, head, policy)
                    counts.beyond += beyond
                    counts.beyond_channels += beyond > 0
        return KeptListShape([counts_by_type[kind] for kind in sorted(counts_by_type)], complete)

    async def _heads(self, query: KeptQuery) -> AsyncIterator[tuple[ChannelId, Head]]:
        if query.channel_id:
            channel = parse_operator_channel(query.channel_id, query.channel_type)
            head = await self._full_scan.read_head(channel)
            if head is not None:
                yield channel, head
            return
        pace = TimeSlice()
        async for _, row in self._full_scan.scan_rows(channel_heads):
            yield row
            await pace.yield_if_expired()

    async def _beyond(self, channel: ChannelId, head: Head, policy: RetentionPolicy) -> int:
        first, last = head.first_seq, head.last_seq
        upto = last - policy.count if policy.count else 0
        if policy.days:
            oldest_s = (self._slots.now_ms - policy.days * DAY_MS) // SECOND_MS
            state = self._slots.local_state(channel.id)
            part = channel_part(channel)
            upto = max(upto, last_matching_seq(state, part, first, last, lambda message: message.timestamp < oldest_s))
        if policy.bytes:
            upto = max(upto, await self._retention.last_seq_over_bytes(ChannelLog(channel, False), policy.bytes))
        return max(0, upto - first + 1)
