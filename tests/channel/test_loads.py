"""Packs, entries and batches are sized by what they write, and oversized messages are refused on every path."""

import base64
import json
from collections.abc import Mapping

import pytest

from tests.api.calls import Api
from tests.channel.slot import Slot
from tests.support.memory_store import MemoryStore
from tests.support.stack import NODE_ID, Stack
from tests.support.waiting import until
from wukong.channel import loads
from wukong.channel.commands import (
    CONVERSATION_OP_CLEAR,
    OP_SET,
    BindBot,
    CloseSession,
    Guarded,
    OpenSession,
    Pack,
    PutChannel,
    SendMessage,
    UpdateConversation,
    decode_entry,
    encode_entry,
)
from wukong.channel.messages.messages import last_seq
from wukong.channel.rule_table import bound_of
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import encode
from wukong.constants import NO_PERSIST
from wukong.errors import TooMuchToWrite
from wukong.limits import KIB, MAX_STRING_BYTES, MIB
from wukong.raft.statemachine import Committed

GROUP, LONG = ChannelId(2, "g"), ChannelId(2, "g" * MAX_STRING_BYTES)
LONG_FIELDS = {"channel_id": LONG.id, "channel_type": 2}
UIDS = [f"u{number}" for number in range(100)]
LARGE_JOINS = [PutChannel(LONG, add=UIDS[at : at + 25]) for at in range(0, 100, 25)]
"""Each command writes over 2 MiB, because the channel's id is in three keys per member."""


def mentioning(count: int, channel: ChannelId = LONG) -> SendMessage:
    return SendMessage(channel, False, "alice", json.dumps({"mention": {"uids": UIDS[:count]}}).encode(), trusted=True)


class MeasuredStore(MemoryStore):
    """Remembers the size of its largest write."""

    largest_bytes = 0

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        self.largest_bytes = max(self.largest_bytes, sum(len(key) + len(row or b"") for key, row in changes.items()))
        super().write(changes)


def commands_per_entry(stack: Stack, start: int) -> list[int]:
    return [sum(len(pack.commands) for pack in decode_entry(entry.data)) for entry in stack.log.entries[start:]]


@pytest.mark.slow
@pytest.mark.parametrize(("mentions", "most"), [(0, 200), (100, 10)])
async def test_a_burst_is_packed_by_the_rows_that_it_writes(mentions: int, most: int) -> None:
    stack = await Stack(slot_count=1).start()
    start = len(stack.log.entries)
    for _ in range(200):
        stack.node.propose(0, mentioning(mentions, GROUP), None)
    await until(lambda: not stack.node.in_flight)
    assert last_seq(stack.node.states[0], GROUP) == 200
    assert most - 3 <= max(commands_per_entry(stack, start)) <= most


async def test_the_leader_divides_a_forwarded_pack_that_would_write_too_much() -> None:
    stack = await Stack(slot_count=1, store=(store := MeasuredStore())).start()
    stack.node.receive_forward(0, NODE_ID + 1, encode(Pack(NODE_ID + 1, 1, 1, 0, 0, LARGE_JOINS)))
    await until(lambda: stack.node.states[0].is_member(channel_part(LONG), UIDS[-1]))
    assert store.largest_bytes < 8 * MIB


async def test_the_store_is_written_between_entries_that_write_much() -> None:
    stack = await Stack(slot_count=1, store=(store := MeasuredStore())).start()
    packs = [encode(Pack(NODE_ID + 1, 1, number, 0, 0, [join])) for number, join in enumerate(LARGE_JOINS, 1)]
    stack.node.apply(Committed(0, 100 + at, 1, encode_entry([pack], NEWEST_FORMAT)) for at, pack in enumerate(packs))
    assert stack.node.states[0].is_member(channel_part(LONG), UIDS[-1])
    assert store.largest_bytes < 8 * MIB


async def test_too_many_copies_for_bots_are_refused(stack: Stack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loads, "MAX_BOT_COPIES_BYTES", MIB)
    for uid in UIDS[:7]:
        await stack.execute(0, BindBot(uid, OP_SET, "http://bot.example"))
    await stack.execute(GROUP.id, PutChannel(GROUP, add=["alice", *UIDS[:7]]))
    assert (await stack.client_sends(GROUP, "alice", bytes(400 * KIB))).message_seq == 1
    with pytest.raises(TooMuchToWrite, match="bots"):
        await stack.client_sends(GROUP, "alice", bytes(400 * KIB), flags=NO_PERSIST)


@pytest.mark.slow
async def test_the_batches_of_the_api_shrink_with_the_length_of_ids() -> None:
    stack = await Stack(store=(store := MeasuredStore())).start()
    messages = [{"message_id": seq, "message_seq": seq, "from_uid": uid} for seq, uid in enumerate(UIDS, 1)]
    async with Api(stack) as api:
        for path, body in (
            ("/import/messages", {"messages": messages}),
            ("/import/chats", {"chats": [{"uid": uid} for uid in UIDS]}),
            ("/channel/subscriber_add", {"subscribers": UIDS}),
            ("/channel/subscriber_remove", {"subscribers": UIDS}),
            ("/retention/set", {"count": 1}),
            ("/retention/run", {}),
        ):
            await api.post(path, LONG_FIELDS | body)
            assert store.largest_bytes < 2 * MIB, path
    assert stack.node.state_of(LONG.id).channels_of(UIDS[-1]) == []


async def test_messages_with_long_topics_are_imported_in_several_commands(stack: Stack) -> None:
    texts = {"topic": "t" * MAX_STRING_BYTES, "payload": base64.b64encode(bytes(2 * KIB)).decode()}
    messages = [{"message_id": seq, "message_seq": seq, **texts} for seq in range(1, 41)]
    async with Api(stack) as api:
        await api.post("/import/messages", {"channel_id": "g", "channel_type": 2, "messages": messages})
    assert max(len(entry.data) for entry in stack.log.entries) < 257 * KIB


@pytest.mark.parametrize("id_chars", [1, 160, 161, 8_000])
def test_logins_and_logouts_have_a_load_exactly_if_their_bound_is_not_ordinary(id_chars: int) -> None:
    slot, uid = Slot(token_auth_on=False), "😀" * id_chars
    for number in range(1, 40):
        login = OpenSession(uid, number, number, "", bytes(32))
        for command in (login, CloseSession(uid, number)):
            bound = bound_of(slot.state, command)
            is_ordinary = bound.rows <= loads.ORDINARY.rows and bound.size_bytes <= loads.ORDINARY.size_bytes
            assert (loads.load_of(slot.state, command) == 0) == is_ordinary, number
        slot.do(login)
    assert loads.load_of(slot.state, CloseSession(uid, 1)) > 0


@pytest.mark.parametrize("id_chars", [1, 80, 81, 100, 1000])
def test_a_read_mark_has_a_load_exactly_if_its_bound_is_not_ordinary(id_chars: int) -> None:
    state, name = Slot().state, "😀" * id_chars
    command = Guarded(UpdateConversation(ChannelId(2, name), name, CONVERSATION_OP_CLEAR), 1, 1, 0, False)
    assert (loads.load_of(state, command) == 0) == (bound_of(state, command).size_bytes <= loads.ORDINARY.size_bytes)
