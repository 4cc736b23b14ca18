"""The procedures for clusters, with the manual's configurations, commands and output, and the test's addresses."""

import asyncio
import contextlib
import itertools
import re
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
import pytest
import yaml

from tests.scenarios.operation.manual import blocks_under, run_on
from tests.support.binary_client import connect
from tests.support.cluster import NodeProcess, merged
from tests.support.forkserver import run_wukong
from tests.support.http import NO_ANSWER, Api, ApiError, payload_of
from tests.support.pages import DOCS
from tests.support.waiting import TIMEOUT_S, until
from wukong.client import sign_token, text_payload
from wukong.config import load_config
from wukong.util.tasks import cancel_and_wait

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
[CHANGES] = blocks_under("Prepare the first node")
CHECK = "wukong cluster status --check"


class Site:
    """The page's machines 10.0.0.1 to 10.0.0.5, and a backend that sends messages through the first one."""

    def __init__(self, directory: Path, installed: dict) -> None:
        self.machines = {number: NodeProcess(directory / f"machine-{number}", 1000 + number) for number in range(1, 6)}
        self.acknowledged: list[bytes] = []
        self.token_secret = installed["wukong"]["tokenSecret"]
        shared = {key: installed[key] for key in ("managerToken", "cluster")}
        shared |= {"tokenAuthOn": True, "wukong": {"tokenSecret": self.token_secret}}
        for node in self.machines.values():
            node.settings = merged(shared, {"cluster": {"addr": f"tcp://127.0.0.1:{node.cluster_port}"}})

    def __getitem__(self, number: int) -> NodeProcess:
        return self.machines[number]

    def localize(self, text: str) -> str:
        """Replace the page's addresses with those of the test."""
        for number, node in self.machines.items():
            text = text.replace(f"10.0.0.{number}:11110", f"127.0.0.1:{node.cluster_port}")
            text = text.replace(f"http://10.0.0.{number}:5001", node.http_url)
        return text

    def configure(self, number: int, block: str, **changes: object) -> None:
        """Give a machine the cluster settings of a block, except the address on which it listens."""
        keys = yaml.safe_load(self.localize(block))["cluster"]
        keys.pop("addr", None)
        self[number].settings["cluster"] |= keys | changes

    def copy_configuration(self, number: int, node_id: int) -> None:
        """Give a machine the first node's cluster settings, with its own addresses."""
        node = self[number]
        self.configure(
            number, CHANGES, nodeId=node_id, serverAddr=f"127.0.0.1:{node.cluster_port}", apiUrl=node.http_url
        )

    async def start(self, number: int) -> None:
        await asyncio.to_thread(self[number].start)

    async def erase_disk(self, number: int) -> None:
        self[number].kill()
        await asyncio.to_thread(shutil.rmtree, self[number].data_dir)

    async def run(self, number: int, command: str, expected: str = "") -> str:
        """Run a command on a machine, and compare its output."""
        output = await asyncio.to_thread(run_on, self[number], self.localize(command))
        assert self.localize(expected) in output
        return output

    async def wait_for_status(self, expected: str) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while self.localize(expected) not in await self.run(1, "wukong cluster status"):
                await asyncio.sleep(0.2)

    async def wait_for_message(self) -> None:
        count = len(self.acknowledged)
        await until(lambda: len(self.acknowledged) > count)

    @contextlib.asynccontextmanager
    async def api(self, number: int) -> AsyncIterator[Api]:
        async with aiohttp.ClientSession(headers={"token": self[number].settings["managerToken"]}) as session:
            yield Api(self[number].http_url, session)

    async def send_messages(self) -> None:
        async with self.api(1) as api:
            await api.create("room", ["alice"])
            for payload in (b"%d" % number for number in itertools.count()):
                # A message may get no answer while its slot changes its leader.
                with contextlib.suppress(ApiError, *NO_ANSWER):
                    await api.send("alice", "room", payload)
                    self.acknowledged.append(payload)
                await asyncio.sleep(0.1)


@pytest.fixture
def installed(tmp_path: Path) -> dict:
    """The configuration of docs/install.md."""
    assert run_wukong("config", "init", tmp_path / "wk.yaml", "--app", "--domain", "im.example.com")[0] == 0
    return yaml.safe_load((tmp_path / "wk.yaml").read_text())


@pytest.fixture
def site(installed: dict, tmp_path: Path) -> Iterator[Site]:
    made = Site(tmp_path, installed)
    yield made
    for node in made.machines.values():
        node.kill()


def test_the_changed_configuration_causes_no_warning(installed: dict, tmp_path: Path) -> None:
    (tmp_path / "wk.yaml").write_text(yaml.safe_dump(merged(installed, yaml.safe_load(CHANGES))))
    assert load_config(tmp_path / "wk.yaml", {}, local_defaults=False)[1] == []


async def test_nodes_are_added_removed_and_replaced_without_losing_a_message(site: Site) -> None:
    await prepare_the_first_node(site)
    sending = asyncio.create_task(site.send_messages())
    try:
        for procedure in (add_two_nodes, add_and_remove_a_node, replace_a_disk, replace_a_dead_node, reuse_an_id):
            await procedure(site)
            await site.wait_for_message()
    finally:
        await cancel_and_wait([sending])

    # Only nodes that have copied the data remain.
    assert await asyncio.to_thread(site[1].stop) == 0
    # A load balancer passes the path on.
    async with connect(f"{site[4].ws_url}/ws", "alice", token=sign_token(site.token_secret, "alice")) as alice:
        await alice.send("bob", 1, text_payload("after"))
    async with site.api(5) as api:
        assert [each["message_seq"] for each in await api.history("bob", "alice", kind=1)] == [1, 2]
        assert set(site.acknowledged) <= set(map(payload_of, await api.history("alice", "room")))
    complaints = [each for node in site.machines.values() for each in node.complaints()]
    assert [each for each in complaints if "this node was removed" not in each.splitlines()[0]] == []


async def prepare_the_first_node(site: Site) -> None:
    await site.start(1)
    async with connect(site[1].ws_url, "alice", token=sign_token(site.token_secret, "alice")) as alice:
        await alice.send("bob", 1, text_payload("before"))
    assert await asyncio.to_thread(site[1].stop) == 0
    site.configure(1, CHANGES)
    await site.start(1)


async def add_two_nodes(site: Site) -> None:
    """Grow from one node to three. The operator empties the second node once, which must not stop the first."""
    [standby], [voting] = blocks_under("Standby nodes"), blocks_under("Add two nodes")
    site.copy_configuration(2, 1002)
    await site.start(2)
    await site.wait_for_status(standby)
    await site.erase_disk(2)
    await site.wait_for_message()
    await site.start(2)
    site.copy_configuration(3, 1003)
    await site.start(3)
    await site.wait_for_status(voting)


async def add_and_remove_a_node(site: Site) -> None:
    configuration, wait, result = blocks_under("Add a node")
    site.configure(4, configuration)
    site[4].launch()
    await site.run(4, wait, result)

    remove, removed, wait, result = blocks_under("Remove a node")
    await site.run(4, f"{remove} --yes", removed)
    assert await asyncio.to_thread(site[4].stop) == 0
    await site.run(1, wait, result)


async def replace_a_disk(site: Site) -> None:
    restart, result = blocks_under("Replace a disk")
    wait = restart.splitlines()[-1]
    await site.erase_disk(2)
    site[2].launch()
    await site.run(2, wait, result)


async def replace_a_dead_node(site: Site) -> None:
    configuration, replace, replaced, wait, result = blocks_under("Replace a node")
    site[3].kill()
    await site.erase_disk(4)
    site.configure(4, configuration)
    await site.start(4)
    await site.wait_for_status("node 1004 is a standby")
    await site.run(1, replace, replaced)
    await site.run(1, wait, result)


async def reuse_an_id(site: Site) -> None:
    """Start a second process as node 1002, and then let it take the place of the first."""
    [rejection] = blocks_under("Rejected processes")
    site.copy_configuration(5, 1002)
    site[5].launch()
    await site.wait_for_status(rejection)
    await site.run(1, CHECK, "3 nodes, 3 vote")
    assert not site[5].is_healthy

    [add] = re.findall(r"`(wukong cluster add 1002 .*?)`", (DOCS / "node-failures.md").read_text())
    assert await asyncio.to_thread(site[2].stop) == 0
    await site.run(1, add, "node 1002 is a member")
    await site.run(5, f"until {CHECK}; do sleep 5; done", "3 nodes, 3 vote")
