"""Searches find the replies that a user may read. They use a real search process."""

import json
from urllib.parse import urlencode

import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.threads.calls import as_channel, new_root, reply, set_member, text, texts
from tests.api.user_calls.users import User, code_of
from tests.search.environment import SearchEnvironment
from wukong.api.use_cases import UseCases
from wukong.api.user_calls.calls import UserCallBody
from wukong.channel.commands import TrimMessages
from wukong.channel.schema.ids import ChannelId
from wukong.client import AdminClient
from wukong.search.feed import IndexFeed
from wukong.util.tasks import cancel_and_wait

pytestmark = pytest.mark.slow
PAIR = {"channel_id": "b", "channel_type": 1}


@pytest.fixture
async def env(tmp_path):
    env = SearchEnvironment(tmp_path / "search")
    await env.stack.start()
    env.stack.use_cases = UseCases(env.stack.node, env.stack.use_cases.local_connections, indexer=env.feed)
    yield env
    await cancel_and_wait([env.life])


@pytest.fixture
async def api(env):
    async with Api(env.stack) as api:
        await create_group(api, "a", "b")
        yield api


async def find(api, uid="b", **fields):
    """The second words of the messages that begin with "noon"."""
    page = await User(api, uid).call("search", text="noon", **fields)
    return [each.split()[1] for each in texts(page["messages"])]


async def test_searches_find_replies_and_name_their_chat(env, api):
    first, second, in_pair = await new_root(api), await new_root(api), await new_root(api, PAIR)
    await reply(api, first, "noon built")
    assert await find(api) == ["built"]
    await env.until_complete()
    for where, word in ((GROUP, "own"), (second, "second"), (in_pair, "pair")):
        env.stack.clock.advance(1)
        await reply(api, where, f"noon {word}")
    for_b, stored = in_pair | {"channel_id": "a"}, as_channel(in_pair | {"channel_id": "a@b"})
    for _ in ("in memory", "committed"):
        assert await find(api) == ["pair", "second", "own", "built"]
        assert await find(api, **GROUP) == ["second", "own", "built"]
        assert (await find(api, **second), await find(api, **for_b)) == (["second"], ["pair"])
        for kind, count in ((1, 1), (2, 3), (13, 3)):
            assert len((await api.get(f"/message/search?text=noon&channel_type={kind}"))["messages"]) == count
        await env.commit()
    assert (await User(api).call("search", text="pair"))["messages"][0].items() >= for_b.items()
    assert (await User(api).refusal("search", text="noon", thread_root_message_id="7"))[0] == 400

    body = UserCallBody("b", "search", json.dumps({"text": "noon"}).encode())
    filtered = await env.stack.use_cases.user_calls.run_forwarded(body, lambda name, kind: (name, kind) == ("a", 1))
    assert texts(json.loads(filtered.body)["messages"]) == ["noon pair"]

    [for_operator] = (await api.get("/message/search?text=pair"))["messages"]
    assert for_operator.items() >= (stored | {"message_seq": 1}).items()
    in_chat = in_pair | {"message_seq": 0, "thread_message_seq": 1, "thread_channel_id": stored["channel_id"]}
    for where in ({}, as_channel(for_b)):
        [for_user] = (await api.get(f"/message/search?text=pair&uid=b&{urlencode(where)}"))["messages"]
        assert for_user.items() >= (in_chat | {"channel_id": "a@b"}).items()
        request = {"uid": "b", "payload": {"content": "pair"}} | where
        [hit] = (await api.post("/plugins/wk.plugin.search/usersearch", request))["messages"]
        assert hit.items() >= (in_chat | {"channel_id": "a"}).items()
    assert (await api.get(f"/message/search?text=pair&uid=c&{urlencode(stored)}"))["messages"] == []
    async with AdminClient(api.url(""), token=api.own_token) as admin:
        [found] = (await admin.search("pair", uid="b")).messages
    assert (str(found.thread_root_message_id), found.thread_seq) == (in_pair["thread_root_message_id"], 1)


async def test_each_hit_is_checked_by_the_users_view_of_its_thread(env, api):
    async def find_both_ways(uid):
        found = texts((await api.get(f"/message/search?text=noon&uid={uid}"))["messages"])
        assert [each.split()[1] for each in found] == await find(api, uid)
        return await find(api, uid)

    await api.post("/channel/rules", GROUP | {"history": "joined"})
    old = await new_root(api)
    await set_member(api, "c", is_member=True)
    new = await new_root(api, payload=text("noon root"))
    await reply(api, old, "noon old")
    await reply(api, new, "noon new")
    assert await find_both_ways("c") == ["new", "root"]
    assert await code_of(User(api, "c"), "search", text="noon", **old) == "message_not_found"
    await api.post("/channel/blacklist_add", GROUP | {"uids": ["c"]})
    await set_member(api, "a", is_member=False)
    assert await find_both_ways("c") == await find_both_ways("a") == []
    await User(api).in_group("set_chat", deleted=True)
    assert await find_both_ways("b") == []
    await reply(api, new, "noon later")
    assert await find_both_ways("b") == ["later"]
    # Hidden replies fill the first batch of candidates, and the chat's own messages are all deleted.
    await set_member(api, "d", is_member=True)
    await reply(api, await new_root(api), "noon shown")
    for _ in range(25):
        await reply(api, old, "noon hidden")
    await env.stack.execute("g", TrimMessages(ChannelId(2, "g"), False, 3))
    assert await find_both_ways("d") == ["shown"]


async def test_the_seqs_of_a_chat_and_its_threads_stay_apart_while_the_index_catches_up(env, api, monkeypatch):
    root = await send(api, payload=text("noon root"))
    old, busy = GROUP | {"thread_root_message_id": root["message_idstr"]}, await new_root(api)
    edited = await reply(api, old, "first")
    for _ in range(5):
        await reply(api, busy, "chatter")
    await reply(api, busy, "noon kept")
    assert await find(api) == ["kept", "root"]
    await User(api, "a").in_group("recall", message_id=root["message_idstr"])
    await env.checkpoint_much_later()
    assert len((await api.get("/message/search?text=first"))["messages"]) == 1
    async with env.outage():
        await send(api, payload=text("noon own"))
        await reply(api, busy, "noon missed")
        change = {"payload": text("noon edited"), "version": "0", "epoch": "0", "request_id": "r"}
        await User(api, "a").call("edit", **old, message_id=edited["message_idstr"], **change)
        # The search must not wait for the scan of all channels.
        monkeypatch.setattr(IndexFeed, "_scan_page", lambda feed, slot: None)
    assert await find(api) == ["missed", "own", "kept", "edited"]
