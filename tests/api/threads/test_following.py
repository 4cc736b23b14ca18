"""Users follow threads, and followers have unread replies."""

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import list_threads, new_root, reply, root_ids, texts
from tests.api.user_calls.users import User
from wukong.api.user_calls.threads import thread_list
from wukong.channel.commands import ForgetUser
from wukong.channel.messages.threads import unread_replies
from wukong.channel.schema import row_keys


async def unread_counts(api, uids):
    """Each user's unread replies in the group's only thread. None if they don't follow it."""
    summaries = [(await list_threads(api, uid))[0] for uid in uids]
    return [each["unread"] if each["following"] else None for each in summaries]


async def test_the_author_of_the_root_repliers_and_mentioned_members_follow(api):
    await create_group(api, *"abcd")
    thread = await new_root(api)
    await reply(api, thread, from_uid="b")
    await reply(api, thread, "look", "c", "stranger", from_uid="b")
    assert await unread_counts(api, "abcd") == [2, 0, 1, None]
    [summary] = await list_threads(api, "c")
    assert (summary["mention_seq"], summary["read_seq"], texts([summary["last_reply"]])) == (2, 1, ["look"])


async def test_unfollowing_lasts_until_the_user_replies_or_is_mentioned(api):
    await create_group(api, *"abc")
    thread = await new_root(api)
    await User(api, "a").call("unfollow", **thread)
    await reply(api, thread, from_uid="b")
    await User(api, "b").call("unfollow", **thread)
    await reply(api, thread, from_uid="c")
    assert await unread_counts(api, "ab") == [None, None]
    await reply(api, thread, "look", "a", from_uid="b")
    assert await unread_counts(api, "abc") == [1, 0, 1]


async def test_reading_never_goes_back_and_changes_the_entry_of_other_devices(api):
    await create_group(api, "a", "b")
    thread, user = await new_root(api), User(api)
    await reply(api, thread)
    await user.call("follow", **thread)
    for _ in range(3):
        await reply(api, thread)
    [before] = (await user.call("sync"))["chats"]
    for fields, count in (({"seq": 3}, 1), ({"seq": 2}, 1), ({}, 0)):
        await user.call("read", **thread, **fields)
        assert await unread_counts(api, "b") == [count]
    [after] = (await user.call("sync", have=before["tag"]))["chats"]
    assert (after["thread_marks"] - before["thread_marks"], after["unread"]) == (2, 1)


async def test_recalled_and_blocked_replies_are_not_unread(api):
    await create_group(api, *"abc")
    thread = await new_root(api)
    recalled = await reply(api, thread, from_uid="b")
    await reply(api, thread, "look", "a", from_uid="c")
    await User(api, "b").call("recall", **thread, message_id=recalled["message_idstr"])
    [summary] = await list_threads(api, "a")
    assert (summary["reply_count"], summary["unread"], summary["repliers"]) == (2, 1, ["c"])
    await User(api, "a", grants=["block"]).call("block", uid="c")
    [summary] = await list_threads(api, "a")
    assert (summary["unread"], summary["mention_seq"], summary["repliers"]) == (0, 0, [])


async def test_replies_before_an_own_one_can_become_unread_again_until_the_next_own_one(api):
    await create_group(api, "a", "b")
    thread, user = await new_root(api), User(api)
    for uid in "aab":
        await reply(api, thread, from_uid=uid)
    await user.call("unread", **thread, seq=0)
    assert await unread_counts(api, "b") == [2]
    await user.call("read", **thread, seq=1)
    assert await unread_counts(api, "b") == [1]
    await reply(api, thread, from_uid="b")
    assert await unread_counts(api, "b") == [0]


async def test_an_entry_says_whether_replies_may_be_unread_which_lists_its_chat_as_unread(api, monkeypatch):
    async def flags():
        return [each.get("unread_replies") for each in (await user.call("sync", unread="only"))["chats"]]

    await create_group(api, "a", "b")
    thread, other, user = await new_root(api), await new_root(api), User(api)
    await user.in_group("read")
    await reply(api, thread, from_uid="b")
    await reply(api, other, from_uid="a")
    assert await flags() == []
    await reply(api, thread, from_uid="a")
    assert await flags() == [True]
    await user.call("read", **thread)
    assert await flags() == []
    await user.call("follow", **other)
    monkeypatch.setattr(unread_replies, "MARKS_LIMIT_COUNT", 1)
    assert await flags() == [True]


@pytest.mark.parametrize("few_marks_count", [2, 100])
@pytest.mark.parametrize("step_count", [1, 32])
async def test_lists_begin_with_the_newest_reply_and_can_be_filtered(api, monkeypatch, few_marks_count, step_count):
    monkeypatch.setattr(thread_list, "_THREADS_PER_STEP", step_count)
    monkeypatch.setattr(thread_list, "_STEPS_LIMIT_COUNT", 3)
    monkeypatch.setattr(thread_list, "_FEW_MARKS_COUNT", few_marks_count)
    monkeypatch.setattr(thread_list, "NUMBERS_PER_SCAN", 2)
    await create_group(api, "a", "b")
    threads = [await new_root(api) for _ in range(6)]
    sent = [await reply(api, threads[n], "hi", *["b"] * (n < 3)) for n in (0, 1, 2, 3, 4, 1, 1, 3, 0)]
    await User(api).call("read", **threads[1])
    ids = root_ids(threads)
    for fields, expected in (
        ({}, (0, 3, 1, 4, 2)),
        ({"following": True}, (0, 1, 2)),
        ({"unread": True}, (0, 2)),
        ({"after": sent[5]["message_idstr"]}, (0, 3, 1)),
        ({"roots": [ids[2], ids[5], ids[3], "7"]}, (3, 2)),
    ):
        for limit in (1, 100):
            assert root_ids(await list_threads(api, limit=limit, **fields)) == [ids[n] for n in expected]


async def test_a_page_ends_early_if_a_filter_rules_out_many_threads(api, monkeypatch):
    for name in ("_FEW_MARKS_COUNT", "_THREADS_PER_STEP", "_STEPS_LIMIT_COUNT"):
        monkeypatch.setattr(thread_list, name, 2)
    await create_group(api, "a", "b")
    threads = [await new_root(api) for _ in range(6)]
    for n, thread in enumerate(threads):
        await reply(api, thread, "hi", *["b"] * (n < 2))
    first = await User(api).in_group("threads", unread=True)
    second = await User(api).in_group("threads", unread=True, cursor=first["next"])
    assert (first["threads"], root_ids(second["threads"]), second["next"]) == ([], root_ids(threads[1::-1]), "")


async def test_a_page_of_the_history_has_the_summaries_of_its_roots(api):
    await create_group(api, *"abcde")
    threads = [await new_root(api) for _ in range(3)]
    for uid in "bcdec":
        await reply(api, threads[1], from_uid=uid)
    [summary] = (await User(api).in_group("history"))["threads"]
    assert (summary["root_message_seq"], summary["reply_count"], summary["repliers"]) == (2, 5, ["c", "e", "d"])
    assert "threads" not in await User(api).in_group("history", limit=1)


async def test_a_forgotten_user_leaves_no_marks_and_the_next_holder_does_not_follow_their_roots(api):
    await create_group(api, "a", "b")
    first, second = await new_root(api), await new_root(api)
    await reply(api, first, from_uid="b")
    slots = api.stack.use_cases.slots
    await slots.execute_until_done("g", ForgetUser("a"))
    await api.post("/channel/subscriber_add", GROUP | {"subscribers": ["a"]})
    await reply(api, second, from_uid="b")
    prefix = row_keys.THREAD_FOLLOW + row_keys.text_part("a")
    assert slots.local_state("g").scan(prefix, row_keys.prefix_end(prefix)) == []
