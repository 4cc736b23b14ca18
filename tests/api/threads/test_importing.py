"""Imported replies are read like others, but are neither new nor unread."""

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import as_channel, fetch_replies, list_threads, reply, root_ids, text, texts
from tests.api.user_calls.users import User

THREAD = GROUP | {"thread_root_message_id": "12"}


async def put(api, channel, *ids, first_seq=1, after_seq=0):
    """Import messages of user a. Returns the status."""
    messages = [
        {"message_id": each, "message_seq": seq, "from_uid": "a", "payload": text(str(each))}
        for seq, each in enumerate(ids, first_seq)
    ]
    return (await api.call("POST", "/import/messages", channel | {"messages": messages, "after_seq": after_seq})).status


async def test_an_import_can_be_repeated_and_continued_until_the_thread_has_a_new_reply(api):
    await put(api, GROUP, 11, 12)
    await api.post("/import/channel", GROUP | {"members": ["a", "b"]})
    other = GROUP | {"thread_root_message_id": "11"}
    for thread, ids in ((THREAD, [21]), (other, [22]), (THREAD, [21, 23]), (other, [22])):
        assert await put(api, as_channel(thread), *ids) == 200
    listed = await list_threads(api)
    assert root_ids(listed) == ["12", "11"]
    assert [listed[0][name] for name in ("root_message_seq", "reply_count", "last_reply_id")] == [2, 2, "23"]
    assert (await fetch_replies(api), await list_threads(api, "a", unread=True)) == ([], [])
    await reply(api, THREAD, "new", from_uid="b")
    assert texts((await User(api).call("history", **THREAD))["messages"]) == ["21", "23", "new"]
    assert texts(await fetch_replies(api, "a")) == ["new"]
    assert [each["unread"] for each in await list_threads(api, "a", following=True)] == [1]
    assert await put(api, as_channel(THREAD), 24, first_seq=4, after_seq=3) == 409


async def test_a_thread_needs_its_root_unless_that_is_deleted(api):
    assert await put(api, as_channel(THREAD), 21) == 409
    await create_group(api)
    assert await put(api, as_channel(THREAD), 21) == 409
    await put(api, GROUP, 13, first_seq=3)
    await api.post("/import/chats", GROUP | {"chats": [{"uid": "b", "deleted_seq": 1}], "hide_deleted": True})
    await api.post("/import/channel", GROUP | {"members": ["a", "b"]})
    assert await put(api, as_channel(THREAD), 21) == 200
    assert [("root" in each, each["reply_count"]) for each in await list_threads(api, "a")] == [(False, 1)]
    assert await list_threads(api, "b") == []
    assert (await reply(api, THREAD))["message_seq"] == 2
