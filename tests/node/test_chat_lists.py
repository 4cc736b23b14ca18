"""A user's channels across slots, and the limit of their index. The random tests compare the index with the rows."""

import pytest

from tests.support.stack import Stack
from wukong.channel.commands import PutChannel, RemoveMembers, SendMessage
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


@pytest.mark.parametrize(
    ("at_once_count", "indexed_bytes", "is_indexed"), [(len(GROUPS), 0, True), (3, 1_000, True), (3, 20, False)]
)
async def test_a_list_is_the_same_with_and_without_the_index(
    at_once_count: int, indexed_bytes: int, is_indexed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(chat_lists, "_READ_AT_ONCE_CHATS", at_once_count)
    monkeypatch.setattr(chat_lists, "_INDEXED_BYTES", indexed_bytes)
    stack = await start_with_groups()
    expected = sorted((stack.node.slot(group.id), channel_part(group)) for group in GROUPS)
    for _ in range(2):
        for first, chat in enumerate(expected):
            assert listed(stack, chat) == expected[first:]
        assert listed(stack) == expected
    assert stack.node.chat_lists.count("ann") == len(GROUPS)
    assert stack.node.chat_lists.is_indexed("ann") == is_indexed
    await stack.execute("g0", RemoveMembers(GROUPS[0], ["ann"]))
    await stack.execute("new", PutChannel(ChannelId(2, "new"), None, ["ann"]))
    assert listed(stack) == [(state.slot, part) for state in stack.node.states for part in state.parts_of("ann")]


async def test_a_long_list_is_not_indexed_if_it_changes_while_it_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chat_lists, "_READ_AT_ONCE_CHATS", 3)
    stack = await start_with_groups()
    lists = stack.node.chat_lists
    earlier, later = lists.batches("ann", limit=3), lists.batches("ann", limit=3)
    slot, _ = next(earlier)[0]
    await stack.execute(slot, PutChannel(ChannelId(2, "0"), None, ["ann"]))
    next(later)
    list(earlier)
    assert not lists.is_indexed("ann")
    list(later)
    assert lists.is_indexed("ann") and len(listed(stack)) == len(GROUPS) + 1


async def test_only_chats_with_command_messages_are_opened_again_for_them() -> None:
    stack = await start_with_groups()
    lists, chat = stack.node.chat_lists, stack.use_cases.slots.chat_of(GROUPS[0])
    assert not any(lists.last_command_seqs("ann"))
    assert lists.command_head_keys(listed(stack)) == []
    await stack.execute(GROUPS[0].id, SendMessage(GROUPS[0], True, "ann", b"hi", "", 0))
    for _ in range(2):
        assert list(lists.last_command_seqs("ann")) == [{chat: 1}]
    assert lists.command_head_keys(listed(stack)) == lists.head_keys([chat])


def test_the_channels_without_commands_are_forgotten_at_their_limit_and_after_a_snapshot() -> None:
    index = ChatListIndex(10_000)
    for number in range(100):
        index.add_without_commands([b"%d" % number * 500])
        assert 0 < sum(map(len, index.without_commands)) <= 5_000
    index.clear()
    assert not index.without_commands


@pytest.mark.parametrize("indexed_count", [0, 256])
async def test_batches_of_long_ids_are_short(indexed_count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chat_lists, "_READ_AT_ONCE_CHATS", indexed_count)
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
