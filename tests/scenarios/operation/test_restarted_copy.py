"""What an operator sees when a copy to another node loses the entries that follow it."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.scenarios.operation.test_doctor import config_of, doctor
from tests.support.cluster import running_cluster
from tests.support.http import Api, open_api

pytestmark = [pytest.mark.slow, pytest.mark.cluster]

SETTINGS = {"wukong": {"slotCount": 1, "snapshotBytesPerSecond": "64KiB", "electionTimeout": "2s"}}


async def wait_for_response(api: Api, path: str, is_expected: Callable[[Any], object]) -> None:
    async with asyncio.timeout(60):
        while not is_expected(await api.get(path)):
            await asyncio.sleep(0.1)


async def write_and_purge(api: Api, count: int) -> None:
    for _ in range(count):
        await api.send("ann", "team", b"x" * 200_000)
    await api.post("/purge", {"all": False})


async def test_a_purge_restarts_a_copy_and_the_status_says_so(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, SETTINGS, proxied=False) as cluster:
        cluster[3].stop()
        async with open_api(cluster[1].http_url) as api:
            await api.create("team", ["ann"])
            await write_and_purge(api, 30)
            await wait_for_response(
                api, "/purge/status", lambda purge: [n["state"] for n in purge["nodes"][:2]] == ["done"] * 2
            )
            cluster[3].launch()
            await wait_for_response(api, "/cluster/status", lambda status: "to node 3" in str(status["snapshots"]))
            await wait_for_response(api, "/cluster/status", lambda status: "node 3 is copying" in str(status))
            report = await asyncio.to_thread(doctor, config_of(cluster[3]))
            assert (report.at("error"), report.has_finding("warning", "cluster", "node 3 is copying")) == ([], True)
            assert "copy_restarted" not in str(await api.get("/cluster/status"))
            # This purge may last as long as the restarted copy, if a compaction replaces files that the copy reads.
            await write_and_purge(api, 1)
            await wait_for_response(api, "/cluster/status", lambda status: "copy_restarted" in str(status["troubles"]))
