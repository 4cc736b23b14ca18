"""Retention, erasures and forgetting reach the replies of a chat, and restores bring them back."""

from base64 import b64encode

import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.retention_calls import OTHER, G, keep, keep_type, named, run
from tests.api.threads.calls import (
    fetch_replies,
    list_threads,
    new_root,
    reply,
    root_ids,
    set_member,
    stored_id,
    text,
    texts,
)
from tests.api.user_calls.users import User, code_of
from tests.support.stack import Stack
from wukong.api.admin import erasing, retention_runs, retention_search
from wukong.channel.commands import PostEvent, TrimMessages
from wukong.channel.messages.streams import has_message_stream
from wukong.channel.messages.threads import thread_index
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import encode
from wukong.limits import DAY_MS


@pytest.fixture
async def api():
    """One slot, so that the threads of all chats are mixed."""
    async with Api(await Stack(slot_count=1).start()) as api:
        await create_group(api, "a", "b")
        await create_group(api, "a", "b", **named(OTHER))
        yield api


@pytest.fixture(params=["one request", "a request for each step"])
def steps(request, monkeypatch):
    if request.param != "one request":
        for module in (erasing, retention_runs):
            monkeypatch.setattr(module, "RUN_LIMIT_S", 0)
        monkeypatch.setattr(retention_search, "PAGE_CHANNELS", 1)
        monkeypatch.setattr(erasing, "_SCAN_PAGE_ROWS", 2)
        monkeypatch.setattr(thread_index, "PAGE_THREADS", 1)


async def new_thread(api, contents, chat=GROUP):
    thread = await new_root(api, chat)
    for content in contents:
        await reply(api, thread, content)
    return thread


async def replies(api, chat=GROUP, uid="b"):
    return "".join(each or "-" for each in texts(await fetch_replies(api, uid, chat)))


async def preview(api, query):
    [kept] = (await api.get(f"/retention/kept?channel_type=2&{query}"))["kept"]
    return kept["channels"], kept["messages"], kept["beyond"], kept["beyond_channels"]


async def delete_replies(api, thread):
    """Returns the request that restores them."""
    channel = stored_id(thread)
    messages = b64encode(encode(api.stack.messages(channel))).decode()
    await api.stack.execute(channel.id, TrimMessages(channel, False, 99))
    return named(channel) | {"messages": messages}


@pytest.mark.parametrize("scope", [None, G])
@pytest.mark.parametrize("is_default", [False, True])
async def test_each_reply_expires_by_its_own_age_under_the_policy_of_its_chat(api, steps, scope, is_default):
    thread = await new_thread(api, "ab")
    await new_thread(api, "x", named(OTHER))
    api.stack.clock.ms += 2 * DAY_MS
    await reply(api, thread, "c")
    assert await preview(api, "days=1") == (2, 6, 5, 2)
    if is_default:
        await keep(api, OTHER)
        assert await preview(api, "days=1") == (2, 6, 3, 1)
        await keep_type(api, 2, days=1)
        await keep_type(api, 13, bytes=1)
    else:
        await keep(api, days=1)
    assert (await run(api, scope))[0] == 3
    assert (await replies(api), await replies(api, named(OTHER))) == ("c", "x")


@pytest.mark.parametrize("scope", [None, G])
@pytest.mark.parametrize("limit", [{"count": 2}, {"bytes": 130}])
async def test_under_a_limit_of_count_or_bytes_a_thread_goes_with_its_root(api, steps, scope, limit):
    await new_thread(api, "a")
    await send(api, payload=text("longer"))
    kept = await new_thread(api, "bcd")
    [(name, value)] = limit.items()
    for query in (f"{name}={value}", f"{name}={value}&channel_id=g"):
        assert await preview(api, query) == (1, 7, 3, 1)
    await keep(api, **limit)
    assert (await run(api, scope))[0] == 3
    assert (await replies(api), root_ids(await list_threads(api))) == ("cd", root_ids([kept]))


async def test_a_thread_shows_the_policy_of_its_chat_and_takes_none(api):
    thread = named(stored_id(await new_thread(api, "a")))
    await keep(api, days=3)
    shown = await api.get("/retention?channel_type=13&channel_id=" + thread["channel_id"])
    assert (shown["policy"]["days"], shown["own"], shown["last_seq"]) == (3, True, 1)
    answer = await api.call("POST", "/retention/set", thread | {"days": 1})
    assert (answer.status, "send this request for the chat" in answer.body["msg"]) == (400, True)


async def test_an_erasure_in_a_chat_reaches_its_threads_and_no_others(api, steps):
    for chat in (GROUP, named(OTHER), GROUP):
        await reply(api, await new_thread(api, "a", chat), "b", from_uid="b")
    empty = stored_id(await new_root(api))
    await api.stack.execute(
        empty.id, PostEvent(empty, "n", "main", "e", "stream.delta", 2, empty.id, "a", text="secret")
    )
    assert has_message_stream(state := api.stack.node.states[0], channel_part(empty), "n")
    assert (await run(api, G, "/erase", uid="a"))[0] == 5
    assert (await replies(api), await replies(api, named(OTHER))) == ("-b-b", "ab")
    assert not has_message_stream(state, channel_part(empty), "n")
    assert (await run(api, None, "/erase", uid="a"))[0] == 2
    assert await replies(api, named(OTHER)) == "-b"


async def test_an_erasure_in_a_chat_reads_no_more_rows_when_other_chats_have_more_threads(api, monkeypatch):
    await new_thread(api, "a")
    state = api.stack.node.states[0]
    counts, scan = [], state.scan

    def count_rows(*arguments, **options):
        counts.append(len(rows := scan(*arguments, **options)))
        return rows

    async def erase():
        counts.clear()
        await run(api, G, "/erase", uid="b")
        return len(counts), sum(counts)

    monkeypatch.setattr(state, "scan", count_rows)
    before = await erase()
    for _ in range(5):
        await reply(api, await new_root(api, named(OTHER)), from_uid="b")
    assert await erase() == before


async def test_an_erasure_ends_though_the_threads_get_a_reply_after_each_request(api, monkeypatch):
    monkeypatch.setattr(erasing, "RUN_LIMIT_S", 0)
    threads, cursor = [await new_thread(api, "aa") for _ in range(2)], ""
    for _ in range(20):
        if not (cursor := (await api.post("/erase", GROUP | {"uid": "a", "cursor": cursor}))["cursor"]):
            break
        for thread in threads:
            await reply(api, thread, "b", from_uid="b")
    assert (cursor, (await replies(api)).rstrip("b")) == ("", "----")


async def test_deleted_replies_return_empty_after_an_erasure_in_their_chat(api):
    batch = await delete_replies(api, await new_thread(api, "a"))
    await run(api, G, "/erase", uid="a")
    await api.post("/restore/undelete", {"batches": [batch | {"trim_count": 1}]})
    assert await replies(api) == "-"


async def test_a_restored_thread_returns_to_its_place_in_both_indexes(api):
    old, new = await new_thread(api, "ab"), await new_thread(api, "c")
    after = (await fetch_replies(api))[1]["message_idstr"]
    request = await delete_replies(api, old)
    assert await api.post("/restore/messages", request) == {"restored": 2}
    assert (await replies(api), root_ids(await list_threads(api))) == ("abc", root_ids([new, old]))
    assert root_ids(await list_threads(api, after=after)) == root_ids([new])
    await delete_replies(api, new)
    await reply(api, new, "d")
    assert root_ids(await list_threads(api)) == root_ids([new, old])


@pytest.mark.parametrize("is_deleted_meanwhile", [False, True])
async def test_the_next_holder_of_a_uid_neither_wrote_nor_follows_old_replies(api, is_deleted_meanwhile):
    thread = await new_root(api)
    old = await reply(api, thread, "old", from_uid="b")
    request = await delete_replies(api, thread) if is_deleted_meanwhile else None
    await run(api, None, "/user/forget", uid="b")
    api.stack.clock.ms += 1
    await set_member(api, "b", is_member=True)
    if request:
        await api.post("/restore/messages", request)
    assert [each["following"] for each in await list_threads(api)] == [False]
    assert await code_of(User(api), "recall", **thread, message_id=old["message_idstr"]) == "not_author"
    new = await reply(api, thread, "new", from_uid="b")
    await User(api).call("recall", **thread, message_id=new["message_idstr"])


async def test_deleting_an_account_erases_and_hides_the_threads_of_its_one_to_one_chats(api):
    with_a, with_b = ({"channel_id": uid, "channel_type": 1} for uid in "ab")
    thread = await new_thread(api, "a", with_b)
    await reply(api, thread | with_a, "b", from_uid="b")
    assert (await run(api, None, "/user/erase", uid="b"))[0] == 1
    await send(api, **with_b)
    await reply(api, thread, "c")
    assert (await replies(api, with_b, "a"), await replies(api, with_a)) == ("a-c", "")
    assert await list_threads(api, "b", with_a) == []
