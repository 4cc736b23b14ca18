"""/message/explain judges a reply by the members of its chat."""

from urllib.parse import urlencode

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import as_channel, new_root, reply, set_member
from tests.api.user_calls.users import User
from wukong.limits import DAY_MS


async def explain(api, **query):
    return await api.get(f"/message/explain?{urlencode(query)}")


async def verdict(api, thread, seq, uid="b"):
    [user] = (await explain(api, **thread, message_seq=seq, uid=uid))["users"]
    return user["recipient"], user["why"], user["sync"] and user["sync"]["way"]


async def test_each_reply_is_judged_by_the_membership_at_its_time(api):
    await create_group(api, "a")
    thread = await new_root(api)
    for is_member in (True, False, True, False):
        await reply(api, thread)
        await set_member(api, "b", is_member=is_member)
    await reply(api, thread)
    assert [await verdict(api, thread, seq) for seq in range(1, 6)] == [
        (None, "joined_later", None),
        (True, "member", "replies"),
        (False, "joined_later", None),
        (True, "member", "replies"),
        (False, "removed_before", None),
    ]
    api.stack.clock.ms += 2 * DAY_MS
    assert await verdict(api, thread, 4) == (True, "member", "thread")


async def test_a_reply_is_found_by_its_thread_or_by_its_id_in_the_chat(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    await User(api).call("follow", **thread)
    sent = await reply(api, thread)
    await User(api).call("read", **thread, seq=1)
    found = await explain(api, **GROUP, message_id=sent["message_id"])
    assert found == await explain(api, **as_channel(thread), message_seq=1)
    assert (found["thread_root_message_id"], found["counts"]["recipients"]) == (thread["thread_root_message_id"], 1)
    assert [each["result"]["template"] for each in found["users"]] == ["Sent it", "Read or acknowledged"]


async def test_a_member_who_cannot_see_the_root_gets_no_reply(api):
    await create_group(api, "a")
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    thread = await new_root(api)
    await set_member(api, "b", is_member=True)
    await reply(api, thread)
    assert await verdict(api, thread, 1) == (None, "root_hidden", None)


async def test_a_member_from_whom_an_import_has_hidden_the_root_gets_no_reply(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    await api.post("/import/chats", GROUP | {"chats": [{"uid": "b", "deleted_seq": 1}], "hide_deleted": True})
    await reply(api, thread)
    assert await verdict(api, thread, 1) == (None, "root_hidden", None)


async def test_a_thread_of_a_one_to_one_chat_has_its_two_users(api):
    thread = await new_root(api, {"channel_id": "b", "channel_type": 1})
    await reply(api, thread)
    for name in (thread, as_channel(thread)):
        assert await verdict(api, name | {"login_uid": "a"}, 1) == (True, "implicit", "replies")
    assert await verdict(api, thread | {"channel_id": "a@b"}, 1, "c") == (False, "no_member", None)
