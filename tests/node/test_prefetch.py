"""On a cold store, the rows of a request are prefetched before the event loop reads them."""

import asyncio
from contextlib import suppress
from itertools import count

import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.user_calls.users import User, send_many
from tests.dispatch.environment import SessionStack
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from tests.support.cold_store import ColdStore, kinds_of
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.api.messages.messages import Messages
from wukong.channel.commands import EraseMessages, OpenSession, PutChannel, RemoveMembers, SetToken
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.channel.users.presence import hash_token
from wukong.node import chat_lists
from wukong.node.prefetch import ATTEMPTS_LIMIT_COUNT
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import HookResult
from wukong.pre_send_hooks.pipeline import PreSendHooks

GROUPS = [ChannelId(2, f"g{number}") for number in range(100)]
LIST_KINDS = {row_keys.USER_CHANNEL_COUNT, row_keys.HEAD, row_keys.CHANGES, row_keys.MEMBER}
ENTRY_KINDS = {row_keys.MESSAGE, row_keys.LAST_SENT_SEQ}


async def start_with_chats(store):
    stack = await SessionStack(store=store, head_limit=0).start()
    for group in GROUPS:
        await stack.execute(group.id, PutChannel(group, None, ["ann", "bob"]))
        await stack.client_sends(group, "ann")
        await stack.client_sends(group, "bob", b'{"mention":{"all":1}}')
    return stack


@pytest.mark.slow
@pytest.mark.parametrize("indexed_count", [len(GROUPS), 10])
@pytest.mark.parametrize(
    ("path", "body", "kinds"),
    [
        ("/conversation/sync", {"msg_count": 2}, LIST_KINDS | ENTRY_KINDS),
        ("/conversation/sync", {"msg_count": 2, "last_msg_seqs": "g1:2:1"}, LIST_KINDS | ENTRY_KINDS),
        ("/conversation/list", {"limit": 200}, LIST_KINDS | ENTRY_KINDS),
        ("/message/sync", {}, {row_keys.USER_CHANNEL_COUNT, row_keys.HEAD}),
    ],
)
async def test_a_list_reads_only_prefetched_rows(path, body, kinds, indexed_count, monkeypatch):
    monkeypatch.setattr(chat_lists, "_READ_AT_ONCE_CHATS", indexed_count)
    store = ColdStore()
    async with Api(await start_with_chats(store)) as api:
        store.cool()
        answer = await api.post(path, {"uid": "ann", **body})
        assert store.blocking == []
        assert kinds_of(store.prefetched) == kinds
        store.is_on = False
        warm_answer = await api.post(path, {"uid": "ann", **body})
    if path == "/conversation/list":
        answer, warm_answer = answer["conversations"], warm_answer["conversations"]
    assert answer == warm_answer


async def test_a_later_page_of_a_list_prefetches_only_its_own_part():
    store = ColdStore()
    async with Api(await start_with_chats(store)) as api:
        first = await api.post("/conversation/list", {"uid": "ann", "limit": 1})
        store.cool()
        await api.post("/conversation/list", {"uid": "ann", "limit": 1, "cursor": first["next_cursor"]})
    assert store.blocking == []
    assert 0 < sum(kinds_of([key]) == {row_keys.MESSAGE} for key in store.prefetched) <= chat_lists.BATCH_CHATS


@pytest.mark.slow
async def test_a_list_shows_what_has_changed_during_its_prefetch():
    store = ColdStore()
    stack = await start_with_chats(store)
    async with Api(stack) as api:
        list(stack.node.chat_lists.batches("ann"))
        store.cool()
        store.held = []
        request = asyncio.ensure_future(api.post("/conversation/sync", {"uid": "ann", "msg_count": 1}))
        await until(lambda: store.held)
        await stack.execute("g0", RemoveMembers(GROUPS[0], ["ann"]))
        for group in GROUPS:
            await stack.client_sends(group, "bob")
        store.release()
        seqs = {chat["channel_id"]: chat["last_msg_seq"] for chat in await request}
    assert seqs.pop("g0", 2) == 2
    assert seqs == {group.id: 3 for group in GROUPS[1:]}


async def test_a_login_joins_the_groups_that_the_user_is_in_after_its_prefetch():
    store = ColdStore()
    stack = await start_with_chats(store)
    store.cool()
    await stack.node.prefetch.read(lambda: stack.use_cases.slots.local_head(ChannelId(1, "ann")))
    store.held = []
    login = asyncio.ensure_future(stack.log_in("ann"))
    await until(lambda: store.held)
    assert stack.commands(OpenSession) == 1
    new = ChannelId(2, "new")
    await stack.execute("g0", RemoveMembers(GROUPS[0], ["ann"]))
    await stack.execute("new", PutChannel(new, None, ["ann"]))
    assert not login.done()
    store.blocking.clear()
    store.release()
    session = stack.registry.by_number[await login]
    assert set(stack.audience.channels_of(session)) == {new, *GROUPS[1:]}
    assert row_keys.MEMBER not in kinds_of(store.blocking)


async def test_a_login_is_checked_against_the_token_as_it_is_after_the_prefetch():
    stack = await SessionStack(store=(store := ColdStore())).start(Settings(format=NEWEST_FORMAT, token_auth_on=True))
    await stack.execute("ann", SetToken("ann", 0, hash_token("old"), 1))
    store.cool()
    store.held = []
    login = asyncio.ensure_future(stack.log_in("ann", "new"))
    await until(lambda: store.held)
    assert store.blocking == []
    await stack.execute("ann", SetToken("ann", 0, hash_token("new"), 1))
    store.release()
    assert await login in stack.registry.by_number


# -- reads that restart --


@pytest.fixture
async def cold_api():
    """A node with a group of 100 messages, whose store a test can cool."""
    async with Api(await Stack(store=ColdStore(), head_limit=0).start()) as api:
        await create_group(api, "a", "b")
        api.message_ids = await send_many(api, 100)
        yield api


READS = {
    "history": lambda api: api.post("/channel/messagesync", {**GROUP, "login_uid": "b", "limit": 90}),
    "by id": lambda api: api.post("/message", {**GROUP, "message_id": int(api.message_ids[17])}),
    "by seqs": lambda api: api.post("/messages", {**GROUP, "message_seqs": [3, 50, 99]}),
    "list": lambda api: api.post("/conversation/sync", {"uid": "b", "msg_count": 25}),
    "call history": lambda api: User(api).in_group("history", around=50, limit=60),
    "call sync": lambda api: User(api).call("sync"),
    "call sync by id": lambda api: User(api).in_group("sync"),
    "call messages": lambda api: User(api).in_group("messages", seqs=[3, 50, 99]),
}


@pytest.mark.slow
@pytest.mark.parametrize("read", READS.values(), ids=READS)
async def test_old_messages_are_read_in_threads_and_give_the_same_answer(cold_api, read):
    store = cold_api.stack.store
    store.cool()
    answer = await read(cold_api)
    assert not kinds_of(store.blocking) & {row_keys.MESSAGE, row_keys.HEAD, row_keys.MEMBER}
    assert row_keys.MESSAGE in kinds_of(store.prefetched)
    store.is_on = False
    assert answer == await read(cold_api)


@pytest.mark.slow
async def test_a_reaction_finds_an_old_message_in_threads(cold_api):
    store = cold_api.stack.store
    store.cool()
    await User(cold_api).in_group("react", message_id=cold_api.message_ids[17], emoji="+")
    assert row_keys.MESSAGE not in kinds_of(store.blocking)


@pytest.mark.slow
@pytest.mark.parametrize("read", [READS["history"], READS["call history"]], ids=["route", "call"])
async def test_a_page_lacks_the_text_of_messages_that_were_erased_while_its_last_rows_were_loaded(cold_api, read):
    stack, store = cold_api.stack, cold_api.stack.store
    store.cool()
    await read(cold_api)
    messages = sorted(key for key in store.prefetched if kinds_of([key]) == {row_keys.MESSAGE})
    store.prefetched.remove(messages[-1])
    store.held = []
    page = asyncio.ensure_future(read(cold_api))
    await until(lambda: store.held)
    await stack.execute("g", EraseMessages(ChannelId(2, "g"), False, "a", [messages[0][-1], 50]))
    store.release()
    answer = await page
    store.is_on = False
    assert answer == await read(cold_api)


@pytest.mark.slow
async def test_a_message_is_proposed_without_waiting_for_the_disk_so_that_no_removal_overtakes_it(cold_api):
    store = cold_api.stack.store
    store.cool()
    store.held = []
    assert (await send(cold_api, client_msg_no="notice"))["message_seq"] == 101
    assert (await send(cold_api, client_msg_no="notice"))["message_seq"] == 101
    assert store.held == []


@pytest.mark.slow
async def test_a_repeated_message_gets_its_first_reply_from_a_cold_store_while_the_disk_is_full(cold_api):
    first = await send(cold_api, client_msg_no="once")
    cold_api.stack.store.cool()
    cold_api.stack.node.backpressure.refuse_growth("the disk is full")
    assert await send(cold_api, client_msg_no="once") == first


async def test_hooks_are_not_asked_again_about_a_repeated_message_whose_rows_are_on_disk():
    stack = await Stack(store=ColdStore()).start()
    hooks, hook = PreSendHooks(stack.clock), FakeHookClient(HookResult(b"***"))
    hooks.add(PreSendHook("filter", hook, stack.clock, includes_api=True))
    stack.use_cases.messages = Messages(stack.use_cases.slots, pre_send_hooks=hooks)
    async with Api(stack) as api:
        await send(api, client_msg_no="once")
        stack.store.cool()
        await send(api, client_msg_no="once")
    assert len(hook.requests) == 1
    assert row_keys.MESSAGE not in kinds_of(stack.store.blocking)


@pytest.mark.slow
async def test_a_read_whose_keys_keep_changing_ends_on_the_event_loop(cold_api):
    node, numbers = cold_api.stack.node, count(1)
    cold_api.stack.store.cool()

    def read():
        with suppress(Exception):
            node.states[0].get(b"%d" % (number := next(numbers)))
        return number

    assert await node.prefetch.read(read) == ATTEMPTS_LIMIT_COUNT + 1
