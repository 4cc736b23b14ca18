"""A busy node writes the changes of many steps to its store at once."""

import asyncio

import pytest

from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.channel.commands import SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.node import merged_writes
from wukong.node import node as node_module
from wukong.node.node import APPLIED_KEY, read_applied


@pytest.fixture
async def stack(monkeypatch):
    """A node in an interval that doesn't end by itself."""
    monkeypatch.setattr(merged_writes, "INTERVAL_S", 3_600)
    stack = await Stack(slot_count=1).start()
    stack.errors = []
    stack.node.merged_writes.start(stack.errors.append)
    await send(stack)
    yield stack
    stack.node.close()


def send(stack, payload=b"hi", group="g"):
    return stack.node.execute(0, SendMessage(ChannelId(2, group), False, "ann", payload, trusted=True))


def is_written(stack):
    key = stack.node.generations.prefix(0) + APPLIED_KEY
    return read_applied(stack.store.get(key)) == read_applied(stack.node.states[0].get(APPLIED_KEY))


def end_interval(stack):
    stack.node.merged_writes._timer.cancel()
    stack.node.merged_writes._end_interval()


async def test_the_first_step_is_written_at_once_and_the_others_at_the_end_of_the_interval(stack, monkeypatch):
    assert is_written(stack)
    await send(stack)
    assert not is_written(stack)
    monkeypatch.setattr(merged_writes, "INTERVAL_S", 0.001)
    end_interval(stack)
    assert is_written(stack)
    await send(stack)
    await until(lambda: is_written(stack))


async def test_many_bytes_or_rows_are_written_without_waiting(stack):
    await send(stack, bytes(merged_writes.LIMIT_LOG_BYTES))
    assert is_written(stack)
    await asyncio.gather(*(send(stack, group=f"g{number}") for number in range(merged_writes.LIMIT_ROWS)))
    assert len(stack.node._overlay.changes) < merged_writes.LIMIT_ROWS


@pytest.mark.parametrize("use", ["applied", "wait_until_written", "close"])
async def test_a_trim_a_copy_and_a_stop_find_everything_in_the_store(stack, use):
    await send(stack)
    if asyncio.iscoroutine(result := getattr(stack.node, use)()):
        await result
    assert is_written(stack)


async def test_half_of_an_entry_is_never_written(stack, monkeypatch):
    def fail_halfway(state, index, pack):
        state.put(b"half", b"")
        raise MemoryError

    await send(stack)
    monkeypatch.setattr(node_module, "apply_pack", fail_halfway)
    monkeypatch.setattr(node_module, "decode_entry", lambda data: [None])
    with pytest.raises(MemoryError):
        stack.node.apply([(0, 1_000, 1, b"entry")])
    end_interval(stack)
    stack.node.close()
    assert stack.store.get(stack.node.generations.prefix(0) + b"half") is None


async def test_a_delayed_write_that_fails_is_reported(stack, monkeypatch):
    def fail(changes):
        raise OSError("the disk is full")

    await send(stack)
    monkeypatch.setattr(stack.store, "write", fail)
    end_interval(stack)
    assert [str(error) for error in stack.errors] == ["the disk is full"]
