"""Deterministic simulation of files: random requests and faults, judged by ledger.py. A run ends with a violation.

python -m tests.simulation.files.file_sim --first 1 --count 100 [--episodes 10]
"""

import asyncio
import json
import sys
from collections.abc import Callable
from math import inf
from random import Random
from unittest.mock import patch

from tests.simulation.files.clients import Clients
from tests.simulation.files.cluster import KEEP_DELETED_MS, NODE_IDS, UNSENT_MS, Cluster, run_command_line
from tests.simulation.files.ledger import SLACK_MS, Ledger
from wukong.api.files import deletion, uploads

EPISODES = 3
_FAULTY_S, _HEALTHY_S = 70, 70
_REQUEST_INTERVAL_S = 1.0


class Simulation:
    """Episodes with faults and without, under requests. At the end, everything that can expire does."""

    def __init__(self, random: Random) -> None:
        self.cluster = Cluster(random)
        self._random, self._ledger = random, Ledger(self.cluster)
        self._clients = Clients(self.cluster, self._ledger)
        self._healthy_since_ms: float = self.cluster.now_ms

    async def run(self, episodes: int) -> None:
        cluster, requests = self.cluster, []
        for node_id in NODE_IDS:
            cluster.start(node_id)
        await asyncio.sleep(2)
        await self._clients.create_chats()
        watcher, episodes_end = asyncio.create_task(self._watch()), asyncio.create_task(self._run_episodes(episodes))
        while not episodes_end.done():
            requests.append(asyncio.create_task(self._clients.act()))
            await asyncio.sleep(self._random.expovariate(1 / _REQUEST_INTERVAL_S))
        await asyncio.gather(episodes_end, *requests)
        for file in [file for file in self._ledger.files.values() if file.is_reported]:
            await self._clients.close_reports(file)
        await asyncio.sleep((max(UNSENT_MS, KEEP_DELETED_MS) + SLACK_MS) / 1000)
        await self._check_end()
        watcher.cancel()
        cluster.scheduler.stop()

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(2)
            self._ledger.check_deadlines(self._healthy_since_ms)
            for loop in self.cluster.loops:
                self.cluster.scheduler.after(0.5, loop.sweep)

    async def _check_end(self) -> None:
        """The store and the log have exactly the files that are served, and `/file/check` names the accidents."""
        cluster, clients, extra = self.cluster, self._clients, sorted(self._ledger.extra)
        served = sorted([file.id for file in self._ledger.files.values() if await clients.download(file) == 200])
        listed = json.loads((await clients.call("GET", "/file/list")).body)["files"]
        checked = await clients.post("/file/check", {"delete_extra": True})
        lost = self._ledger.lost.intersection(each["id"] for each in listed)
        cluster.counts.update({"extra file": len(extra), "lost file": len(lost)})
        live = sorted({*served, *lost})
        for name, found, expected in (
            ("rows", [(each["id"], each["state"]) for each in listed], [(each, "live") for each in live]),
            ("check", (checked["extra"], {each["id"] for each in checked["missing"]}), (extra, lost)),
            ("store", sorted(cluster.store.files), served),
        ):
            if found != expected:
                cluster.report(f"at the end, {name}: {found} instead of {expected}")

    # -- faults --

    async def _run_episodes(self, count: int) -> None:
        for _ in range(count):
            self._healthy_since_ms, end_s = inf, self.cluster.scheduler.now + _FAULTY_S
            while self.cluster.scheduler.now < end_s:
                await self._inject_faults()
            self._healthy_since_ms = self.cluster.now_ms
            await asyncio.sleep(_HEALTHY_S)

    async def _inject_faults(self) -> None:
        """A fault of a node, one of the store, or both."""
        random, store = self._random, self.cluster.store
        store.fault = random.choice(("", "", "", "down", "flaky", "flaky", "slow", "slow", "unmounted"))
        self.cluster.counts[f"store {store.fault or 'healthy'}"] += 1
        if store.fault == "unmounted":
            await self._unmount()
        else:
            fault = random.choice((self._kill, self._kill, self._kill, self._freeze, self._isolate, self._hand_over))
            self.cluster.counts[fault.__name__.strip("_")] += 1
            await fault(random.choice((self.cluster.leader, random.choice(NODE_IDS))))
        store.fault = ""

    async def _wait_for_step(self, node_id: int, fault: Callable[[int], object]) -> int:
        """Inject a fault right after a step of a node's upload or deletion. Returns that node."""
        cluster, struck, skipped_count = (
            self.cluster,
            asyncio.get_running_loop().create_future(),
            self._random.randrange(4),
        )

        def strike(stepping_id: int) -> None:
            nonlocal skipped_count
            skipped_count -= 1
            if skipped_count < 0 and not struck.done():
                fault(stepping_id)
                struck.set_result(stepping_id)

        cluster.on_step = strike
        if not (await asyncio.wait([struck], timeout=12))[0]:
            skipped_count = 0
            strike(node_id)
        return struck.result()

    async def _replace_leader(self, node_id: int) -> None:
        await asyncio.sleep(self._random.uniform(0.3, 2))
        if self.cluster.leader == node_id:
            self.cluster.elect(self._random.choice([each for each in NODE_IDS if each != node_id]))

    async def _kill(self, node_id: int) -> None:
        node_id = await self._wait_for_step(node_id, lambda each: self.cluster.processes[each].kill())
        await self._replace_leader(node_id)
        await asyncio.sleep(self._random.uniform(0, 4))
        self.cluster.start(node_id)
        await asyncio.sleep(2)

    async def _freeze(self, node_id: int) -> None:
        node_id = await self._wait_for_step(node_id, lambda each: self.cluster.processes[each].loop.hold())
        await self._replace_leader(node_id)
        await asyncio.sleep(self._random.uniform(0, 20))
        self.cluster.processes[node_id].loop.resume()

    async def _isolate(self, node_id: int) -> None:
        node_id = await self._wait_for_step(node_id, self.cluster.isolated.add)
        await self._replace_leader(node_id)
        await asyncio.sleep(self._random.uniform(0, 20))
        self.cluster.isolated.clear()
        self.cluster.replicate()

    async def _hand_over(self, node_id: int) -> None:
        await self._wait_for_step(node_id, lambda each: self.cluster.elect(self._random.choice(NODE_IDS)))
        await asyncio.sleep(3)

    async def _unmount(self) -> None:
        store = self.cluster.store
        store.fault = ""
        await self._wait_for_step(0, lambda each: setattr(store, "fault", "unmounted"))
        await asyncio.sleep(12)
        # No node can notice a missing mount that is back at its next check of the owner.
        store.fault = "down"
        await asyncio.sleep(1)


def run_seed(seed: int, episodes: int = EPISODES) -> Cluster:
    """Run one simulation. The result has its `violations` and `counts`."""
    random = Random(seed)
    simulation = Simulation(random)
    with (
        patch("secrets.token_bytes", lambda count=32: random.randbytes(count)),
        patch.object(uploads, "MIN_UNSENT_FILE_MS", UNSENT_MS),
        patch.object(deletion, "REWIND_INTERVAL_MS", 15_000),
    ):
        simulation.cluster.run(simulation.run(episodes), 1_000 + episodes * 300)
    return simulation.cluster


if __name__ == "__main__":
    sys.exit(run_command_line(run_seed, EPISODES, __doc__))
