"""Measures channels' logs for retention by `bytes`, and remembers their sizes until they change."""

from collections import defaultdict
from hashlib import blake2b
from typing import Final

from wukong.api.data.channel_names import ChannelLog
from wukong.api.data.slots import Slots
from wukong.channel.messages.changes import last_change
from wukong.channel.messages.messages import message_size_bytes
from wukong.channel.schema.row_keys import channel_part, seq_part
from wukong.channel.schema.rows import Head
from wukong.util.work_queue import TimeSlice

_PAGE_MESSAGES: Final = 128
_FIELD_BYTES: Final = 8
_RECORD_BYTES: Final = 3 * _FIELD_BYTES


class LogSizes:
    """Sizes of the logs that were within their limit when they were last measured.

    Each log has at most one record of 24 bytes: a digest of its name, a digest of its state, and its size. Records are
    packed into buckets, because Python objects for millions of logs would take gigabytes."""

    def __init__(self) -> None:
        self._buckets: defaultdict[bytes, bytearray] = defaultdict(bytearray)
        """First two bytes of the name's digest -> records."""

    def is_known_to_fit(self, slots: Slots, channel_log: ChannelLog, head: Head, limit_bytes: int) -> bool:
        """Whether a log is unchanged since a measurement that is within this limit. Reads no messages."""
        name, version = self._digests(slots, channel_log, head)
        bucket = self._buckets.get(name[:2], b"")
        at = bucket.find(name + version)
        return at >= 0 and int.from_bytes(bucket[at + 2 * _FIELD_BYTES : at + _RECORD_BYTES], "big") <= limit_bytes

    async def last_seq_over(self, slots: Slots, channel_log: ChannelLog, limit_bytes: int, pace: TimeSlice) -> int:
        """The seq up to which a log's messages must be deleted for the rest to fit limit_bytes; 0 if all fit."""
        channel, is_cmd = channel_log
        head = slots.local_head(channel)
        if not limit_bytes or head is None or self.is_known_to_fit(slots, channel_log, head, limit_bytes):
            return 0
        # The digests come first, so that a change during the measurement outdates the record.
        name, version = self._digests(slots, channel_log, head)
        first, last = head.ends(is_cmd=is_cmd)
        if last < first:
            return 0
        size_bytes = 0
        while page := slots.local_messages(channel, 1, last, is_cmd=is_cmd, limit=_PAGE_MESSAGES, newest=True):
            for message in reversed(page):
                size_bytes += message_size_bytes(message)
                if size_bytes > limit_bytes:
                    return message.message_seq
            last = page[0].message_seq - 1
            await pace.yield_if_expired()
        bucket = self._buckets[name[:2]]
        at = bucket.find(name) if name in bucket else len(bucket)
        bucket[at : at + _RECORD_BYTES] = name + version + size_bytes.to_bytes(_FIELD_BYTES, "big")
        return 0

    def _digests(self, slots: Slots, channel_log: ChannelLog, head: Head) -> tuple[bytes, bytes]:
        """Digests of a log's name, and of the numbers that change with its size.

        The end of a bot's streamed answer, and a restore between two stored messages, change none of them. Those bytes
        count from the log's next message or change on."""
        channel, is_cmd = channel_log
        part = channel_part(channel)
        first, last = head.ends(is_cmd=is_cmd)
        state = slots.local_state(channel.id)
        name, change_number = seq_part(state.slot) + part + bytes((is_cmd,)), last_change(state, part)[0]
        return _digest(name), _digest(seq_part(first) + seq_part(last) + seq_part(change_number))


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=_FIELD_BYTES).digest()
