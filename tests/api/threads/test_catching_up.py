"""A user fetches exactly the replies of their memberships, with one position per chat."""

from tests.api.calls import GROUP, create_group, history
from tests.api.threads.calls import as_channel, entries, fetch_replies, list_threads, new_root, reply, set_member, texts
from tests.api.user_calls.users import User, code_of
from wukong.channel.commands import TrimMessages
from wukong.channel.schema.ids import ChannelId
from wukong.limits import DAY_MS, HOUR_MS


async def play(api, threads, steps):
    """Add user b for each +, and remove them for each -. Each other character is a reply, in the threads by turns."""
    for count, step in enumerate(steps):
        if step in "+-":
            await set_member(api, "b", is_member=step == "+")
        else:
            await reply(api, threads[count % len(threads)], step)


async def test_replies_come_in_order_across_threads_and_without_absences(api):
    await create_group(api, "a")
    threads = [await new_root(api) for _ in range(3)]
    await play(api, threads, "a+bcd-ef+g-h+-i+jk")
    for limit in (1, 2, 100):
        assert "".join(texts(await fetch_replies(api, limit=limit))) == "bcdgjk"
    found = await fetch_replies(api)
    assert "".join(texts(await fetch_replies(api, after=found[2]["message_idstr"]))) == "gjk"
    assert (await entries(api))[0]["last_reply_id"] == found[-1]["message_idstr"]


async def test_a_member_reads_the_replies_of_an_absence_but_they_are_not_unread(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    await User(api).call("follow", **thread)
    await play(api, [thread], "a-bc+d")
    page = await User(api).call("history", **thread)
    assert (texts(page["messages"]), page["absences"]) == (list("abcd"), [[2, 3]])
    [summary] = await list_threads(api, unread=True)
    assert (summary["reply_count"], summary["unread"]) == (4, 2)


async def test_an_entry_names_a_reply_from_an_absence_unless_the_history_is_hidden(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    await set_member(api, "b", is_member=False)
    absent = await reply(api, thread)
    await set_member(api, "b", is_member=True)
    assert [each["absent_reply_id"] for each in await entries(api)] == [absent["message_idstr"]]
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    assert [each.get("absent_reply_id") for each in await entries(api)] == [None]


async def test_a_former_member_gets_their_replies_for_a_day_and_learns_nothing_later(api):
    await create_group(api, "a")
    thread = await new_root(api)
    await play(api, [thread], "a+b")
    api.stack.clock.ms += HOUR_MS
    await play(api, [thread], "c-")
    [entry] = await entries(api)
    assert (entry["unlisted"], entry["message"], entry["begin_seq"]) == (True, None, entry["last_seq"])
    await play(api, [thread], "d")
    assert await entries(api, have=entry["tag"]) == []
    found = await fetch_replies(api)
    assert (texts(found), found[-1]["message_idstr"]) == (["b", "c"], entry["last_reply_id"])
    assert texts((await history(api, login_uid="b", **as_channel(thread)))["messages"]) == list("abc")
    request = GROUP | {
        "login_uid": "b",
        "root_message_ids": [thread["thread_root_message_id"]],
        "include_last_reply": 1,
    }
    [summary] = (await api.post("/channel/thread/summaries", request))["summaries"]
    assert (summary["reply_count"], texts([summary["last_reply"]])) == (3, ["c"])
    assert (await api.call("POST", "/channel/thread/summaries", request | {"login_uid": "c"})).status == 403
    assert {await code_of(User(api), "threads"), await code_of(User(api), "history", **thread)} == {
        "channel_not_accessible"
    }
    api.stack.clock.ms += DAY_MS - HOUR_MS // 2
    assert texts(await fetch_replies(api)) == ["c"]
    api.stack.clock.ms += HOUR_MS
    assert (await entries(api), await code_of(User(api), "replies", after="0")) == ([], "channel_not_accessible")


async def test_a_deleted_chat_stays_out_of_the_list_but_later_replies_arrive(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    await reply(api, thread, "deleted")
    await User(api).in_group("set_chat", deleted=True)
    assert await entries(api) == []
    await reply(api, thread, "later")
    assert [(each["unlisted"], each["message"]) for each in await entries(api)] == [(True, None)]
    assert (
        texts(await fetch_replies(api)) == texts((await User(api).call("history", **thread))["messages"]) == ["later"]
    )
    assert "root" not in (await list_threads(api))[0]


async def test_retention_takes_replies_out_of_both_indexes(api):
    await create_group(api, "a", "b")
    threads = [await new_root(api) for _ in range(2)]
    await play(api, threads, "abcd")
    slots = api.stack.use_cases.slots
    for thread, upto in zip(threads, (2, 1), strict=True):
        await slots.execute("g", TrimMessages(ChannelId(13, as_channel(thread)["channel_id"]), False, upto))
    page = await User(api).in_group("replies", after="0", limit=1)
    assert (texts(page["messages"]), page["more"]) == (["d"], False)
    assert [each["reply_count"] for each in await list_threads(api)] == [1]
    await reply(api, threads[0], "e")
    assert [each["last_reply_seq"] for each in await list_threads(api)] == [3, 2]


async def test_a_list_that_leaves_chats_out_leads_to_those_with_new_replies(api):
    user, threads = User(api), {}
    for name in "wxyz":
        await create_group(api, "a", "b", channel_id=name)
        api.stack.clock.ms += HOUR_MS
        threads[name] = await new_root(api, GROUP | {"channel_id": name})
    ids = []
    for name in "xwz":
        api.stack.clock.ms += HOUR_MS
        ids.append((await reply(api, threads[name]))["message_idstr"])
    x, w, z = ids
    await user.call("read", **GROUP | {"channel_id": "x"})
    tags = {each["channel_id"]: each["tag"] for each in await entries(api)}
    for fields, names, beyond in (
        ({}, "zyxw", None),
        ({"limit": 1}, "z", w),
        ({"limit": 0, "unread": "all"}, "zyw", x),
        ({"unread": "only"}, "zyw", x),
        ({"replied_after": "0"}, "zxw", None),
        ({"replied_after": x}, "zw", None),
        ({"replied_after": x, "have": tags["z"]}, "w", None),
        ({"replied_after": x, "limit": 1}, "z", w),
        ({"replied_after": z, "limit": 0}, "", None),
    ):
        page = await user.call("sync", **fields)
        assert ("".join(each["channel_id"] for each in page["chats"]), page.get("replies_beyond")) == (names, beyond)
    page = await user.call("sync", replied_after=x, have=tags["y"], rest=True, page_bytes=1)
    assert (len(page["chats"]), len(page["rest"]), page["gone"], page["displaced"]) == (1, 1, [tags["y"]], [tags["y"]])
