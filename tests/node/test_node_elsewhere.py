"""Commands for slots led by other nodes: forwarding, changes of the leader, expired incarnations and snapshots."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.channel.stored_lists import indexed_members
from tests.support.clock import FakeClock
from tests.support.memory_store import MemoryStore
from tests.support.stack import InProcessLog, Stack
from tests.support.waiting import run_pending
from wukong.channel import copies
from wukong.channel.commands import (
    CloseSession,
    EndIncarnation,
    OpenSession,
    PutChannel,
    PutSettings,
    SendMessage,
    encode_command,
    encode_pack,
)
from wukong.channel.schema.effects import FanOut, SessionStarted
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Settings, encode
from wukong.channel.users.presence import online_among, sessions_of
from wukong.errors import Unavailable
from wukong.node.node import APPLIED_KEY, Node
from wukong.store.generations import slot_prefix
from wukong.store.overlay import prefix_end

GROUP = ChannelId(2, "g")


class Cluster(InProcessLog):
    """Three nodes with one log. breaks: the reasons for which each node closed its clients."""

    def __init__(self) -> None:
        super().__init__(leader=1)
        self.clock = FakeClock()
        self.stacks: dict[int, Stack] = {}
        self.breaks: dict[int, list[str]] = {}

    def open(self, node_id: int, store: MemoryStore | None = None) -> Node:
        breaks = self.breaks[node_id] = []
        self.stacks[node_id] = Stack(
            slot_count=2, store=store, clock=self.clock, node_id=node_id, log=self, on_sessions_invalid=breaks.append
        )
        return self.nodes[node_id]


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    cluster = Cluster()
    await asyncio.gather(*(cluster.open(node_id).go_live() for node_id in (1, 2, 3)))
    yield cluster
    for node in cluster.nodes.values():
        node.close()


def message(number: int) -> SendMessage:
    return SendMessage(GROUP, False, "u", b"%d" % number, f"no{number}", trusted=True)


async def send(node: Node, number: int) -> Reply:
    return await asyncio.wait_for(node.execute(node.slot(GROUP.id), message(number)), 60)


def payloads(cluster: Cluster, node: int) -> list[bytes]:
    return [effect.message.payload for effect in cluster.stacks[node].effects_of(FanOut)]


def install_snapshot(cluster: Cluster, node_id: int, slot: int) -> None:
    """Give a node the rows of node 1 at its applied index, in a new generation."""
    source, node = cluster.nodes[1], cluster.nodes[node_id]
    old, new = source.generations.prefix(slot), node.generations.stage(slot)
    rows = cluster.stacks[1].store.scan(old, prefix_end(old))
    cluster.stacks[node_id].store.write({slot_prefix(slot, new) + key[len(old) :]: value for key, value in rows})
    node.generations.activate(slot, new)
    cluster.unapplied[node_id].clear()
    node.installed(slot, *source.applied()[slot])


async def test_a_forwarded_command_is_applied_on_every_node(cluster: Cluster) -> None:
    reply = await send(cluster.nodes[2], 1)
    assert (reply.reason, reply.message_seq) == (1, 1)
    await run_pending()
    assert [payloads(cluster, node) for node in (1, 2, 3)] == [[b"1"]] * 3


async def test_packs_of_several_nodes_share_an_entry(cluster: Cluster) -> None:
    before = len(cluster.entries)
    await asyncio.gather(*(send(cluster.nodes[node], node) for node in (1, 2, 3)))
    assert len(cluster.entries) - before < 3
    assert sorted(payloads(cluster, 1)) == [b"1", b"2", b"3"]


async def test_commands_are_applied_once_and_in_order_across_leader_changes(cluster: Cluster) -> None:
    node, slot = cluster.nodes[2], cluster.nodes[2].slot(GROUP.id)
    replies: list[Reply | None] = []
    for number in range(200):
        node.propose(slot, message(number), replies.append)
        if number % 7 == 0:
            cluster.elect((None, 1, 3, 2)[number // 7 % 4])
        if number % 3 == 0:
            await asyncio.sleep(0)
    cluster.elect(3)
    await run_pending()
    assert [reply.message_seq for reply in replies if reply is not None] == list(range(1, 201))
    for other in (1, 2, 3):
        assert payloads(cluster, other) == [b"%d" % number for number in range(200)]


async def test_commands_lost_on_a_broken_link_are_sent_again(cluster: Cluster) -> None:
    cluster.cut.add((2, 1))
    sending = asyncio.create_task(send(cluster.nodes[2], 1))
    await run_pending()
    assert payloads(cluster, 1) == []
    cluster.cut.clear()
    cluster.nodes[2].link_connected(1)
    assert (await sending).message_seq == 1


async def test_without_progress_the_stream_is_sent_again(cluster: Cluster) -> None:
    cluster.cut.add((2, 1))
    sending = asyncio.create_task(send(cluster.nodes[2], 1))
    await run_pending()
    cluster.cut.clear()
    assert (await sending).message_seq == 1
    assert payloads(cluster, 1) == [b"1"]


async def test_commands_after_a_lost_pack_wait_for_it(cluster: Cluster) -> None:
    node, slot = cluster.nodes[2], cluster.nodes[2].slot(GROUP.id)
    replies: list[Reply | None] = []
    for number in range(3):
        if number == 1:
            cluster.cut.add((2, 1))
        node.propose(slot, message(number), replies.append)
        await run_pending()
        cluster.cut.clear()
    await run_pending()
    assert payloads(cluster, 3) == [b"0", b"1", b"2"]
    assert len(replies) == 3


async def test_malformed_and_forged_packs_never_reach_the_log(cluster: Cluster) -> None:
    leader = cluster.nodes[1]
    before = len(cluster.entries)
    forged = encode_pack(3, leader.incarnation, 1, 0, 0, [])
    for body in (b"", b"\x00" * 9, "text", None, 7, forged, b"\x96" + b"\xff" * 20):
        leader.receive_forward(0, 2, body)
    leader.receive_forward(99, 2, forged)
    leader.receive_forward(-1, 2, forged)
    await run_pending()
    assert len(cluster.entries) == before


async def test_a_follower_ignores_forwarded_packs(cluster: Cluster) -> None:
    pack = encode_pack(2, 1, 1, 0, 0, [])
    cluster.nodes[3].receive_forward(0, 2, pack)
    assert cluster.nodes[3].collect() == []


async def test_an_expired_node_disconnects_its_clients_and_rejoins(cluster: Cluster) -> None:
    node = cluster.nodes[2]
    slot = node.slot("u")
    await node.execute(slot, OpenSession("u", 7, 0, "d", b""))
    old = node.incarnation
    cluster.paused.add(2)
    await cluster.nodes[1].execute(slot, EndIncarnation(2, old))
    assert sessions_of(cluster.nodes[1].states[slot], "u") == []
    open_command = asyncio.create_task(node.execute(slot, OpenSession("u", 8, 0, "d", b"")))
    await run_pending()
    cluster.release()
    with pytest.raises(Unavailable):
        await open_command
    assert cluster.breaks[2]
    assert node.incarnation > old
    await run_pending()
    assert (await node.execute(slot, OpenSession("u", 9, 0, "d", b""))).reason == 1
    await run_pending()
    for other in (1, 2, 3):
        assert [found.session for found in sessions_of(cluster.nodes[other].states[slot], "u")] == [9]
    assert not cluster.breaks[1]
    assert not cluster.breaks[3]


async def test_commands_of_an_ended_incarnation_are_ignored(cluster: Cluster) -> None:
    node, slot = cluster.nodes[2], cluster.nodes[2].slot(GROUP.id)
    await send(node, 1)
    old, counter = node.incarnation, node._queues[slot].applied_count
    await cluster.nodes[1].execute(slot, EndIncarnation(2, old))
    late = encode_pack(2, old, counter + 1, counter, 0, [encode_command(message(9))])
    await run_pending()
    before = payloads(cluster, 3)
    cluster.nodes[1].receive_forward(slot, 2, late)
    await run_pending()
    assert payloads(cluster, 3) == before
    assert (await send(node, 2)).message_seq == 2


async def test_the_leader_completes_copies_if_their_proposer_is_gone(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wukong.node.leader_tasks.SWEEP_S", 0.0)
    origin = cluster.nodes[2]
    wanted = Settings(token_auth_on=True)
    reply = await origin.execute(0, PutSettings(encode(wanted)))
    origin.close()
    del cluster.nodes[2]
    assert reply.version
    async with asyncio.timeout(60):
        while any(state.settings != wanted for state in cluster.nodes[3].states):
            cluster.clock.ms += 1_000
            await asyncio.sleep(0.05)


async def test_a_snapshot_disconnects_clients_and_answers_commands_that_it_contains(cluster: Cluster) -> None:
    node = cluster.nodes[2]
    slot = node.slot(GROUP.id)
    await send(node, 1)
    cluster.paused.add(2)
    await run_pending()
    waiting = asyncio.create_task(send(node, 2))
    await run_pending()
    assert len(payloads(cluster, 1)) == 2
    install_snapshot(cluster, 2, slot)
    assert cluster.breaks[2]
    assert node.applied()[slot] == cluster.nodes[1].applied()[slot]
    cluster.release()
    await run_pending()
    assert waiting.result().message_seq == 2, "sent again at once, not after a timeout"
    assert payloads(cluster, 1) == [b"1", b"2"]
    assert cluster.stacks[2].store.get(node.generations.prefix(slot) + APPLIED_KEY) is not None


async def test_a_snapshot_replaces_what_the_indexes_have_of_its_slot(cluster: Cluster) -> None:
    leader, node, part = cluster.nodes[1], cluster.nodes[2], channel_part(GROUP)
    slot = node.slot(GROUP.id)
    gone, new, *_ = (uid for uid in "abcdefgh" if node.slot(uid) == slot)
    elsewhere = next(uid for uid in "abcdefgh" if node.slot(uid) != slot)
    await node.execute(slot, PutChannel(GROUP, None, [gone]))
    for uid in (gone, elsewhere):
        await leader.execute(node.slot(uid), OpenSession(uid, 1, 0, "d", b""))
    await run_pending()
    assert indexed_members(node.states[slot], part, limit=10)[0] == [gone]
    cluster.paused.add(2)
    for command in (PutChannel(GROUP, None, [new], True), CloseSession(gone, 1), OpenSession(new, 2, 0, "d", b"")):
        await leader.execute(slot, command)
    install_snapshot(cluster, 2, slot)
    assert indexed_members(node.states[slot], part, limit=10)[0] == [new]
    assert online_among(node.states, [gone, new, elsewhere]) == [new, elsewhere]
    assert node.states[slot].sessions.node_users == {new, elsewhere}


async def test_a_node_rejoins_if_a_snapshot_says_that_it_has_expired(cluster: Cluster) -> None:
    node, slot = cluster.nodes[2], cluster.nodes[2].slot(GROUP.id)
    old = node.incarnation
    cluster.paused.add(2)
    await cluster.nodes[1].execute(slot, EndIncarnation(2, old))
    install_snapshot(cluster, 2, slot)
    assert node.incarnation > old
    cluster.release()
    await run_pending()
    assert (await send(node, 1)).message_seq == 1


async def test_a_restarted_node_ends_its_earlier_sessions(cluster: Cluster) -> None:
    node, slot = cluster.nodes[3], cluster.nodes[3].slot("u")
    await node.execute(slot, OpenSession("u", 7, 0, "d", b""))
    node.close()
    again = cluster.open(3, cluster.stacks[3].store)
    cluster.wake()
    await again.go_live()
    await run_pending()
    for other in (1, 2, 3):
        assert sessions_of(cluster.nodes[other].states[slot], "u") == []
    assert not cluster.stacks[3].effects_of(SessionStarted)


async def test_members_added_on_one_node_get_messages_sent_on_another(cluster: Cluster) -> None:
    slot = cluster.nodes[1].slot(GROUP.id)
    for round_ in range(20):
        adder, sender = cluster.nodes[round_ % 3 + 1], cluster.nodes[(round_ + 1) % 3 + 1]
        uid = f"m{round_}"
        assert (await adder.execute(slot, PutChannel(GROUP, add=[uid]))).reason == 1
        reply = await send(sender, round_)
        for node in cluster.nodes.values():
            await run_pending()
            row = node.states[slot].user(b"\x02\x00\x01g", uid)
            assert row is not None
            assert row.is_member
            assert row.intervals[0].from_seq < reply.message_seq


async def test_a_clock_far_ahead_does_not_shift_the_time_of_the_log(cluster: Cluster) -> None:
    leader, node = cluster.nodes[1], cluster.nodes[2]
    slot = node.slot(GROUP.id)
    honest = cluster.clock.now_ms()
    ahead = encode_pack(
        2, node.incarnation, node._queues[slot].applied_count + 1, 0, honest + 86_400_000, [encode_command(message(1))]
    )
    node._queues[slot].in_flight.append((encode_command(message(1)), None))
    node._queues[slot].sent_count = 1
    leader.receive_forward(slot, 2, ahead)
    await run_pending()
    assert payloads(cluster, 3) == [b"1"]
    for other in (1, 2, 3):
        assert cluster.nodes[other].states[slot].slot_row.time_ms <= honest + 1_000


async def test_copies_propagated_by_another_node_are_awaited(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    origin = cluster.nodes[2]
    propagate = origin.copy_propagator.propagate
    monkeypatch.setattr(origin.copy_propagator, "propagate", lambda slot, effect: None)
    reply = await origin.execute(0, PutSettings(encode(Settings(token_auth_on=True))))
    waiting = asyncio.create_task(origin.wait_until_copied(0, reply.version))
    await run_pending()
    assert not waiting.done()
    for effect in copies.pending_copies(origin.states[0]):
        propagate(0, effect)
    await asyncio.wait_for(waiting, 60)
    assert all(state.settings.token_auth_on for state in origin.states)
