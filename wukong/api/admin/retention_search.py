"""Finds the channels that may exceed their retention policy, with batched reads instead of a visit to each."""

from typing import Final, NamedTuple

from wukong.api.admin.log_sizes import LogSizes
from wukong.api.admin.retention import default_policies
from wukong.api.data.channel_names import ChannelLog
from wukong.api.data.channel_runs import ChannelPages, ChannelRun
from wukong.api.data.slots import Slots
from wukong.channel.commands import RetentionPolicy
from wukong.channel.messages.deletion.retention import policies, policy_owner
from wukong.channel.queries import channel_heads, log_key, own_policies
from wukong.channel.schema.effects import decode_message
from wukong.channel.schema.ids import ChannelId, home_of
from wukong.channel.schema.row_keys import THREAD_PARTS, channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.constants import THREAD
from wukong.limits import DAY_MS, HOUR_MS, SECOND_MS
from wukong.util.work_queue import TimeSlice

PAGE_CHANNELS: Final = 128
# Fewer, because each may have 640 KiB, and needs its own block of the store's files.
_BATCH_MESSAGES: Final = 32


class Limits(NamedTuple):
    """The retention limits of a channel. 0: no limit."""

    age_ms: int = 0
    messages_count: int = 0
    size_bytes: int = 0

    @classmethod
    def of(cls, policy: RetentionPolicy | None, max_age_ms: int) -> Limits:
        """The limits of the policy in force, or else that of `wukong.retentionMaxAge`."""
        return cls(max_age_ms) if policy is None else cls(policy.days * DAY_MS, policy.count, policy.bytes)

    @property
    def empties_rootless_threads(self) -> bool:
        """Whether a thread goes with its root. Its replies never expire otherwise, so a chat would grow without end."""
        return bool(self.messages_count or self.size_bytes)


def has_lost_root(state: State, channel: ChannelId, head: Head) -> bool:
    """Whether a channel is a thread whose root retention has deleted."""
    parent = state.peek_head(channel_part(home_of(channel))) if head.root_seq else None
    return parent is not None and head.root_seq < parent.first_seq


async def find_due_channels(
    slots: Slots, sizes: LogSizes, run: ChannelRun, slot: int, start: bytes, *, max_age_ms: int = 0
) -> ChannelPages:
    """Find the channels of a slot in which retention may have work. It never omits one, but may return others."""
    defaults = default_policies(slots)
    while True:
        state = slots.local_slot_state(slot)
        page, start = _next_page(state, defaults, max_age_ms, start)
        due: set[ChannelId] = set()
        aging: list[tuple[ChannelId, int]] = []
        keys = []
        for channel, head, limits in page:
            for is_cmd in (False, True):
                first, last = head.ends(is_cmd=is_cmd)
                if last < first:
                    continue
                if (
                    0 < limits.messages_count <= last - first
                    or (limits.empties_rootless_threads and has_lost_root(state, channel, head))
                    or (
                        limits.size_bytes
                        and not sizes.is_known_to_fit(
                            slots.found_in(slot, channel), ChannelLog(channel, is_cmd), head, limits.size_bytes
                        )
                    )
                ):
                    due.add(channel)
                elif limits.age_ms:
                    aging.append((channel, limits.age_ms))
                    keys.append(log_key(channel, first, is_cmd=is_cmd))
        times_s, now_ms = await read_timestamps(slots, slot, keys, run.pace), slots.now_ms
        for (channel, age_ms), time_s in zip(aging, times_s, strict=True):
            # Without a message at its first seq, a log begins within a gap of an import.
            if time_s is None or time_s < oldest_kept_s(now_ms, age_ms) or is_misdated(time_s, now_ms):
                due.add(channel)
        yield sorted(due, key=channel_part), start
        if not start:
            return


def _next_page(
    state: State, defaults: dict[int, RetentionPolicy], max_age_ms: int, start: bytes
) -> tuple[list[tuple[ChannelId, Head, Limits]], bytes]:
    """As `_channels_with_limits`, but a new page begins at the threads.

    So they are judged after their chats have been trimmed, and no list of policies leads past them."""
    page, next_start = _channels_with_limits(state, defaults, max_age_ms, start)
    passes_threads = start < THREAD_PARTS and not b"" < next_start < THREAD_PARTS
    if passes_threads and (start or any(head.reply_id for _, head, _ in page)):
        return [each for each in page if each[0].type < THREAD], THREAD_PARTS
    return page, next_start


def _channels_with_limits(
    state: State, defaults: dict[int, RetentionPolicy], max_age_ms: int, start: bytes
) -> tuple[list[tuple[ChannelId, Head, Limits]], bytes]:
    """Page of a slot's channels that have limits, and the start of the next page."""
    if not defaults and not max_age_ms and not start.startswith(THREAD_PARTS):
        listed, next_start = policies(state, start=start, limit=PAGE_CHANNELS)
        heads = state.peek_heads([channel_part(channel) for channel, _ in listed])
        pairs = zip(listed, heads, strict=True)
        return [
            (channel, head, Limits.of(policy, 0)) for (channel, policy), head in pairs if head is not None
        ], next_start
    page, next_start = channel_heads(state, start=start, limit=PAGE_CHANNELS)
    owners = [policy_owner(channel, head) for channel, head in page]
    return [
        (channel, head, limits)
        for (channel, head), owner, own_policy in zip(page, owners, own_policies(state, owners), strict=True)
        if any(limits := Limits.of(own_policy or defaults.get(owner.type), max_age_ms))
    ], next_start


async def read_timestamps(slots: Slots, slot: int, keys: list[bytes], pace: TimeSlice) -> list[int | None]:
    """Read the times in seconds of a slot's messages by their `log_key`, in batches. None for a missing message."""
    times_s: list[int | None] = []
    for at in range(0, len(keys), _BATCH_MESSAGES):
        await pace.yield_if_expired()
        batch = keys[at : at + _BATCH_MESSAGES]
        await slots.prefetch.messages_by_key(slot, batch)
        rows = slots.local_slot_state(slot).get_many(batch)
        times_s += [None if row is None else decode_message(row).timestamp for row in rows]
    return times_s


def is_misdated(time_s: int, now_ms: int) -> bool:
    """Whether a message has its time from a clock that was ahead, so that only later messages tell its age."""
    return time_s * SECOND_MS > now_ms + HOUR_MS


def oldest_kept_s(now_ms: int, age_ms: int) -> int:
    """The time of the oldest message that a limit on the age keeps.

    now_ms: of the clock. The log's time stands still in idle slots, and may come from a wrong clock."""
    return (now_ms - age_ms) // SECOND_MS
