"""A follower accepts a snapshot only if its disk has room for it."""

import asyncio

from tests.node.snapshots.environment import Environment, fill, in_virtual_time


@in_virtual_time
async def test_a_snapshot_that_does_not_fit_is_rejected_and_reported_until_it_does(env: Environment) -> None:
    leader, follower = env.pair()
    leader.snapshots.sender.measure_rows = lambda start, end: 1000
    space = follower.snapshots.receiver.space
    space.available_bytes = lambda: 1100
    env.send_heartbeats(leader, follower)
    await asyncio.sleep(100)
    assert (env.count("pull"), space.lacking_bytes()) == (0, 400)
    space.available_bytes = lambda: 1500
    await env.until(lambda: bool(follower.installs) and not space.lacking_bytes(), 10)


@in_virtual_time
async def test_slots_that_fit_only_one_by_one_are_copied_after_compactions(env: Environment) -> None:
    leader, follower = env.pair()
    fill(leader, 2, 1000)
    leader.trim_log(2)
    leader.snapshots.sender.measure_rows = lambda start, end: 1000
    space, freed_count = follower.snapshots.receiver.space, 0

    async def compact() -> None:
        nonlocal freed_count
        await asyncio.sleep(20)
        freed_count = len(follower.installs)

    space.compact = compact
    space.available_bytes = lambda: 2000 - 1000 * (len(follower.installs) - freed_count)
    env.send_heartbeats(leader, follower, (1, 2))
    await env.until(lambda: len(follower.installs) == 2 or space.lacking_bytes() > 0)
    assert (len(follower.installs), freed_count) == (2, 1)
