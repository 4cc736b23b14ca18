"""Replies over real connections: who is pushed them, their hints and their streams, and under which id."""

import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.features.test_edits import edit
from tests.scenarios.hints import data_of, switch_hints
from tests.support.http import Api, ApiError
from tests.support.wire import GROUP, PERSON, SUCCESS, Client, Kind, fence, unique
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import NO_PERSIST, RED_DOT, SYNC_ONCE, THREAD
from wukong.protocol.edit_hints import UPDATED
from wukong.protocol.reasons import ReasonCode


def thread_id(chat: str, kind: int, root_id: int) -> str:
    return Thread(ChannelId(kind, chat), root_id).id


async def reply(client: Client, thread: str, payload: bytes = b"hi", flags: int = RED_DOT) -> int:
    return (await client.send(thread, payload, kind=THREAD, flags=flags)).reason_code


def replies(client: Client) -> list[tuple[str, bytes]]:
    return [(each.channel_id, each.payload) for each in client.received if each.channel_type == THREAD]


async def stream_and_edit(api: Api, uid: str, thread: str) -> None:
    """Cause one event of a stream, and one hint."""
    channel = {"channel_id": thread, "channel_type": THREAD}
    message_id = (await api.send(uid, thread, b"plain", kind=THREAD, client_msg_no="n"))["message_idstr"]
    event = {"from_uid": uid, "client_msg_no": "n", "event_id": "1", "event_type": "stream.close"}
    await api.post("/message/event", channel | event)
    await edit(api, channel | {"login_uid": uid, "message_id": message_id}, b"edited")


def events(client: Client) -> list[str]:
    """The channel id of each event of a stream, and of each hint."""
    return [each["channel_id"] for name in ("stream.close", UPDATED) for each in data_of(client, name)]


async def test_a_reply_reaches_exactly_the_present_members_and_the_other_devices_of_its_sender(
    api: Api, clients: Clients
) -> None:
    alice, bob, carol, dave, group = map(unique, ("alice", "bob", "carol", "dave", "g"))
    await api.create(group, [alice, bob, carol])
    sender, other_device, removed, added = await clients.connect_all([alice, alice, carol, dave])
    members = [await clients.connect(bob, kind) for kind in Kind]
    thread = thread_id(group, GROUP, (await sender.send(group, b"root")).message_id)
    assert await reply(sender, thread, b"1") == SUCCESS
    await api.remove(group, [carol])
    await api.add(group, [dave])
    assert await reply(sender, thread, b"2") == await reply(sender, thread, b"typing", NO_PERSIST) == SUCCESS
    assert await reply(removed, thread) == ReasonCode.SUBSCRIBER_NOT_EXIST
    await fence(api, [sender, other_device, removed, added, *members])
    sent = [(thread, payload) for payload in (b"1", b"2", b"typing")]
    assert [replies(each) for each in (other_device, *members)] == [sent] * 4
    assert [replies(each) for each in (sender, removed, added)] == [[], sent[:1], sent[1:]]
    first_replies = [each.of(thread)[0] for each in (other_device, *members)]
    assert [(each.message_seq, each.flags & RED_DOT) for each in first_replies] == [(1, 0), *[(1, RED_DOT)] * 3]


async def test_each_user_of_a_one_to_one_chat_gets_their_own_id_of_a_thread(api: Api, clients: Clients) -> None:
    alice, bob, carol = map(unique, ("alice", "bob", "carol"))
    alices, bobs = [[await clients.connect(uid, kind) for kind in Kind] for uid in (alice, bob)]
    stranger = await clients.connect(carol)
    assert all([await switch_hints(client) for client in (*alices, *bobs, stranger)])
    root_id = (await alices[0].send(bob, b"root", kind=PERSON)).message_id
    for_alice, for_bob, stored = (thread_id(name, PERSON, root_id) for name in (bob, alice, f"{alice}@{bob}"))
    assert await reply(alices[0], for_alice, b"1") == await reply(bobs[0], stored, b"2") == SUCCESS
    for client, thread, flags in ((stranger, stored, 0), *((each, for_alice, SYNC_ONCE) for each in alices)):
        assert await reply(client, thread, flags=flags) == ReasonCode.PAYLOAD_DECODE_ERROR
    assert await reply(stranger, for_alice) == ReasonCode.CHANNEL_NOT_EXIST
    await stream_and_edit(api, alice, for_alice)
    await fence(api, [*alices, *bobs, stranger])
    for own, name in ((alices, for_alice), (bobs, for_bob)):
        assert [replies(each) for each in own[1:]] == [[(name, b"1"), (name, b"2"), (name, b"plain")]] * 2
        assert [events(each) for each in own] == [[name, name]] * 3
    assert replies(stranger) == events(stranger) == []


async def test_a_member_who_has_joined_after_a_hidden_root_gets_nothing_of_its_thread(
    api: Api, clients: Clients
) -> None:
    alice, bob, carol, dave, group = map(unique, ("alice", "bob", "carol", "dave", "g"))
    await api.create(group, [alice, bob, dave])
    await api.post("/channel/rules", {"channel_id": group, "channel_type": GROUP, "history": "joined"})
    old = thread_id(group, GROUP, (await api.send(alice, group, b"old"))["message_id"])
    member, online_at_joining, removed = await clients.connect_all([bob, carol, dave])
    await api.add(group, [carol])
    await api.remove(group, [dave])
    new = thread_id(group, GROUP, (await api.send(alice, group, b"new"))["message_id"])
    everybody = [member, online_at_joining, await clients.connect(carol), removed]
    assert all([await switch_hints(client) for client in everybody])
    assert await reply(online_at_joining, old) == ReasonCode.CHANNEL_NOT_EXIST
    for thread in (old, new):
        await stream_and_edit(api, alice, thread)
    await fence(api, everybody)
    seen = [[old, new], [new], [new], []]
    assert [[name for name, _ in replies(each)] for each in everybody] == seen
    assert [events(each) for each in everybody] == [names * 2 for names in seen]


async def test_a_member_from_whom_an_import_has_hidden_a_root_gets_nothing_of_its_thread(
    api: Api, clients: Clients
) -> None:
    alice, bob, carol, dave, group = map(unique, ("alice", "bob", "carol", "dave", "g"))
    await api.create(group, [alice, bob, carol])
    old, new = [thread_id(group, GROUP, (await api.send(alice, group, b"root"))["message_id"]) for _ in range(2)]
    member, online_at_import, online_at_joining = await clients.connect_all([bob, carol, dave])
    chats = [{"uid": uid, "deleted_seq": 1} for uid in (carol, dave)]
    await api.post("/import/chats", {"channel_id": group, "channel_type": GROUP, "chats": chats, "hide_deleted": True})
    await api.add(group, [dave])
    everybody = [member, online_at_import, online_at_joining, await clients.connect(carol)]
    assert all([await switch_hints(client) for client in everybody])
    assert await reply(online_at_import, old) == ReasonCode.CHANNEL_NOT_EXIST
    for thread in (old, new):
        await stream_and_edit(api, alice, thread)
    await fence(api, everybody)
    seen = [[old, new], [new], [new], [new]]
    assert [[name for name, _ in replies(each)] for each in everybody] == seen
    assert [events(each) for each in everybody] == [names * 2 for names in seen]


async def test_a_reply_is_refused_if_the_stored_id_of_its_thread_would_be_too_long(api: Api, clients: Clients) -> None:
    alice, bob = unique("a" * 26_000), unique("bob")
    sender = await clients.connect(alice)
    thread = thread_id(bob, PERSON, (await sender.send(bob, b"root", kind=PERSON)).message_id)
    assert await reply(sender, thread) == ReasonCode.CHANNEL_ID_ERROR
    with pytest.raises(ApiError, match="an id is too long"):
        await api.send(alice, thread, b"hi", kind=THREAD)


async def test_explain_says_that_the_id_of_a_thread_is_too_long_under_each_of_its_names(api: Api) -> None:
    alice, bob = unique("a" * 26_000), unique("bob")
    root_id = (await api.send(alice, bob, b"root", kind=PERSON))["message_id"]
    for name in (
        {"channel_id": bob, "channel_type": PERSON, "login_uid": alice, "thread_root_message_id": root_id},
        {"channel_id": thread_id(bob, PERSON, root_id), "channel_type": THREAD, "login_uid": alice},
        {"channel_id": thread_id(f"{alice}@{bob}", PERSON, root_id), "channel_type": THREAD},
    ):
        with pytest.raises(ApiError, match="an id is too long"):
            await api.get("/message/explain", **name, message_seq=1)
