"""A client finds the changed replies of all threads with one number per chat."""

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import as_channel, entries, list_threads, new_root, reply, set_member, text, texts
from tests.api.user_calls.users import User, code_of
from wukong.api.user_calls.messages import replies
from wukong.channel.commands import EraseMessages, RestoreMessages, TrimMessages
from wukong.channel.messages.messages import stored_message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part


async def edit(api, thread, sent, content, *mentioned):
    target = thread | {"message_id": sent["message_idstr"]}
    [old] = (await User(api, "a").call("messages", **thread, seqs=[sent["message_seq"]]))["messages"]
    api.stack.clock.ms += 1
    await User(api, "a").call(
        "edit",
        **target,
        version=str(old.get("version", 0)),
        epoch="0",
        request_id=content,
        payload=text(content, *mentioned),
    )
    api.stack.clock.ms += 1


async def fetch_changes(api, after=0, **fields):
    """The texts of the changed replies that user b gets, and the number for the next call."""
    found = []
    while True:
        page = await User(api).in_group("replies", changed_after=after, **fields)
        found, after = found + texts(page["messages"]), int(page["after"])
        if not page["more"]:
            return found, after


@pytest.mark.parametrize("limit", [1, 100])
async def test_each_changed_reply_comes_once_in_the_order_of_the_last_changes(api, monkeypatch, limit):
    monkeypatch.setattr(replies, "NUMBERS_PER_SCAN", 2)
    await create_group(api, "a", "b")
    threads = [await new_root(api) for _ in range(4)]
    sent = [await reply(api, each) for each in threads]
    for n, content in zip((0, 0, 0, 2, 1, 0), "abcdef", strict=True):
        await edit(api, threads[n], sent[n], content)
    assert await fetch_changes(api, limit=limit) == (list("def"), 6)
    assert await fetch_changes(api, 4, limit=limit) == (list("ef"), 6)
    assert await fetch_changes(api, 6) == await fetch_changes(api, 99) == ([], 6)
    assert await code_of(User(api), "replies") == await code_of(User(api), "replies", after="0", changed_after=0)
    assert await code_of(User(api), "replies") == "invalid_request"


@pytest.mark.parametrize("is_listed", [True, False])
async def test_each_change_of_a_reply_changes_the_entry_of_its_chat(api, is_listed):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    if not is_listed:
        await api.post("/channel/blacklist_add", GROUP | {"uids": ["b"]})
    [entry] = await entries(api)
    assert "reply_changes" not in entry
    first, second = await reply(api, thread, "first"), await reply(api, thread)
    slots, channel = api.stack.use_cases.slots, ChannelId(13, as_channel(thread)["channel_id"])
    stored = stored_message(slots.local_state("g"), channel_part(channel), False, 1)

    async def check(*expected):
        nonlocal entry
        [entry] = await entries(api, have=entry["tag"])
        assert await fetch_changes(api) == (list(expected), entry["reply_changes"])

    await check()
    await User(api, "a").call("react", **thread, message_id=first["message_idstr"], emoji="x")
    assert await entries(api, have=entry["tag"]) == []
    await edit(api, thread, first, "edited")
    await check("edited")
    await User(api, "a").call("recall", **thread, message_id=second["message_idstr"])
    await check("edited", None)
    await slots.execute("g", EraseMessages(channel, False, "a", [1]))
    await check(None, None)
    await slots.execute("g", TrimMessages(channel, False, 2))
    await check()
    await slots.execute("g", RestoreMessages(channel, [stored]))
    await check("first")


async def test_a_member_gets_no_changes_from_absences_or_under_hidden_roots(api):
    await create_group(api, "a")
    old = await new_root(api)
    before = await reply(api, old)
    await set_member(api, "b", is_member=True)
    assert [("last_reply_id" in each, each["reply_changes"]) for each in await entries(api)] == [(False, 0)]
    await edit(api, old, before, "before")
    await edit(api, old, await reply(api, old), "after")
    assert await fetch_changes(api) == (["after"], 2)
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    assert await fetch_changes(api) == ([], 2)


async def test_a_former_member_learns_nothing_of_later_changes(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    first, second = await reply(api, thread), await reply(api, thread)
    await edit(api, thread, first, "earlier")
    await set_member(api, "b", is_member=False)
    [entry] = await entries(api)
    await edit(api, thread, second, "later")
    assert "reply_changes" not in entry and await entries(api, have=entry["tag"]) == []
    assert await fetch_changes(api, limit=1) == await fetch_changes(api) == (["earlier"], 1)
    assert await fetch_changes(api, 99) == ([], 99)


async def test_a_member_follows_when_an_edit_adds_their_mention(api):
    await create_group(api, *"abc")
    thread = await new_root(api)
    sent = [await reply(api, thread, "hi", *mentioned) for mentioned in ("", "c", "")]
    await User(api, "c").call("unfollow", **thread)
    await edit(api, thread, sent[1], "look", "b", "c", "stranger")
    [summary] = await list_threads(api, "b", following=True)
    assert (summary["read_seq"], summary["unread"], summary["mention_seq"]) == (1, 2, 2)
    assert await list_threads(api, "c", following=True) == []
