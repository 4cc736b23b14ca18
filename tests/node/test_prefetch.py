"""On a cold store, the rows of an app start are prefetched before the event loop reads them."""

import asyncio
from concurrent.futures import Future

import pytest

from tests.api.calls import Api
from tests.dispatch.environment import SessionStack
from tests.support.memory_store import MemoryStore
from tests.support.waiting import until
from wukong.channel.commands import PutChannel, RemoveMembers
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId
from wukong.node import chat_lists
from wukong.store.generations import META_PREFIX

GROUPS = [ChannelId(2, f"g{number}") for number in range(100)]
LIST_KINDS = {row_keys.USER_CHANNEL_COUNT, row_keys.HEAD, row_keys.CHANGES, row_keys.MEMBER}
ENTRY_KINDS = {row_keys.MESSAGE, row_keys.LAST_SENT_SEQ}


class ColdStore(MemoryStore):
    """Records the existing rows that are read without a prefetch. While `held` is a list, prefetches do not end."""

    is_on = False
    held = None

    def cool(self):
        self.is_on, self.prefetched, self.blocking = True, set(), []

    def is_cold(self):
        return self.is_on

    def get_many_in_thread(self, keys):
        assert self.is_on
        self.prefetched.update(keys)
        if self.held is None:
            return super().get_many_in_thread(keys)
        self.held.append((Future(), self.get_many(keys)))
        return self.held[-1][0]

    def release(self):
        ((waiting, values),), self.held = self.held, None
        waiting.set_result(values)

    def get(self, key):
        return self.get_many([key])[0]

    def get_many(self, keys):
        values = super().get_many(keys)
        if self.is_on:
            self.blocking += [
                key for key, value in zip(keys, values, strict=True) if value and key not in self.prefetched
            ]
        return values


def kinds_of(keys):
    return {key[len(META_PREFIX) :][:1] for key in keys}


async def start_with_chats(store):
    stack = await SessionStack(store=store, head_limit=0).start()
    for group in GROUPS:
        await stack.execute(group.id, PutChannel(group, None, ["ann", "bob"]))
        await stack.client_sends(group, "ann")
        await stack.client_sends(group, "bob")
    return stack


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
    monkeypatch.setattr(chat_lists, "_INDEXED_CHATS", indexed_count)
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
    store.held = []
    login = asyncio.ensure_future(stack.log_in("ann"))
    await until(lambda: store.held)
    new = ChannelId(2, "new")
    await stack.execute("g0", RemoveMembers(GROUPS[0], ["ann"]))
    await stack.execute("new", PutChannel(new, None, ["ann"]))
    assert not login.done()
    store.blocking.clear()
    store.release()
    session = stack.registry.by_number[await login]
    assert set(stack.audience.channels_of(session)) == {new, *GROUPS[1:]}
    assert row_keys.MEMBER not in kinds_of(store.blocking)


async def test_a_page_of_history_prefetches_every_eighth_message_and_the_last():
    store = ColdStore()
    stack = await start_with_chats(store)
    for _ in range(38):
        await stack.client_sends(GROUPS[0], "bob")
    store.cool()
    async with Api(stack) as api:
        await api.post("/channel/messagesync", {"login_uid": "ann", "channel_id": "g0", "channel_type": 2, "limit": 20})
    assert kinds_of(store.prefetched) == {row_keys.MESSAGE}
    assert sorted(key[-1] for key in store.prefetched) == [21, 29, 37, 40]
