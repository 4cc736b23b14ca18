"""On three nodes, with kills and a restore, a device that only applies changes shows the same as a new one.

WUKONG_DEVICE_ROUNDS sets the number of kills before and after the restore.
"""

import asyncio
import contextlib
import os
import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.scenarios.backups import wukong
from tests.support.chat_life import ChatLife
from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import HttpClient, open_api

ROUNDS = int(os.environ.get("WUKONG_DEVICE_ROUNDS", "1"))
STEPS_COUNT = 30

pytestmark = pytest.mark.timeout(180 + 60 * ROUNDS)


@contextlib.asynccontextmanager
async def serving(cluster: ClusterProcesses) -> AsyncIterator[HttpClient]:
    """A client that sends each request to the next node, whether it runs or not."""
    async with open_api(*(node.http_url for node in cluster)) as api:
        yield api
    assert cluster.complaints() == []


async def run_with_kills(life: ChatLife, cluster: ClusterProcesses, rng: random.Random) -> None:
    for _ in range(ROUNDS):
        node = cluster[rng.randint(1, 3)]
        steps = asyncio.create_task(life.run(2 * STEPS_COUNT))
        # The kill falls into the middle of some step.
        await asyncio.wait([steps], timeout=rng.random() / 4)
        node.kill()
        await steps
        # The node answers while it is still catching up.
        node.launch()
        await life.run(STEPS_COUNT)
        await asyncio.to_thread(cluster.wait_healthy)
        await life.compare_all()


@pytest.mark.cluster
async def test_old_and_new_devices_agree_after_failovers_and_a_restore(tmp_path: Path) -> None:
    rng, backups = random.Random(random.random()), tmp_path / "backups"
    with running_cluster(tmp_path / "old", proxied=False) as old:
        async with serving(old) as api:
            life = ChatLife(api, rng)
            await life.start()
            await life.run(STEPS_COUNT)
            await wukong("backup", backups, "--api", old.http_url)
            await run_with_kills(life, old, rng)
    new = ClusterProcesses(tmp_path / "new", proxied=False)
    with contextlib.closing(new):
        for node in new:
            options = ["--node-id", node.node_id, "--nodes", "1,2,3", "--cluster-id", "5eed"]
            await wukong("restore", backups, "--data-dir", node.data_dir, *options)
        await asyncio.to_thread(new.start)
        async with serving(new) as life.api:
            await run_with_kills(life, new, rng)
