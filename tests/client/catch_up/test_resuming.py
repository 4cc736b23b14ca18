"""A running or resumed program with default options gets exactly the messages of its user's memberships."""

import asyncio
import contextlib
import time

import pytest

from tests.client.connection.test_calls import GROUP, SECRET, SETTINGS, scene_on
from tests.client.embedded_node import EmbeddedNode
from tests.support.released import released_program
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.api.user_calls.lists import entries
from wukong.channel.messages import sending
from wukong.client import ChannelType, ClientLimits, State, connect, sign_token
from wukong.client.catch_up import chat_list, recovery

pytestmark = pytest.mark.slow


@pytest.fixture
async def scene(tmp_path):
    async with EmbeddedNode(tmp_path, SETTINGS) as node, scene_on(node) as made:
        yield made


async def stop(scene):
    await scene.client.close()
    return {"positions": scene.client.positions, "epoch": scene.client.epoch}


@contextlib.asynccontextmanager
async def away(scene, *, resumes):
    if resumes:
        saved = await stop(scene)
        yield
        await scene.connect(**saved)
    else:
        async with scene.offline():
            yield


@pytest.mark.parametrize("resumes", [False, True])
async def test_chats_outside_the_list_catch_up(scene, resumes):
    admin, ben = scene.admin, [scene.ben]
    denied = await scene.new_group("before the start")
    await admin.add_blacklist(denied, GROUP, ben)
    await admin.create_channel("room", ChannelType.LIVE, subscribers=ben)
    await admin.set_temp_subscribers("temporary", ben)
    await scene.connect()
    async with away(scene, resumes=resumes):
        await scene.write("goodbye")
        await admin.clear_unread(scene.ben, scene.group, GROUP)
        visited = await scene.new_group("visit")
        for group in (scene.group, visited):
            await admin.remove_subscribers(group, GROUP, ben)
            await scene.write("absent", to=group)
        await scene.write("denied", to=denied)
        await admin.send_message("room", ChannelType.LIVE, "room")
        await admin.send_message("temporary", ChannelType.TEMP, "temporary")
    assert sorted(each.text for each in await scene.take(5)) == ["denied", "goodbye", "room", "temporary", "visit"]
    await admin.add_subscribers(scene.group, GROUP, ben)
    assert await scene.texts(0) == []


async def test_a_removal_while_a_message_waits_for_missed_ones_skips_nothing(scene):
    await scene.connect()
    async with scene.offline():
        await scene.write("missed")
        scene.link.passes_calls.clear()
    await scene.client.wait_for(State.CONNECTED)
    await scene.write("waits")
    await scene.admin.remove_subscribers(scene.group, GROUP, [scene.ben])
    scene.link.passes_calls.set()
    assert [each.text for each in await scene.take(2)] == ["missed", "waits"]


async def test_a_chat_that_the_user_has_left_causes_no_edit_and_no_call_for_each_message(scene):
    await scene.connect(edits=True)
    async with scene.offline():
        group = await scene.new_group(*"abcd")
        last = await scene.write("e", to=group)
        await scene.admin.remove_subscribers(group, GROUP, [scene.ben])
        await scene.admin.edit_message(scene.ann, group, GROUP, last, "later")
    for _ in range(5):
        [message] = await scene.take(1)
        assert message.text != "later"
        await scene.client.call("sync")
    assert await scene.texts(0) == []
    # The catch-up and the first message can each cause one.
    assert scene.call_count("changes") <= 2


async def test_a_new_chat_arrives_although_another_nodes_clock_was_ahead_at_the_start(scene, monkeypatch):
    await scene.write("before the start")
    last_id = entries.last_message_id
    monkeypatch.setattr(entries, "last_message_id", lambda state: last_id(state) + (30_000 << 22))
    await scene.connect()
    async with scene.offline():
        await scene.new_group("new")
    assert await scene.texts(1) == ["new"]


async def test_a_chat_that_returns_to_the_list_repeats_nothing_after_its_position_was_evicted(scene, monkeypatch):
    monkeypatch.setattr(chat_list, "NEWEST_LIMIT_COUNT", 1)
    monkeypatch.setattr("wukong.client.client.LIST_LIMIT_COUNT", 0)
    await scene.connect(limits=ClientLimits(channels_count=1))
    await scene.write("had")
    await scene.take(1)
    await scene.admin.clear_unread(scene.ben, scene.group, GROUP)
    other = await scene.new_group("other")
    await scene.take(1)
    await scene.admin.delete_conversation(scene.ben, other, GROUP)
    assert (scene.group, GROUP) not in scene.client.positions
    async with away(scene, resumes=True):
        await scene.write("new")
    assert await scene.texts(1) == ["new"]


@pytest.mark.parametrize("raises_epoch", [False, True])
async def test_saved_positions_survive_a_rollback_even_if_the_next_run_ends_at_once(scene, raises_epoch):
    # Each chat loses two messages, and gets this many new ones.
    counts = {await scene.new_group("before the start"): count for count in (0, 1, 2, 4)}
    await scene.connect()
    for group in counts:
        await scene.write("kept", to=group)
    await scene.take(4)
    await scene.node.take_snapshot()
    for group in counts:
        await scene.write("lost", "lost", to=group)
    await scene.take(8)
    saved = await stop(scene)
    await scene.node.roll_back(raises_epoch=raises_epoch)
    new = [(group, str(number)) for group, count in counts.items() for number in range(count)]
    for group, text in new:
        await scene.write(text, to=group)
    token = sign_token(SECRET, scene.ben)
    async with connect(f"127.0.0.1:{scene.node.tcp_port}", scene.ben, token=token, **saved) as client:
        saved = {"positions": client.positions, "epoch": client.epoch}
    await scene.connect(**saved)
    messages = await scene.take(len(new))
    assert sorted(((each.channel_id, each.text) for each in messages), key=lambda each: counts[each[0]]) == new
    assert await scene.texts(0) == []


@pytest.mark.parametrize("kind", [GROUP, ChannelType.LIVE])
async def test_a_new_message_arrives_although_a_lost_one_had_its_seq_and_its_second(scene, monkeypatch, kind):
    # This second doesn't end during the test.
    second = int(time.time()) + 3_600
    monkeypatch.setattr(sending, "_timestamp", lambda state, last_s: second)
    await scene.admin.create_channel("chat", kind, subscribers=[scene.ben])
    await scene.node.take_snapshot()
    await scene.admin.send_message("chat", kind, "lost")
    await scene.connect()
    async with scene.offline():
        await scene.node.roll_back()
        await scene.admin.send_message("chat", kind, "new")
    assert await scene.texts(1) == ["new"]


async def test_lost_messages_that_the_loop_takes_late_do_not_move_the_position(scene):
    await scene.node.take_snapshot()
    client = await scene.connect()
    await scene.write("lost 1", "lost 2")
    await until(lambda: client._received._buffered_count == 2)
    async with scene.offline():
        await scene.node.roll_back()
        await scene.write("new 1")
    await client.wait_for(State.SYNCED)
    await scene.take(2)
    await scene.connect(**await stop(scene))
    assert await scene.texts(1) == ["new 1"]


@pytest.mark.parametrize("is_listed", [False, True])
async def test_lost_messages_that_wait_for_missed_ones_hide_no_new_ones(scene, is_listed):
    if is_listed:
        await scene.write("kept")
    else:
        await scene.admin.delete_conversation(scene.ben, scene.group, GROUP)
    await scene.node.take_snapshot()
    client = await scene.connect()
    async with scene.offline():
        await scene.write("lost 2")
        scene.link.passes_calls.clear()
    await client.wait_for(State.CONNECTED)
    await scene.write("lost 3")
    await until(lambda: client._received._buffered_count)
    async with scene.offline():
        await scene.node.roll_back()
        await scene.write("new 2", "new 3")
        scene.link.passes_calls.set()
    assert await scene.texts(2) == ["new 2", "new 3"]


async def test_a_lost_message_behind_a_gap_of_surviving_ones_hides_no_new_one(scene, monkeypatch):
    monkeypatch.setattr(recovery, "PAGE_COUNT", 1)
    client = await scene.connect(limits=ClientLimits(receive_count=2))
    async with scene.offline():
        await scene.write(*"abcde")
        await scene.node.take_snapshot()
    await until(lambda: client._received._buffered_count == 2)
    await client.send(scene.group, GROUP, "lost")
    async with scene.offline():
        await scene.node.roll_back()
        await scene.write("new 6", "new 7")
    assert await scene.texts(7) == [*"abcde", "new 6", "new 7"]


async def test_a_sent_message_does_not_come_back_after_an_interrupted_catch_up(scene):
    await scene.write("before the start")
    client = await scene.connect()
    async with scene.offline():
        await scene.write("missed")
        scene.link.refuses_calls = True
    await client.send(scene.group, GROUP, "mine")
    async with scene.offline():
        scene.link.refuses_calls = False
    assert await scene.texts(1) == ["missed"]


async def test_an_older_epoch_and_a_lowered_position_cause_no_other_duplicates(scene):
    other = await scene.new_group("one", "two")
    epoch = (await scene.connect()).epoch
    await scene.write("had")
    await scene.take(1)
    positions = (await stop(scene))["positions"] | {(other, GROUP): 1}
    await scene.connect(positions=positions, epoch=epoch)
    assert await scene.texts(1) == ["two"]


async def test_a_program_that_has_discarded_its_positions_starts_anew(scene):
    await scene.connect()
    await scene.write("had")
    await scene.take(1)
    await scene.connect(epoch=(await stop(scene))["epoch"])
    assert await scene.texts(0) == []


async def test_an_epoch_of_version_0_16_gets_new_chats_but_not_the_history_of_unlisted_ones(scene):
    await scene.admin.create_channel("left", subscribers=[scene.ben])
    await scene.admin.send_message("left", GROUP, "old")
    await scene.admin.remove_subscribers("left", GROUP, [scene.ben])
    await scene.admin.create_channel("room", ChannelType.LIVE, subscribers=[scene.ben])
    await scene.admin.send_message("room", ChannelType.LIVE, "old")
    await scene.new_group("new")
    await scene.connect(positions={(scene.group, GROUP): 0}, epoch="0")
    assert await scene.texts(1) == ["new"]


@pytest.mark.long
async def test_a_node_of_version_0_16_lets_new_chats_and_known_rooms_catch_up(tmp_path):
    node = ServerProcess(tmp_path, SETTINGS)
    node.program = released_program("0.16")
    try:
        await asyncio.to_thread(node.start)
        async with scene_on(node) as scene:
            await scene.admin.create_channel("room", ChannelType.LIVE, subscribers=[scene.ben])
            await scene.write("before the start")
            await scene.connect()
            await scene.admin.send_message("room", ChannelType.LIVE, "known")
            await scene.take(1)
            async with away(scene, resumes=True):
                await scene.admin.send_message("room", ChannelType.LIVE, "room")
                await scene.admin.clear_unread(scene.ben, await scene.new_group("new 1", "new 2"), GROUP)
            assert sorted(await scene.texts(3)) == ["new 1", "new 2", "room"]
    finally:
        node.kill()
