"""The address that a node announces, and how it finds its cluster."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from tests.cluster.control_fakes import node_info, rows
from tests.support.ports import free_ports
from tests.support.skips import require_ipv6
from tests.support.waiting import TIMEOUT_S, run_pending, until
from wukong.cluster.network import LISTEN_S, Network
from wukong.cluster.refusals import Refusal
from wukong.config import load_config
from wukong.store.datadir import SECOND_CLUSTER_FILE, DataDir, Formation
from wukong.util.clock import SystemClock
from wukong.util.tasks import cancel_and_wait

FORMED = Formation(77, ((1, 11), (2, 12), (3, 13)))
EMPTY_DIRECTORY = SimpleNamespace(disk=1, starts=1, formation=None, slot_count=1, adopts_slot_count=True)


async def test_an_ipv6_address_is_announced_in_brackets() -> None:
    require_ipv6()
    (port,) = free_ports(1)
    environ = {
        "WK_CLUSTER_NODEID": "1",
        "WK_CLUSTER_ADDR": "tcp://[::1]:0",
        "WK_CLUSTER_INITNODES": f"2@[::1]:{port}",
        "WK_CLUSTER_SEED": f"2@[::1]:{port}",
        "WK_EXTERNAL_IP": "fd00::7",
    }
    config, _ = load_config(None, environ, local_defaults=True)
    network = Network(config, cast("Any", EMPTY_DIRECTORY), SystemClock())
    try:
        await network.start()
        assert network.peer_directory._addresses == {2: f"[::1]:{port}"}
        assert network.peer_directory.own_info.addr.startswith("[fd00::7]:")
    finally:
        await network.stop()


async def test_a_node_on_loopback_is_announced_there(tmp_path: Path) -> None:
    config = load_config(None, {"WK_CLUSTER_ADDR": "tcp://127.0.0.1:0", "HOME": str(tmp_path)}, local_defaults=False)[0]
    network = Network(config, cast("Any", EMPTY_DIRECTORY), SystemClock())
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


@pytest.mark.slow
@pytest.mark.usefixtures("idle_time")
async def test_new_nodes_form_a_cluster_from_the_infos_that_came_early_in_their_start(tmp_path: Path) -> None:
    async with linked_nodes(tmp_path, None, None, None) as networks, asyncio.timeout(TIMEOUT_S):
        formations = await asyncio.gather(*(each.join_cluster() for each in networks))
    disks = tuple((node, each.peer_directory.own_info.disk) for node, each in enumerate(networks, 1))
    assert formations == 3 * [Formation(formations[0].cluster, disks)]


async def test_a_node_with_a_new_disk_does_not_take_members_that_are_starting_for_new_nodes(tmp_path: Path) -> None:
    async with linked_nodes(tmp_path, None, FORMED, FORMED) as networks, asyncio.timeout(TIMEOUT_S):
        assert await networks[0].join_cluster() == FORMED


# -- a single node


@asynccontextmanager
async def single_node(path: Path, **settings: str) -> AsyncIterator[Network]:
    """Node 1 with fake links. settings: variables without their prefix WK_CLUSTER_."""
    settings = {"NODEID": "1", "ADDR": "tcp://127.0.0.1:0", **settings}
    environ = {f"WK_CLUSTER_{name}": value for name, value in settings.items()}
    config, _ = load_config(None, environ, local_defaults=True)
    links = Mock(listen=AsyncMock(return_value=11_110))
    with closing(DataDir(path, node_id=1, slot_count=config.wukong.slot_count)) as directory:
        network = Network(config, directory, SystemClock(), make_links=lambda **arguments: links)
        await network.start()
        yield network


def dial(network: Network, **fields: Any) -> None:
    """Deliver the info of node 2 of the cluster FORMED, which knows node 1."""
    known = {"slots": network.peer_directory.own_info.slots, "members": FORMED.members, "nodes": {1: "h:1"}}
    network.peer_directory.node_info_received(2, msgspec.to_builtins(node_info(2, **known | fields)))


SECRET = "a secret that is long enough"


@pytest.mark.slow
@pytest.mark.usefixtures("idle_time")
@pytest.mark.parametrize(
    ("settings", "listens"),
    [
        ({}, False),
        ({"SECRET": SECRET}, False),
        ({"ADDR": "tcp://0.0.0.0:0"}, False),
        ({"SECRET": SECRET, "ADDR": "tcp://0.0.0.0:0"}, True),
        ({"SERVERADDR": "127.0.0.1:1"}, True),
        ({"INITNODES": "1@127.0.0.1:1"}, True),
    ],
)
async def test_an_empty_node_listens_before_founding_only_if_it_may_have_been_a_member(
    tmp_path: Path, settings: dict[str, str], listens: bool
) -> None:
    async with single_node(tmp_path, **settings) as network:
        joining = asyncio.create_task(network.join_cluster())
        await asyncio.sleep(LISTEN_S / 2)
        dial(network)
        assert (await joining == FORMED) == listens


async def test_a_single_node_marks_its_directory_when_its_earlier_cluster_dials_it(tmp_path: Path) -> None:
    async with single_node(tmp_path) as network, asyncio.timeout(TIMEOUT_S):
        await network.join_cluster()
        watching = asyncio.create_task(network.wait_for_earlier_cluster(lambda: rows(1)))
        await run_pending()
        dial(network)
        assert "node 2 at 10.0.0.2:11110 still runs its earlier one" in str(await watching)
    assert (tmp_path / SECOND_CLUSTER_FILE).exists()


@pytest.mark.parametrize(
    ("fields", "members"),
    [({"members": FORMED.members[1:]}, [1]), ({"nodes": {}}, [1]), ({}, [1, 3])],
    ids=["this id is no founder there", "this id was removed there", "another node has joined here"],
)
async def test_any_other_foreign_cluster_stops_no_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fields: dict[str, Any], members: list[int]
) -> None:
    async with single_node(tmp_path) as network:
        await network.join_cluster()
        monkeypatch.setattr(asyncio, "to_thread", AsyncMock())  # so that a stop would take no time
        dial(network, **fields)
        watching = asyncio.create_task(network.wait_for_earlier_cluster(lambda: rows(*members)))
        await run_pending()
        assert not watching.done()
        await cancel_and_wait([watching])
        assert [each.finding for each in network.peer_directory.outsiders.running()] == [Refusal.OTHER_CLUSTER]


async def test_a_founder_whose_configuration_now_lists_other_nodes_is_never_stopped(tmp_path: Path) -> None:
    async with single_node(tmp_path) as network:
        await network.join_cluster()
    async with single_node(tmp_path, INITNODES="1@127.0.0.1:1 3@127.0.0.1:3") as network:
        dial(network)
        assert await network.wait_for_earlier_cluster(lambda: rows(1)) is None
