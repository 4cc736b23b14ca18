"""HTTP routes for conversations: counts, order, pages, limits, and details that clients rely on."""

import asyncio
from itertools import product
from random import Random
from typing import Any, NamedTuple

import pytest

from tests.api.calls import GROUP, OK, Api, create_group, send
from tests.support.memory_store import MemoryStore
from tests.support.stack import Stack, collect
from wukong.api.data import chat_views
from wukong.api.users import conversation_sync
from wukong.api.users.client_seqs import parse_last_seqs
from wukong.api.users.conversation_sync import (
    ByChannelsBody,
    ChannelKey,
    ConversationSync,
    ConversationSyncBody,
    UidBody,
)
from wukong.channel.commands import CONVERSATION_OP_CLEAR, SendMessage, UpdateConversation
from wukong.channel.messages.views.dialects import V2
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.util.work_queue import TimeSlice

G = ChannelId(2, "g")
MAX_COUNT = 6
CHANNEL = "channel_id or channel_type cannot be empty"

REFUSED = [
    ("/conversation/sync", {"msg_count": 5}, "uid cannot be empty"),
    ("/conversation/syncByChannels", {}, "uid cannot be empty"),
    ("/conversation/syncByChannels", {"uid": "a"}, "channels cannot be empty"),
    ("/conversations/clearUnread", {"channel_id": "g", "channel_type": 2}, "uid cannot be empty"),
    ("/conversations/setUnread", {"channel_id": "g", "channel_type": 2}, "UID cannot be empty"),
    ("/conversations/delete", {"channel_id": "g", "channel_type": 2}, "Uid cannot be empty"),
    ("/conversations/clearUnread", {"uid": "a", "channel_type": 2}, CHANNEL),
    ("/conversations/setUnread", {"uid": "a", "channel_id": "g"}, CHANNEL),
    ("/conversations/delete", {"uid": "a"}, CHANNEL),
]


@pytest.mark.slow
@pytest.mark.parametrize(("path", "body", "text"), REFUSED)
async def test_checks_come_in_the_documented_order(api: Api, path: str, body: dict[str, Any], text: str) -> None:
    assert await api.refused(path, body) == text


@pytest.mark.parametrize(
    ("text", "seqs"),
    [
        ("", {}),
        ("g:2:7", {("g", 2): 7}),
        ("g:2:7|u:1:3", {("g", 2): 7, ("u", 1): 3}),
        ("g:2|x|::|g|a:b:c:d", {("", 0): 0}),
        ("g:x:7|g:2:x|g:1:-5", {("g", 0): 7, ("g", 2): 0, ("g", 1): 0}),
        ("g:2:99999999999999999999", {("g", 2): 0}),
    ],
)
async def test_invalid_positions_of_a_client_are_ignored(text: str, seqs: dict[tuple[str, int], int]) -> None:
    assert await parse_last_seqs(text) == seqs


async def group(api: Api, channel_id: str = "g", *members: str) -> None:
    await create_group(api, *members or "ab", channel_id=channel_id)


async def write(api: Api, senders: str, channel_id: str = "g", kind: int = 2) -> None:
    """Send one message per letter, from the member with that name."""
    for sender in senders:
        await api.stack.client_sends(stored_channel(channel_id, kind, sender), sender)


async def sync(api: Api, **fields: Any) -> Any:
    return await api.post("/conversation/sync", {"uid": "b", "msg_count": 10, **fields})


async def ids(api: Api, **fields: Any) -> list[str]:
    return [shape["channel_id"] for shape in await sync(api, **fields)]


async def change(api: Api, how: str, **fields: Any) -> None:
    assert await api.post(f"/conversations/{how}", {**GROUP, "uid": "b", **fields}) == OK


async def channels(api: Api, uid: str = "b") -> list[str]:
    return [each["channel_id"] for each in await api.post("/conversation/channels", {"uid": uid})]


def seqs(shape: Any) -> list[int]:
    return [message["message_seq"] for message in shape["recents"]]


async def test_both_users_of_a_chat_see_the_others_uid(api: Api) -> None:
    await write(api, "a", "b", 1)
    assert [await ids(api, uid=uid) for uid in ("a", "b")] == [["b"], ["a"]]
    assert await sync(api, last_msg_seqs="a:1:1") == []


async def test_the_conversation_with_the_system_account_is_left_out(api: Api) -> None:
    await api.post("/message/send", {"channel_id": "b", "channel_type": 1, "payload": "aGk="})
    assert await sync(api) == []


class ConversationCase(NamedTuple):
    """A conversation of user b. seconds: the times of its messages."""

    name: str
    kind: int
    seconds: list[int]
    read_seq: int


async def create_conversations(api: Api) -> list[ConversationCase]:
    """Several conversations, newest first. Some have the same second, and chats of two begin with b's own message.

    Two more conversations are not listed: a deleted one and an empty one.
    """
    random = Random(1)
    seconds: dict[tuple[str, int], list[int]] = {}
    keys = [*((f"g{number}", 2) for number in range(7)), *((name, 1) for name in "xyz")]
    for name in ("deleted", "empty", *(name for name, kind in keys if kind == 2)):
        await group(api, name)
    await write(api, "a", "deleted")
    await change(api, "delete", channel_id="deleted")
    for _ in range(40):
        api.stack.clock.ms += random.choice([10, 400, 2_000])
        name, kind = key = random.choice(keys)
        if kind == 2:
            await write(api, "a", name)
        else:
            await (write(api, name, "b", 1) if key in seconds else write(api, "b", name, 1))
        seconds[key] = [*seconds.pop(key, []), api.stack.clock.ms // 1000]
    chats = []
    api.stack.clock.ms += 10
    for unread, (key, times) in enumerate(seconds.items()):
        await change(api, "setUnread", channel_id=key[0], channel_type=key[1], unread=unread % 4)
        chats.append(ConversationCase(*key, times, max(int(key[1] == 1), len(times) - unread % 4)))
    return chats[::-1]


def expected_list(
    chats: list[ConversationCase], query: dict[str, Any], has: dict[tuple[str, int], int]
) -> list[tuple[str, list[int]]]:
    """The expected answer of /conversation/sync according to its documentation."""
    version, found = query["version"], []
    for name, kind, seconds, read_seq in chats:
        above = has.get((name, kind))
        if above is None and kind in query["exclude_channel_types"]:
            continue
        # New to this device: it is newer than all that the device has, or b began it on another device and read no
        # further.
        is_new = (has and seconds[0] * 10**9 >= version) or (kind == 1 and read_seq == 1)
        if not above:
            above = read_seq if query["only_unread"] == 1 or (version and not is_new) else 0
        if recents := list(range(len(seconds), above, -1)):
            found.append((name, recents[: query["msg_count"]]))
        elif version > 1 and ((name, kind) in has or query["only_unread"] != 1):
            # b has read each conversation after the version.
            found.append((name, [] if has.get((name, kind)) == len(seconds) else [len(seconds)]))
    size = query["page_size"] or 100
    return found[(query["page"] - 1) * size :][:size] if query["page"] else found[:MAX_COUNT]


@pytest.mark.slow
async def test_every_query_returns_the_documented_list() -> None:
    async with Api(await Stack(conversation_max_count=MAX_COUNT).start()) as api:
        chats = await create_conversations(api)
        everything = {(chat.name, chat.kind): len(chat.seconds) for chat in chats}
        some = {key: seq // 2 for key, seq in list(everything.items())[::2]}
        versions = (0, 1, chats[4].seconds[0] * 10**9)
        pages = ((0, 0), (1, 3), (2, 3), (1, 0))
        for has in ({}, some, everything):
            text = "|".join(f"{name}:{kind}:{seq}" for (name, kind), seq in has.items())
            for unread, types, version, (page, size) in product((0, 1, 2), ([], [1]), versions, pages):
                query = {"only_unread": unread, "exclude_channel_types": types, "version": version, "page": page}
                query |= {"page_size": size, "msg_count": 1 + page * 2}
                found = [(shape["channel_id"], seqs(shape)) for shape in await sync(api, **query, last_msg_seqs=text)]
                assert found == expected_list(chats, query, has), (query, text)
        assert await sync(api, msg_count=0) == await sync(api, msg_count=-1) == []
        stored = await channels(api)
        names = [name.removesuffix("@b").removeprefix("b@") for name in stored]
        assert names == [chat.name for chat in chats][:MAX_COUNT]
        listings = [await api.get(f"/cluster/conversations?uid=b&limit=3&current_page={page}") for page in (1, 2)]
        assert [entry["channel_id"] for each in listings for entry in each["data"]] == stored


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "field"),
    [("sync", "recents"), ("syncByChannels", "recents"), ("syncMessages", "messages")],
)
async def test_conversations_beyond_the_size_limit_have_one_message(
    api: Api, monkeypatch: pytest.MonkeyPatch, path: str, field: str
) -> None:
    monkeypatch.setattr(conversation_sync, "RESPONSE_PAYLOAD_BYTES", 6)
    for channel_id in ("g3", "g2", "g1"):
        await group(api, channel_id)
        await write(api, "aaa", channel_id)
    channels = [{"channel_id": channel_id, "channel_type": 2} for channel_id in ("g1", "g2", "g3")]
    found = await api.post(f"/conversation/{path}", {"uid": "b", "channels": channels, "msg_count": 10})
    assert [len(shape[field]) for shape in found] == [3, 1, 1]


async def test_a_conversation_without_messages_is_sorted_by_its_start(api: Api) -> None:
    for channel_id in ("old", "new"):
        await group(api, channel_id)
        api.stack.clock.ms += 1_000
    assert await channels(api) == ["new", "old"]
    await write(api, "a", "old")
    assert await channels(api) == ["old", "new"]


async def test_messages_after_a_user_left_do_not_move_their_conversation_up(api: Api) -> None:
    for name in ("left", "stayed"):
        await group(api, name)
        api.stack.clock.ms += 5_000
        await write(api, "a", name)
    await api.post("/channel", {"channel_id": "left", "channel_type": 2, "subscribers": ["a"], "reset": 1})
    api.stack.clock.ms += 5_000
    await write(api, "a", "left")
    assert await ids(api) == ["stayed", "left"]


def propose_conversations(stack: Stack, count: int) -> None:
    """Propose conversations of user b with one message each, without waiting for the commit."""
    for number in range(count):
        channel = ChannelId(6, f"news{number}")
        for command in (
            SendMessage(channel, False, "a", b"hi"),
            UpdateConversation(channel, "b", CONVERSATION_OP_CLEAR),
        ):
            stack.node.propose(stack.node.slot(channel.id), command, None)


@pytest.mark.slow
async def test_thousands_of_conversations_can_be_paged(api: Api) -> None:
    propose_conversations(api.stack, 2_500)
    await api.stack.client_sends(ChannelId(6, "news0"), "a")
    found = [each for page in (1, 2, 5) for each in await ids(api, page=page, page_size=500)]
    assert len(found) == len(set(found)) == 1_500
    assert await ids(api, page=6, page_size=500) == []
    assert len(await ids(api)) == 1_000


class CountingStore(MemoryStore):
    reads = 0

    def get(self, key: bytes) -> bytes | None:
        self.reads += 1
        return super().get(key)


@pytest.mark.slow
async def test_a_long_list_does_not_block_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Counts rows that are read between two turns of the event loop, with every possible pause taken."""
    store = CountingStore()
    stack = await Stack(slot_count=1, store=store).start()
    propose_conversations(stack, 1_000)
    await stack.client_sends(G, "a")
    for module in (conversation_sync, chat_views):
        monkeypatch.setattr(module, "TimeSlice", lambda: TimeSlice(slice_s=-1.0))
    most_reads = turns = 0
    done = False

    async def watch() -> None:
        nonlocal most_reads, turns
        while not done:
            store.reads = 0
            await asyncio.sleep(0)
            most_reads = max(most_reads, store.reads)
            turns += 1

    watching = asyncio.create_task(watch())
    use_cases = ConversationSync(stack.use_cases.chats)
    assert len(await collect(use_cases.sync(ConversationSyncBody("b", msg_count=10), V2))) == 1_000
    assert len(await use_cases.channel_keys(UidBody("b"))) == 1_000
    assert len(await collect(use_cases.sync(ConversationSyncBody("b", msg_count=10, page=2, page_size=400), V2))) == 400
    body = ByChannelsBody("b", [ChannelKey(f"news{n}", 6) for n in range(1_000)], 1)
    assert len(await collect(use_cases.sync_by_channels(body))) == 1_000
    done = True
    await watching
    assert turns > 1_000 and 0 < most_reads <= 256


@pytest.mark.slow
async def test_a_page_reads_only_the_conversations_that_it_contains() -> None:
    store = CountingStore()
    stack = await Stack(slot_count=1, store=store).start()
    for number in range(300):
        channel = ChannelId(6, f"news{number}")
        await stack.client_sends(channel, "a")
        await stack.execute(channel.id, UpdateConversation(channel, "b", CONVERSATION_OP_CLEAR))
        stack.clock.ms += 1_000
    async with Api(stack) as api:
        store.reads = 0
        assert await ids(api, page=2, page_size=5) == [f"news{number}" for number in range(294, 289, -1)]
        assert store.reads < 100


async def test_sync_by_channels_returns_an_entry_for_every_channel(api: Api) -> None:
    async def sync_channels(*channels: tuple[str, int], msg_count: int) -> Any:
        keys = [{"channel_id": channel_id, "channel_type": kind} for channel_id, kind in channels]
        return await api.post("/conversation/syncByChannels", {"uid": "b", "channels": keys, "msg_count": msg_count})

    await group(api)
    await write(api, "a" * 20)
    await write(api, "a", "b", 1)
    await change(api, "delete")
    none, deleted, person = await sync_channels(("none", 2), ("g", 2), ("a", 1), msg_count=2)
    assert (none["channel_id"], none["last_msg_seq"], none["recents"]) == ("none", 0, [])
    assert seqs(deleted) == [20, 19]
    assert (person["channel_id"], person["unread"]) == ("a", 1)
    [shape] = await sync_channels(("g", 2), msg_count=0)
    assert len(shape["recents"]) == 15
    await send(api, channel_id="b", channel_type=1, from_uid="d", header={"sync_once": 1})
    unknown = await sync_channels(("none", 2), ("d", 1), msg_count=2)
    assert [each["version"] for each in unknown] == [0, 0], "a command makes no conversation"
    await api.post("/channel/subscriber_remove_all", GROUP)
    await write(api, "a")
    [left] = await sync_channels(("g", 2), msg_count=1)
    assert (left["unread"], seqs(left)) == (0, [20]), "former members get no later messages"
    many = {"uid": "b", "channels": [GROUP] * 10_001}
    assert "10000" in await api.refused("/conversation/syncByChannels", many)


async def fill(api: Api) -> None:
    """Send three messages from a to group g, of which b is a member, and one to b."""
    await group(api)
    for n in range(3):
        await send(api, client_msg_no=f"n{n}")
    api.stack.clock.ms += 1_000
    await send(api, channel_id="b", channel_type=1)


async def test_a_conversation_has_exactly_the_documented_fields(api: Api) -> None:
    await fill(api)
    seconds = api.stack.clock.ms // 1000 - 1
    _, found = await sync(api, msg_count=2)
    recents = found.pop("recents")
    assert found == {
        "channel_id": "g",
        "channel_type": 2,
        "unread": 3,
        "timestamp": seconds,
        "last_msg_seq": 3,
        "last_client_msg_no": "n2",
        "offset_msg_seq": 0,
        "readed_to_msg_seq": 0,
        "version": seconds * 10**9,
    }
    assert [message["message_seq"] for message in recents] == [3, 2]


async def test_a_deleted_chat_that_another_device_begins_again_shows_new_messages(api: Api) -> None:
    await fill(api)
    chat = {"channel_id": "c", "channel_type": 1, "from_uid": "b"}
    await send(api, **chat)
    await api.post("/conversations/delete", {"uid": "b", "channel_id": "c", "channel_type": 1})
    has = {"version": 1, "last_msg_seqs": "a:1:1|g:2:3"}
    assert await sync(api, **has) == []
    await send(api, **chat, client_msg_no="again")
    [begun] = await sync(api, **has)
    assert [message["message_seq"] for message in begun["recents"]] == [2]


@pytest.mark.slow
async def test_sync_messages_uses_stored_channel_ids(api: Api) -> None:
    await fill(api)
    await send(api, header={"sync_once": 1})
    channels = [{"channel_id": name, "channel_type": kind} for name, kind in (("b@a", 1), ("a@b", 1), ("g____cmd", 2))]
    *persons, commands = await api.post("/conversation/syncMessages", {"uid": "a", "channels": channels})
    assert sorted(each["user_last_msg_seq"] for each in persons) == [0, 1]
    assert [(each["channel_id"], each["message_seq"]) for each in commands["messages"]] == [("g____cmd", 1)]
    assert "10000" in await api.refused("/conversation/syncMessages", {"channels": channels * 3_334})
