"""Programs send, read and follow threads, and get each reply once and in order."""

import asyncio
import json
import re
from functools import partial

import pytest

from tests.client.catch_up.test_resuming import away, stop
from tests.client.connection.test_calls import GROUP, PERSON, SETTINGS, running, scene_on
from tests.support.files import file_settings
from tests.support.waiting import TIMEOUT_S, until
from wukong.client import ChannelType, ClientLimits, State, thread_channel
from wukong.client.catch_up import chat_list, replies

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def node(starts_server, tmp_path_factory):
    own = SETTINGS["wukong"] | {"userCalls": ["read", "write", "upload"], "files": file_settings()}
    with running(tmp_path_factory.mktemp("replies"), SETTINGS | {"wukong": own}) as process:
        yield process


@pytest.fixture
async def scene(node):
    async with scene_on(node) as made:
        yield made


async def answer(scene, root_id, *texts, **options):
    return await scene.write(*texts, thread_root_message_id=root_id, **options)


def calls_since(scene, size):
    return re.findall(r'"name":"(\w+)"', scene.link.requests[size:].decode())


async def test_a_reply_names_its_chat_and_an_answer_stays_in_its_thread(scene):
    ben = await scene.connect()
    root_id = await scene.write("root")
    await ben.reply(*await scene.take(1), "first")
    await answer(scene, root_id, "second")
    await answer(scene, root_id, "typing", no_persist=True)
    second, typing = await scene.take(2)
    for reply, seq in ((second, 2), (typing, 0)):
        assert (reply.channel_id, reply.channel_type, reply.thread_root_message_id) == (scene.group, GROUP, root_id)
        assert (reply.message_seq, reply.thread_seq) == (0, seq)
    assert (await ben.reply(second, "third")).message_seq == 3
    page = await ben.thread_replies(scene.group, GROUP, root_id, limit=2)
    rest = await ben.thread_replies(scene.group, GROUP, root_id, after_seq=page.messages[-1].thread_seq)
    assert (page.more, rest.more) == (True, False)
    stored = await scene.admin.sync_messages(scene.ann, scene.group, GROUP, thread_root_message_id=root_id)
    for found in (page.messages + rest.messages, stored.messages):
        assert [(each.channel_id, each.thread_seq, each.text) for each in found] == [
            (scene.group, seq, text) for seq, text in enumerate(("first", "second", "third"), 1)
        ]
    [summary] = await scene.admin.thread_summaries(scene.ann, scene.group, GROUP, [root_id, 7])
    assert (summary.root_message_id, summary.reply_count, summary.last_reply) == (root_id, 3, stored.messages[-1])
    await scene.connect(**await stop(scene))
    assert await scene.texts(0) == []


@pytest.mark.parametrize("is_system", [False, True])
async def test_one_to_one_chats_have_threads(scene, is_system):
    ben, peer = await scene.connect(), "" if is_system else scene.ann
    root = await scene.admin.send_message(scene.ben, PERSON, "root", from_uid=peer)
    thread = {"thread_root_message_id": root.message_id}
    await scene.admin.send_message(scene.ben, PERSON, "pushed", from_uid=peer, **thread)
    _, pushed = await scene.take(2)
    await ben.reply(pushed, "own")
    async with scene.offline():
        await scene.admin.send_message(scene.ben, PERSON, "fetched", from_uid=peer, **thread)
    [fetched] = await scene.take(1)
    assert [(each.channel_id, each.text) for each in (pushed, fetched)] == [(peer, "pushed"), (peer, "fetched")]
    page = await scene.admin.sync_messages(scene.ben, peer or "____system", PERSON, **thread)
    assert [(each.channel_id, each.thread_seq) for each in page.messages] == [(peer, 1), (peer, 2), (peer, 3)]
    [listed] = (await ben.threads(peer, PERSON)).threads
    assert (listed.root.channel_id, listed.last_reply.channel_id) == (peer, peer)


async def test_a_user_lists_follows_and_reads_threads(scene):
    ben, chat = await scene.connect(), (scene.group, GROUP)
    first, second = await scene.write("first"), await scene.write("second")
    await ben.follow_thread(*chat, first)
    await answer(scene, first, "a", "b", "c")
    await answer(scene, second, "d")

    async def unread(**filters):
        return [(each.root.text, each.unread) for each in (await ben.threads(*chat, **filters)).threads]

    assert await unread() == [("second", 0), ("first", 3)]
    assert await unread(cursor=(await ben.threads(*chat, limit=1)).cursor) == [("first", 3)]
    await ben.mark_thread_read(*chat, first, seq=1)
    assert await unread(unread=True) == [("first", 2)]
    await ben.mark_thread_read(*chat, first)
    assert (await unread(unread=True), await unread(following=True)) == ([], [("first", 0)])
    await ben.unfollow_thread(*chat, first)
    assert await unread(following=True) == []
    with pytest.raises(ValueError, match="thread_root_message_id is 0"):
        await ben.mark_thread_read(*chat, 0)
    with pytest.raises(ValueError, match="only one-to-one chats and groups"):
        await ben.send("room", ChannelType.LIVE, "hi", thread_root_message_id=first)


@pytest.mark.parametrize("resumes", [False, True])
async def test_many_threads_need_one_position_and_a_call_only_after_new_replies(scene, resumes):
    roots = [await scene.write("root") for _ in range(3)]
    await answer(scene, roots[0], "before the start")
    await scene.connect()
    for texts in ("abc", ""):
        async with away(scene, resumes=resumes):
            for root_id, text in zip(roots, texts, strict=False):
                await answer(scene, root_id, text)
            size = 0 if resumes else len(scene.link.requests)
        await until(lambda: scene.client.state is State.SYNCED)
        assert [each.text for each in await scene.take(len(texts))] == list(texts)
        assert calls_since(scene, size).count("replies") == bool(texts)
    assert await scene.texts(0) == []
    assert len(scene.client.positions) == 2


async def test_a_reply_that_is_pushed_before_the_list_arrives_waits_for_missed_ones(scene):
    root_id, ben = await scene.write("root"), await scene.connect()
    async with scene.offline():
        await answer(scene, root_id, "missed")
        scene.link.passes_calls.clear()
    await ben.wait_for(State.CONNECTED)
    await answer(scene, root_id, "pushed")
    scene.link.passes_calls.set()
    assert await scene.texts(2) == ["missed", "pushed"]


async def test_a_chat_whose_position_was_evicted_repeats_no_replies(scene, monkeypatch):
    monkeypatch.setattr("wukong.client.client.LIST_LIMIT_COUNT", 0)
    ben = await scene.connect(limits=ClientLimits(channels_count=2))
    for group in (scene.group, await scene.new_group("root"), await scene.new_group("root")):
        await answer(scene, await scene.write("root", to=group), "reply", to=group)
        while (await scene.take(1))[0].text != "reply":
            pass
    assert sum(kind == ChannelType.THREAD for _, kind in ben.positions) == 2
    await scene.connect(**await stop(scene))
    assert await scene.texts(0) == []


async def test_a_new_program_can_start_with_the_unread_replies_of_followed_threads(scene):
    followed, other = await scene.write("root"), await scene.write("root")
    await scene.admin.send_message(scene.group, GROUP, "own", from_uid=scene.ben, thread_root_message_id=followed)
    for root_id, text in ((followed, "a"), (other, "not followed"), (followed, "b")):
        await answer(scene, root_id, text)
    await scene.admin.clear_unread(scene.ben, scene.group, GROUP)
    await scene.connect(start="unread")
    assert await scene.texts(2) == ["a", "b"]


async def test_positions_of_version_0_16_continue_with_the_replies_that_the_program_lacks(scene):
    heard, unheard = await scene.write("root"), await scene.write("root")
    await answer(scene, unheard, "before its last message")
    await scene.write("its last message")
    await answer(scene, heard, "repeated")
    await scene.connect()
    epoch = (await stop(scene))["epoch"].partition("/")[0]
    await answer(scene, unheard, "a")
    await scene.write("message")
    await answer(scene, heard, "b")
    await scene.admin.create_channel(group := f"{scene.group}-new", subscribers=[scene.ben])
    await answer(scene, await scene.write("new chat", to=group), "c", to=group)
    await scene.connect(positions={(scene.group, GROUP): 3, thread_channel(scene.group, GROUP, heard): 1}, epoch=epoch)
    assert sorted(await scene.texts(6)) == ["a", "b", "c", "message", "new chat", "repeated"]
    assert len(scene.client.positions) == 4


async def test_replies_that_a_full_buffer_drops_are_fetched(scene):
    root_id, texts = await scene.write("root"), [str(number) for number in range(25)]
    ben = await scene.connect(limits=ClientLimits(receive_count=1))
    # The client reads beyond its limit while a call is unanswered.
    scene.link.passes_calls.clear()
    call = asyncio.create_task(ben.threads(scene.group, GROUP))
    await answer(scene, root_id, *texts)
    scene.link.passes_calls.set()
    await call
    await ben.send(scene.group, GROUP, "own", thread_root_message_id=root_id)
    found = await scene.take(len(texts))
    assert ([each.text for each in found], found[-1].synced) == (texts, True)
    assert await scene.texts(0) == []


@pytest.mark.parametrize("resumes", [False, True])
async def test_the_replies_of_a_chat_beyond_the_list_are_fetched(scene, monkeypatch, resumes):
    monkeypatch.setattr(chat_list, "NEWEST_LIMIT_COUNT", 0)
    monkeypatch.setattr(replies, "PAGE_COUNT", 1)
    root_id = await scene.write("root")
    await scene.admin.clear_unread(scene.ben, scene.group, GROUP)
    await answer(scene, root_id, "before the start")
    await scene.connect()
    async with away(scene, resumes=resumes):
        await answer(scene, root_id, "a", "b")
    assert [each.text for each in await scene.take(2)] == ["a", "b"]


async def test_a_reconnect_reads_the_changes_of_replies_only_if_there_are_any(scene, monkeypatch):
    monkeypatch.setattr(replies, "PAGE_COUNT", 1)
    root_id = await scene.write("root")
    edit = partial(scene.admin.edit_message, scene.ann, *thread_channel(scene.group, GROUP, root_id))
    ids = [await answer(scene, root_id, "before the start") for _ in range(3)]
    await edit(ids[2], "before the start")
    ben = await scene.connect(edits=True)
    for texts, calls_count in (("ab", 2), ("", 0), ("c", 1)):
        async with scene.offline():
            for message_id, text in zip(ids, texts, strict=False):
                await edit(message_id, text)
            size = len(scene.link.requests)
        await ben.wait_for(State.SYNCED)
        assert await scene.texts(len(texts)) == list(texts)
        assert calls_since(scene, size).count("replies") == calls_count


async def test_edits_recalls_and_hints_of_replies_arrive_also_after_a_reconnect(scene):
    root_id, hints = await scene.write("root"), asyncio.Queue()
    ben = await scene.connect(edits=True, on_hint=hints.put_nowait)
    chat, thread = (scene.group, GROUP), {"thread_root_message_id": root_id}
    theirs, own = await answer(scene, root_id, "theirs"), (await ben.send(*chat, "own", **thread)).message_id
    await ben.edit(*chat, own, "edited", **thread)
    assert [(each.is_change, each.text) for each in await scene.take(2)] == [(False, "theirs"), (True, "edited")]
    async with scene.offline():
        await scene.admin.edit_message(scene.ann, *thread_channel(*chat, root_id), theirs, "offline")
    [change] = await scene.take(1)
    assert (change.is_change, change.text, change.thread_root_message_id) == (True, "offline", root_id)
    await ben.recall(*chat, own, **thread)
    assert [(each.message_id, each.recalled) for each in await scene.take(1)] == [(own, True)]
    await ben.call("react", scene.chat | thread | {"message_id": theirs, "emoji": "👍"})
    hint = await asyncio.wait_for(hints.get(), TIMEOUT_S)
    assert (hint.channel_id, hint.message_seq, hint.thread_root_message_id) == (scene.group, 0, root_id)
    assert await scene.texts(0) == []


async def test_a_streamed_reply_is_completed_after_a_reconnect(scene):
    root_id, events = await scene.write("root"), []
    await scene.connect(on_event=lambda event: events.append(json.loads(event.data)))
    channel_id, channel_type = thread_channel(scene.group, GROUP, root_id)
    stream = {"channel_id": channel_id, "channel_type": channel_type, "from_uid": scene.ann, "client_msg_no": "s"}
    await scene.admin.call("POST", "/message/send", body=stream | {"payload": "e30=", "is_stream": 1})

    async def write(text):
        delta = {"event_id": text, "event_type": "stream.delta", "payload": {"kind": "text", "delta": text}}
        await scene.admin.call("POST", "/message/event", body=stream | delta)

    await write("one")
    await until(lambda: events)
    async with scene.offline():
        await write("two")
    await until(lambda: len(events) == 2)
    assert [(each["channel_id"], each["thread_root_message_id"], each["payload"]["delta"]) for each in events] == [
        (scene.group, str(root_id), text) for text in ("one", "two")
    ]


async def test_both_clients_send_files_to_a_thread(scene):
    root_id, ben = await scene.write("root"), await scene.connect()
    options = {"name": "menu.txt", "thread_root_message_id": root_id}
    assert (await ben.send_file(scene.group, GROUP, b"soup", **options)).message_seq == 1
    sent = await scene.admin.send_file(scene.group, GROUP, b"bread", from_uid=scene.ann, **options)
    [reply] = await scene.take(1)
    assert (reply.thread_seq, json.loads(reply.payload)["url"]) == (2, sent.url)


async def test_without_calls_pushed_replies_arrive_and_leave_no_position(scene):
    root_id, ben = await scene.write("root"), await scene.connect(calls=False)
    await answer(scene, root_id, "pushed")
    [reply] = await scene.take(1)
    await ben.reply(reply, "own")
    assert (reply.channel_id, reply.thread_root_message_id, ben.positions) == (scene.group, root_id, {})
