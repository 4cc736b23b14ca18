"""Batches for restoring one channel are cut by their real size."""

import pytest

from tests.channel.slot import Slot
from wukong.backup.channel_backup import MessageBatch, message_batches, newest_messages, with_stream
from wukong.channel.commands import EVENT_ERROR, PostEvent, SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import encode
from wukong.limits import KIB, MAX_STRING_BYTES, MIB

GROUP = ChannelId(2, "g")


def batches_of(slot: Slot) -> list[MessageBatch]:
    messages = newest_messages(slot.state, channel_part(GROUP), 1, 64)
    return list(message_batches(with_stream(slot.state, GROUP, each) for each in messages))


@pytest.mark.parametrize(("payload_bytes", "topic_bytes"), [(75_000, 0), (1, MAX_STRING_BYTES)])
def test_large_messages_before_short_ones_make_small_batches(payload_bytes: int, topic_bytes: int) -> None:
    slot = Slot()
    large = SendMessage(GROUP, False, "a", bytes(payload_bytes), topic="t" * topic_bytes, trusted=True)
    for command in [large] * 60 + [SendMessage(GROUP, False, "a", b"ok", trusted=True)] * 4:
        slot.do(command)
    batches = [batch.messages for batch in batches_of(slot)]
    assert [message.message_seq for batch in batches for message in batch] == list(range(64, 0, -1))
    assert max(len(encode(batch)) for batch in batches) < 400 * KIB


def test_short_messages_with_large_streams_make_small_batches() -> None:
    slot = Slot()
    for number in map(str, range(30)):
        slot.do(SendMessage(GROUP, False, "a", b"{}", number, trusted=True))
        slot.do(PostEvent(GROUP, number, "main", "e", "stream.error", EVENT_ERROR, "g", error="x" * 200 * KIB))
    batches = batches_of(slot)
    assert [len(batch.messages) for batch in batches] == [len(batch.events) for batch in batches] == [10, 10, 10]
    assert max(len(encode(batch.events)) for batch in batches) <= 2 * MIB
