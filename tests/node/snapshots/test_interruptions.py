"""A copy continues after a restart of its receiver, a change of leader and a broken link, with the rows of one view."""

import asyncio

import pytest

from tests.node.snapshots.environment import Environment, SnapshotNode, fill, in_virtual_time
from tests.node.snapshots.test_long_copies import copies_begun
from tests.support.memory_store import MemoryStore
from tests.support.seeds import seeds


async def start_copy(env: Environment, run_s: float = 2) -> tuple[SnapshotNode, SnapshotNode, asyncio.Task[None]]:
    """Run about half of a copy in this time. Returns the leader, the follower and the leader's heartbeats."""
    leader, follower = env.pair(bytes_per_s=int(30_000 / run_s), chunk_bytes=512)
    leader.archive_base = 2
    beats = env.send_heartbeats(leader, follower)
    await asyncio.sleep(run_s)
    assert not follower.installs
    return leader, follower, beats


def start_new_leader(env: Environment, term: int = 2) -> SnapshotNode:
    """Start node 3, whose rows all differ from those of node 1."""
    for side in env.sides.values():
        side.term = term
    leader = env.start_node(3)
    leader.term, leader.archive_base = term, 2
    fill(leader, 1, 1000, tag=b"other ")
    leader.apply(1, {b"later": b""})
    leader.trim_log()
    return leader


async def restart(env: Environment, node: SnapshotNode, lost_writes: int = 0) -> SnapshotNode:
    assert isinstance(node.store, MemoryStore)
    await node.end()
    node.store.lose(lost_writes)
    return env.start_node(node.node, node.store.reopen())


@pytest.mark.parametrize("seed", seeds(range(3)))
@in_virtual_time
async def test_a_copy_continues_after_a_power_loss_of_the_receiver(env: Environment, seed: int, caplog) -> None:
    caplog.set_level("INFO")
    leader, follower, _ = await start_copy(env)
    copied = leader.current(1)
    fill(leader, 1, 1000, tag=b"changed ")
    follower = await restart(env, follower, env.chance.randint(0, 20))
    await env.until(lambda: bool(follower.installs))
    assert copies_begun(env) == 1
    assert follower.current(1) == copied
    assert f"installed, {len(copied)} rows" in caplog.text


@in_virtual_time
async def test_a_copy_continues_from_the_previous_leader(env: Environment) -> None:
    old_leader, follower, beats = await start_copy(env)
    beats.cancel()
    await env.transfer(start_new_leader(env), follower)
    assert copies_begun(env) == 1
    assert follower.current(1) == old_leader.current(1)
    assert follower.installs[0][1:3] == (3, 2)
    await env.until(lambda: not old_leader.snapshots.progress(), 1)


@in_virtual_time
async def test_a_complete_copy_waits_for_the_offer_of_the_new_leader(env: Environment) -> None:
    old_leader, follower, beats = await start_copy(env)
    beats.cancel()
    new_leader = start_new_leader(env)
    await env.until(lambda: env.chunks()[-1]["last"])
    await asyncio.sleep(20)
    assert not follower.installs
    await env.transfer(new_leader, follower)
    assert follower.current(1) == old_leader.current(1)


@in_virtual_time
async def test_a_node_that_is_leader_again_offers_its_view_in_the_new_term(env: Environment) -> None:
    leader, follower, _ = await start_copy(env)
    leader.term = follower.term = 3
    await env.until(lambda: bool(follower.installs))
    assert (copies_begun(env), follower.installs[0][1:3]) == (1, (1, 3))


@in_virtual_time
async def test_a_copy_restarts_if_the_new_leader_lacks_the_entries_that_follow_it(env: Environment) -> None:
    _, follower, beats = await start_copy(env)
    beats.cancel()
    leader = start_new_leader(env)
    leader.archive_base = leader.applied[1]
    await env.transfer(leader, follower)
    assert follower.current(1) == leader.current(1)


@in_virtual_time
async def test_rows_of_a_restarted_sender_never_continue_a_copy(env: Environment) -> None:
    """The sender even has the same term and index again, as after a rollback of the cluster."""
    leader, follower, beats = await start_copy(env)
    beats.cancel()
    await follower.end()
    await leader.end()
    leader = env.start_node(1)
    fill(leader, 1, 1000, tag=b"other ")
    leader.trim_log()
    leader.snapshots.offer(1, 2)
    follower = await restart(env, follower)
    await env.transfer(leader, follower)
    assert follower.current(1) == leader.current(1)


@pytest.mark.slow
@pytest.mark.parametrize(("run_s", "outage_s", "copies_count"), [(200, 150, 1), (200, 250, 2), (900, 650, 2)])
@in_virtual_time
async def test_a_copy_outlasts_a_broken_link_for_as_long_as_it_has_run_up_to_a_limit(
    env: Environment, run_s: int, outage_s: int, copies_count: int
) -> None:
    leader, follower, beats = await start_copy(env, run_s)
    beats.cancel()
    env.cut = {(1, 2), (2, 1)}
    await asyncio.sleep(outage_s)
    assert bool(leader.snapshots.progress()) == bool(follower.snapshots.progress()) == (copies_count == 1)
    env.cut = set()
    env.send_heartbeats(leader, follower)
    await asyncio.sleep(20)
    assert copies_begun(env) == copies_count
