"""A user's channels across slots, and the limit of their index. The random tests compare the index with the rows."""

import pytest

from tests.support.stack import Stack
from wukong.channel.commands import PutChannel, RemoveMembers
from wukong.channel.indexes.chat_lists import ChatListIndex
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import decode_head
from wukong.node import chat_lists
from wukong.node.chat_lists import Chat

GROUPS = [ChannelId(2, f"g{number}") for number in range(20)]


async def start_with_groups() -> Stack:
    stack = await Stack(slot_count=3).start()
    for group in GROUPS:
        await stack.execute(group.id, PutChannel(group, None, ["ann"]))
    return stack


def listed(stack: Stack, start: Chat = (0, b"")) -> list[Chat]:
    batches = list(stack.node.chat_lists.batches("ann", limit=3, start=start))
    assert all(0 < len(batch) <= 3 for batch in batches)
    return [chat for batch in batches for chat in batch]


@pytest.mark.parametrize("indexed_count", [len(GROUPS), len(GROUPS) - 1])
async def test_a_list_is_the_same_with_and_without_the_index(
    indexed_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(chat_lists, "_INDEXED_CHATS", indexed_count)
    stack = await start_with_groups()
    expected = sorted((stack.node.slot(group.id), channel_part(group)) for group in GROUPS)
    for first, chat in enumerate(expected):
        assert listed(stack, chat) == expected[first:]
    assert stack.node.chat_lists.count("ann") == len(GROUPS)
    assert bool(stack.node.states[0].chat_lists.entries) == (indexed_count == len(GROUPS))
    await stack.execute("g0", RemoveMembers(GROUPS[0], ["ann"]))
    await stack.execute("new", PutChannel(ChannelId(2, "new"), None, ["ann"]))
    assert listed(stack) == [(state.slot, part) for state in stack.node.states for part in state.parts_of("ann")]


@pytest.mark.parametrize("indexed_count", [0, 256])
async def test_batches_of_long_ids_are_short(indexed_count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chat_lists, "_INDEXED_CHATS", indexed_count)
    stack = await Stack(slot_count=1).start()
    for number in range(20):
        await stack.execute(0, PutChannel(ChannelId(2, str(number).ljust(32_000, "x")), None, ["ann"]))
    assert [len(batch) for batch in stack.node.chat_lists.batches("ann")] == [8, 8, 4]


async def test_a_snapshot_replaces_the_indexed_rows() -> None:
    stack = await start_with_groups()
    chats = listed(stack)
    assert all(head and decode_head(head).members == 1 for head in stack.node.chat_lists.heads(chats))
    prefix = stack.node.generations.prefix(1)
    stack.store.delete_range(prefix, prefix + b"\xff")
    stack.node.close()
    stack.node.installed(1, 100, 1)
    assert listed(stack) == [chat for chat in chats if chat[0] != 1] != chats
    assert [head is None for head in stack.node.chat_lists.heads(chats)] == [slot == 1 for slot, _ in chats]


def test_the_oldest_entries_are_dropped_at_the_limit() -> None:
    values = ChatListIndex(10_000)
    for key in (b"a", b"b", b"a", b"c"):
        values.put(key, bytes(4_000))
    assert list(values.entries) == [b"a", b"c"]
    values.put(b"d", bytes(10_000))
    assert (list(values.entries), values.size_bytes) == ([], 0)
