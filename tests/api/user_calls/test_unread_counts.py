"""Erased and recalled messages, and those of blocked users, in the unread counts of calls."""

import json
from base64 import b64encode

import msgspec
import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.user_calls.users import User, send_many, tags
from wukong.channel.commands import EraseMessages, TrimMessages
from wukong.channel.messages import removed_seqs
from wukong.channel.messages.deletion.retention import MAX_NAMED_MESSAGES
from wukong.channel.schema.ids import ChannelId

CHANNEL = ChannelId(2, GROUP["channel_id"])


async def erase(api: Api, *seqs: int) -> None:
    for start in range(0, len(seqs), MAX_NAMED_MESSAGES):
        some = list(seqs[start : start + MAX_NAMED_MESSAGES])
        await api.stack.execute(CHANNEL.id, EraseMessages(CHANNEL, False, "a", some))


async def unread(api: Api, uid: str = "b") -> int:
    """The user's count, which all calls must agree on."""
    user = User(api, uid)
    [entry], [conversation] = (await user.call("sync"))["chats"], await user.call("conversations")
    totals = await user.call("sync", limit=0, rest=True)
    assert entry["unread"] == conversation["unread"] == totals["unread"]
    assert len((await user.call("sync", unread="only"))["chats"]) == bool(entry["unread"])
    return entry["unread"]


async def test_removed_messages_leave_no_count_and_no_mention_but_edited_ones_do(api: Api) -> None:
    await create_group(api, "a", "b")
    mention = b64encode(json.dumps({"mention": {"uids": ["b"]}}).encode()).decode()
    first, second, _ = await send_many(api, 3, payload=mention)
    author, user = User(api, "a"), User(api)
    await author.in_group("edit", message_id=first, payload=mention, version="0", epoch="0", request_id="r")
    have = tags((await user.call("sync"))["chats"])
    await author.in_group("recall", message_id=second)
    assert [each["unread"] for each in (await user.call("sync", have=have))["chats"]] == [2]
    await erase(api, 1, 2, 3)
    assert (await unread(api), (await user.call("sync"))["chats"][0]["mention_seq"]) == (0, 0)
    [conversation] = await api.post("/conversation/sync", {"uid": "b", "msg_count": 1})
    assert conversation["unread"] == 3, "the routes count as WuKongIM does"
    await send(api)
    assert await unread(api) == 1


@pytest.mark.parametrize("other_blocks", [[], [*"uvwxyz"]])
async def test_a_blocked_users_messages_are_not_unread_until_the_block_ends(api: Api, other_blocks: list[str]) -> None:
    await create_group(api, "a", "b", "c")
    recalled, _ = await send_many(api, 2)
    await send(api, from_uid="c")
    await send(api)
    await User(api, "a").in_group("recall", message_id=recalled)
    blocks = {"channel_id": "b", "channel_type": 1, "uids": ["a", *other_blocks]}
    for path, count in (("/channel/blacklist_add", 1), ("/channel/blacklist_remove", 3)):
        have = tags((await User(api).call("sync"))["chats"])
        await api.post(path, blocks)
        assert [each["unread"] for each in (await User(api).call("sync", have=have))["chats"]] == [count]
        assert await unread(api) == count


@pytest.mark.slow
async def test_only_the_newest_100_unread_messages_are_looked_at(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 105)
    await erase(api, 5, 6)
    assert await unread(api) == 104
    await erase(api, *range(7, 106))
    await erase(api, 1)
    assert await unread(api) == 5
    await User(api).in_group("read", seq=50)
    assert await unread(api) == 0


@pytest.mark.slow
async def test_a_removed_message_from_a_users_absence_is_not_subtracted(api: Api) -> None:
    await create_group(api, "a", "b", "c")
    await send_many(api, 2)
    await api.post("/channel/subscriber_remove", {**GROUP, "subscribers": ["b"]})
    await send_many(api, 100)
    await api.post("/channel/subscriber_add", {**GROUP, "subscribers": ["b"]})
    await send(api)
    await erase(api, 1, 50, 51)
    assert (await unread(api), await unread(api, "c")) == (2, 101)


async def test_a_restored_message_counts_again_and_a_deleted_one_is_not_subtracted_twice(api: Api) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 4)
    backup = b64encode(msgspec.msgpack.encode(api.stack.messages(CHANNEL)[2:])).decode()
    await erase(api, 1, 3)
    await api.post("/restore/messages", {**GROUP, "messages": backup})
    assert await unread(api) == 3
    await api.stack.execute(CHANNEL.id, TrimMessages(CHANNEL, False, 1))
    assert await unread(api) == 3


async def test_the_list_is_not_read_unless_an_unread_message_was_removed(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create_group(api, "a", "b")
    await send_many(api, 3)
    await erase(api, 1)
    await User(api).in_group("read", seq=1)
    monkeypatch.delattr(removed_seqs, "removed_seqs")
    assert await unread(api) == 2
