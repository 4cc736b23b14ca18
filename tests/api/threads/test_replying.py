"""A thread has its own seqs, and the members and rules of its chat."""

import pytest

from tests.api.calls import GROUP, create_group, history, seqs
from tests.api.threads.calls import as_channel, fetch_replies, new_root, reply, set_member, text, texts
from tests.api.user_calls.users import User, code_of
from wukong.channel.commands import SendMessage
from wukong.channel.schema.ids import ChannelId, Thread, slot_of, thread_of
from wukong.constants import ALL_GRANTS

PAIR = {"channel_id": "b", "channel_type": 1}


async def reason_of(api, uid, thread, **fields):
    """The reason code of a reply that a user sends over their connection."""
    channel = ChannelId(13, as_channel(thread)["channel_id"])
    command = SendMessage(channel, False, uid, b"{}", **fields)
    return (await api.stack.use_cases.slots.execute(channel.id, command)).reason


@pytest.mark.parametrize(
    "name", ["t1/3/7/Zw", "t1/2/07/Zw", "t1/2/0/Zw", "t1/2/7/Zw==", "t1/2/7/Zx", "t1/2/7/_w", "t1/2/7/", "t2/2/7/Zw"]
)
def test_a_thread_has_only_one_id(name):
    assert thread_of(ChannelId(13, name)) is None


@pytest.mark.parametrize("name", ["g", "b@a", "日本/?>", "t1/", "x" * 5_000])
def test_a_thread_is_in_the_slot_of_its_chat(name):
    thread = Thread(ChannelId(2, name), 7)
    assert thread_of(thread.channel) == thread
    assert slot_of(thread.id, 1_024) == slot_of(name, 1_024)


async def test_replies_count_from_1_and_leave_their_chat_as_it_is(api):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    [before] = (await User(api).call("sync"))["chats"]
    answer = await api.post("/message/send", thread | {"from_uid": "a", "payload": text("one")})
    assert (answer["message_seq"], answer["data"]["recipients"]) == (1, 1)
    assert {name: answer[f"thread_{name}"] for name in GROUP} == as_channel(thread)
    last = await reply(api, as_channel(thread), "two")
    assert texts((await history(api, **as_channel(thread)))["messages"]) == ["one", "two"]
    assert seqs((await history(api))["messages"]) == [1]
    [after] = (await User(api).call("sync", have=before["tag"]))["chats"]
    assert after == before | {"tag": after["tag"], "last_reply_id": last["message_idstr"], "reply_changes": 0}


async def test_calls_and_their_results_name_the_chat(api):
    await create_group(api, "a", "b")
    thread, user = await new_root(api), User(api, "a", grants=ALL_GRANTS)
    target = thread | {"message_id": (await reply(api, thread))["message_idstr"]}
    cursor = (await user.call("history", **thread))["cursor"]
    await user.call("edit", **target, payload=text("edited"), version="0", epoch="0", request_id="r")
    await user.call("react", **target, emoji="x")
    await user.call("pin", **target)
    shown = [
        *(await user.call("history", **thread))["messages"],
        *(await user.call("messages", **thread, seqs=[1]))["messages"],
        *(await user.call("pins", **thread))["messages"],
        *(await user.call("changes", **thread, cursor=cursor, extras=True))["updates"],
        *await fetch_replies(api),
    ]
    assert texts(shown) == ["edited"] * 5
    assert all(each.items() >= thread.items() and each["reactions"][0].items() >= GROUP.items() for each in shown)
    assert (await user.refusal("history", **as_channel(thread)))[1] == "channel_not_accessible"
    for name, body in {"set_chat": {"deleted": True}, "members": {}, "mutes": {}, "unread": {}}.items():
        assert 400 <= (await user.refusal(name, **thread, **body))[0] < 500


async def test_each_user_of_a_pair_names_the_thread_by_the_other(api):
    thread = await new_root(api, PAIR)
    for_b, both = thread | {"channel_id": "a"}, thread | {"channel_id": "a@b"}
    await reply(api, thread, "one")
    await reply(api, as_channel(for_b), "two", from_uid="b")
    await reply(api, as_channel(both), "three")
    page = (await history(api, login_uid="b", **as_channel(for_b)))["messages"]
    assert (texts(page), {each["channel_id"] for each in page}) == (
        ["one", "two", "three"],
        {as_channel(for_b)["channel_id"]},
    )
    assert {each["channel_id"] for each in await fetch_replies(api, "b", PAIR | {"channel_id": "a"})} == {"a"}
    for path, body in {"/channel/messagesync": {"login_uid": "c"}, "/message/send": {"from_uid": "c"}}.items():
        assert (await api.call("POST", path, as_channel(both) | body | {"payload": text("x")})).status == 400


@pytest.mark.parametrize(
    ("path", "body", "reason", "code"),
    [
        ("/channel/subscriber_remove", {"subscribers": ["a"]}, 3, "channel_not_accessible"),
        ("/channel/blacklist_add", {"uids": ["a"]}, 4, "blocked"),
        ("/channel/whitelist_add", {"uids": ["b"]}, 13, "not_on_allowlist"),
        ("/channel/info", {"ban": 1}, 19, "channel_banned"),
        ("/channel/info", {"send_ban": 1}, 25, "muted"),
        ("/channel/info", {"disband": 1}, 24, "message_not_found"),
        ("/channel/rules", {"post": "moderators"}, 11, "not_moderator"),
    ],
)
async def test_what_stops_a_user_in_the_chat_stops_them_in_its_threads(api, path, body, reason, code):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    target = thread | {"message_id": (await reply(api, thread))["message_idstr"]}
    await api.post(path, GROUP | body)
    assert await reason_of(api, "a", thread) == reason
    edit = {"payload": text("edited"), "version": "0", "epoch": "0", "request_id": "r"}
    assert await code_of(User(api, "a"), "edit", **target, **edit) == code


async def test_slow_mode_counts_messages_and_replies_together(api):
    await create_group(api, "a", "b")
    threads = [await new_root(api) for _ in range(2)]
    await api.post("/channel/slow_mode", GROUP | {"seconds": 60})
    assert [await reason_of(api, "b", each) for each in threads] == [1, 90]


async def test_only_a_message_of_the_chat_can_be_a_root(api):
    await create_group(api, "a", "b")
    thread, elsewhere = await new_root(api), await new_root(api, PAIR)
    for root in ("1", elsewhere["thread_root_message_id"], (await reply(api, thread))["message_idstr"]):
        other = GROUP | {"thread_root_message_id": root}
        assert (await reply(api, other))["reason"] == 5
        assert await code_of(User(api), "history", **other) == "message_not_found"
    assert "no command" in await api.refused("/message/send", thread | {"payload": text("x"), "sync_once": 1})


async def test_a_thread_does_not_exist_for_a_member_from_whom_its_root_is_hidden(api):
    await create_group(api, "a")
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    old = await new_root(api)
    await set_member(api, "b", is_member=True)
    new = await new_root(api)
    await reply(api, old, "hidden", "b")
    await reply(api, new, "shown")
    assert texts(await fetch_replies(api)) == texts(await fetch_replies(api, limit=1)) == ["shown"]
    assert len((await User(api).in_group("threads"))["threads"]) == 1
    assert (
        await code_of(User(api), "history", **old) == await code_of(User(api), "follow", **old) == "message_not_found"
    )
    assert (await history(api, login_uid="b", **as_channel(old)))["messages"] == []
    assert await reason_of(api, "b", old) == 5


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/channel", {"subscribers": ["c"]}),
        ("/channel/info", {"ban": 1}),
        ("/channel/subscriber_add", {"subscribers": ["c"]}),
        ("/channel/blacklist_add", {"uids": ["a"]}),
        ("/channel/rules", {"post": "moderators"}),
        ("/channel/slow_mode", {"seconds": 5}),
        ("/channel/delete", {}),
        ("/conversations/setUnread", {"uid": "a", "unread": 1}),
        ("/message/cmd/bind", {"uid": "a"}),
        ("/message/cmd/unbind", {"uids": ["a"]}),
    ],
)
async def test_nothing_gives_a_thread_members_or_rules_of_its_own(api, path, body):
    await create_group(api, "a", "b")
    thread = await new_root(api)
    await reply(api, thread)
    answer = await api.call("POST", path, as_channel(thread) | body)
    assert (answer.status, "send this request for the chat" in answer.body["msg"]) == (400, True)
