"""The address that a node announces, and how it finds its cluster."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until
from wukong.cluster.network import Network
from wukong.config import load_config
from wukong.store.datadir import DataDir, Formation
from wukong.util.clock import SystemClock

FORMED = Formation(77, ((1, 11), (2, 12), (3, 13)))


async def test_an_ipv6_address_is_announced_in_brackets() -> None:
    environ = {
        "WK_CLUSTER_NODEID": "1",
        "WK_CLUSTER_ADDR": "tcp://[::1]:0",
        "WK_CLUSTER_INITNODES": "2@[::1]:11110",
        "WK_CLUSTER_SEED": "2@[::1]:11110",
        "WK_EXTERNAL_IP": "fd00::7",
    }
    config, _ = load_config(None, environ, local_defaults=True)
    network = Network(config, cast("Any", SimpleNamespace(disk=1, starts=1, formation=None)), SystemClock())
    try:
        await network.start()
        assert network.peer_directory._addresses == {2: "[::1]:11110"}
        assert network.peer_directory.own_info.addr.startswith("[fd00::7]:")
    finally:
        await network.stop()


async def test_a_node_on_loopback_is_announced_there(tmp_path: Path) -> None:
    config = load_config(None, {"WK_CLUSTER_ADDR": "tcp://127.0.0.1:0", "HOME": str(tmp_path)}, local_defaults=False)[0]
    network = Network(config, cast("Any", SimpleNamespace(disk=1, starts=1, formation=None)), SystemClock())
    try:
        await network.start()
        assert network.peer_directory.own_info.addr.startswith("127.0.0.1:")
    finally:
        await network.stop()


@asynccontextmanager
async def linked_nodes(path: Path, *formations: Formation | None) -> AsyncIterator[list[Network]]:
    """Nodes whose links carried all node infos before any of them has asked for its cluster, as in a slow start."""
    addresses = {node: f"127.0.0.1:{port}" for node, port in enumerate(free_ports(len(formations)), 1)}
    networks = []
    async with AsyncExitStack() as stack:
        for node, formation in enumerate(formations, 1):
            environ = {
                "WK_CLUSTER_NODEID": str(node),
                "WK_CLUSTER_ADDR": f"tcp://{addresses[node]}",
                "WK_CLUSTER_INITNODES": " ".join(f"{other}@{address}" for other, address in addresses.items()),
            }
            config, _ = load_config(None, environ, local_defaults=True)
            directory = DataDir(path / str(node), node_id=node, slot_count=config.wukong.slot_count)
            stack.callback(directory.close)
            if formation:
                directory.set_formation(formation)
            networks.append(Network(config, directory, SystemClock()))
            stack.push_async_callback(networks[-1].stop)
            await networks[-1].start()
        directories = [each.peer_directory for each in networks]
        await until(lambda: all(len(each.node_infos) == len(each._linked) == len(networks) - 1 for each in directories))
        yield networks


async def test_new_nodes_form_a_cluster_from_the_infos_that_came_early_in_their_start(tmp_path: Path) -> None:
    async with linked_nodes(tmp_path, None, None, None) as networks, asyncio.timeout(TIMEOUT_S):
        formations = await asyncio.gather(*(each.join_cluster() for each in networks))
    disks = tuple((node, each.peer_directory.own_info.disk) for node, each in enumerate(networks, 1))
    assert formations == 3 * [Formation(formations[0].cluster, disks)]


async def test_a_node_with_a_new_disk_does_not_take_members_that_are_starting_for_new_nodes(tmp_path: Path) -> None:
    async with linked_nodes(tmp_path, None, FORMED, FORMED) as networks, asyncio.timeout(TIMEOUT_S):
        assert await networks[0].join_cluster() == FORMED
