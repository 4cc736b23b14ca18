"""A starting node asks the process at its own address for its disk."""

import asyncio
import shutil
import socket
from contextlib import AsyncExitStack, closing
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.support.ports import free_port
from tests.support.waiting import until
from wukong.app.server import Server
from wukong.cluster import copy_check, probe
from wukong.cluster.copy_check import check_for_running_copy, own_addresses
from wukong.cluster.network import Network
from wukong.config import load_config
from wukong.errors import DataError
from wukong.limits import MAX_NODE_ID
from wukong.store.datadir import SECOND_CLUSTER_FILE, DataDir, Formation, read_info, write_first_info
from wukong.util.clock import SystemClock

SECRET, OTHER_SECRET = "s" * 40, "o" * 40


def configure(folder, external_ip="127.0.0.1", **cluster):
    cluster = {"nodeId": 1, "addr": "tcp://127.0.0.1:0", "secret": SECRET} | cluster
    variables = {f"WK_CLUSTER_{key.upper()}": str(value) for key, value in cluster.items() if value}
    variables |= {"WK_DATADIR": str(Path(folder).absolute()), "WK_EXTERNAL_IP": external_ip, "WK_WUKONG_SLOTCOUNT": "1"}
    variables |= {f"WK_{key}": "127.0.0.1:0" for key in ("HTTPADDR", "MANAGER_ADDR", "DEMO_ADDR", "WUKONG_FILES_ADDR")}
    variables |= {"WK_ADDR": "tcp://127.0.0.1:0", "WK_WSADDR": "ws://127.0.0.1:0"}
    return load_config(None, variables, local_defaults=True)[0]


def open_directory(config):
    return closing(DataDir(config.data_dir, node_id=config.cluster.node_id, slot_count=1))


async def check(folder, **cluster):
    config = configure(folder, **cluster)
    with open_directory(config) as directory:
        await check_for_running_copy(config, directory)


def restore(folder, disk):
    Path(folder, "wal").mkdir(parents=True)
    Path(folder, "wal", "1.wal").touch()
    formation = Formation(7, ((1, disk),))
    write_first_info(Path(folder), log_format=1, node_id=1, slot_count=1, disk=disk, formation=formation)


@pytest.fixture
def address():
    return f"127.0.0.1:{free_port()}"


@pytest.fixture
async def run_node():
    async def run(folder, address, **cluster):
        config = configure(folder, addr=f"tcp://{address}", **cluster)
        network = Network(config, stack.enter_context(open_directory(config)), SystemClock())
        stack.push_async_callback(network.stop)
        await network.start()
        return network

    async with AsyncExitStack() as stack:
        yield run


@pytest.mark.parametrize("node", [1, MAX_NODE_ID])
async def test_a_copy_stays_out_until_it_is_released_and_counts_no_start(run_node, address, node):
    original = await run_node("original", address, nodeId=node)
    shutil.copytree("original", "copy")
    mark = configure("copy").data_dir / SECOND_CLUSTER_FILE
    for _ in "while the original runs", "after it has stopped":
        with pytest.raises(DataError, match="either may be the original, so keep both") as refused:
            await Server(configure("copy", nodeId=node, addr=f"tcp://{address}")).start()
        assert address in str(refused.value) and f"delete {mark}" in str(refused.value)
        assert read_info(Path("copy")) == read_info(Path("original"))
        await original.stop()
    mark.unlink()
    await check("copy", nodeId=node, serverAddr=address)


async def test_a_second_server_in_the_same_directory_does_not_mark_it(run_node, address):
    await run_node("original", address)
    with pytest.raises(DataError, match="in use by another wukong process"):
        await Server(configure("original", serverAddr=address)).start()
    assert not (configure("original").data_dir / SECOND_CLUSTER_FILE).exists()


async def test_a_copy_is_found_at_any_own_address_and_with_any_common_secret(run_node, address):
    for folder in "original", "copy":
        restore(folder, disk=5)
    await run_node("original", address)
    name, unused = address.replace("127.0.0.1", "localhost"), f"127.0.0.1:{free_port()}"
    with pytest.raises(DataError, match=name):
        await check("copy", serverAddr=unused, initNodes=f"1@{name}", secret=OTHER_SECRET, oldSecret=SECRET)


@pytest.mark.parametrize(
    ("disk", "cluster"), [(6, {}), (5, {"secret": OTHER_SECRET}), (0, {"nodeId": 2})], ids=["disk", "secret", "id"]
)
async def test_another_node_at_the_address_does_not_stop_the_start(run_node, address, disk, cluster):
    restore("own", disk=5)
    if disk:
        restore("other", disk)
    other = await run_node("other", address, **cluster)
    await check("own", serverAddr=address)
    assert other.links.counters.accepted == 1


async def test_an_empty_node_asks_nobody(run_node, address):
    other = await run_node("other", address)
    await check("own", serverAddr=address)
    assert other.links.counters.accepted == 0


async def test_a_silent_listener_only_delays_the_start(monkeypatch):
    monkeypatch.setattr(copy_check, "TIMEOUT_S", 0.02)
    monkeypatch.setattr(probe, "TIMEOUT_S", 3_600)
    restore("own", disk=5)
    tasks = asyncio.all_tasks()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        await asyncio.wait_for(check("own", serverAddr=f"127.0.0.1:{silent.getsockname()[1]}"), 30)
        await until(lambda: asyncio.all_tasks() <= tasks)


@pytest.mark.parametrize("lookup", [socket.gaierror(), UnicodeError(), [["192.0.2.1"]]])
async def test_unknown_hosts_and_without_a_secret_other_machines_are_not_asked(monkeypatch, lookup):
    monkeypatch.setattr(copy_check, "resolve", resolve := AsyncMock(side_effect=lookup))
    monkeypatch.setattr(copy_check, "query_peer", query := AsyncMock())
    restore("own", disk=5)
    await check("own", serverAddr="localhost:1", secret="")
    assert resolve.called and not query.called


async def test_a_probe_with_the_id_of_a_member_leaves_its_link_alone(run_node, address, monkeypatch):
    monkeypatch.setattr(copy_check, "_pick_unused_id", lambda *_: 2)
    original = await run_node("original", address)
    member = await run_node("member", f"127.0.0.1:{free_port()}", nodeId=2, seed=f"1@{address}")
    await until(lambda: 2 in original.peer_directory.node_infos)
    link = original.links._incoming[2]
    shutil.copytree("original", "copy")
    with pytest.raises(DataError, match="same disk id"):
        await check("copy", serverAddr=address)
    await until(lambda: not original.links._unconfirmed)
    assert link.is_up and original.links._incoming == {2: link}
    assert original.peer_directory.node_infos[2].boot == member.peer_directory.own_info.boot


@pytest.mark.parametrize(
    ("cluster", "expected"),
    [
        ({"serverAddr": "a:1", "initNodes": "1@b:1 2@c:1"}, ["a:1", "b:1"]),
        ({"addr": "tcp://0.0.0.0:7"}, ["im.example:7"]),
        ({"addr": "tcp://0.0.0.0:7", "secret": ""}, []),
        ({"addr": "tcp://127.0.0.1:7"}, ["127.0.0.1:7"]),
    ],
)
def test_only_addresses_at_which_this_node_could_answer_are_its_own(cluster, expected):
    assert own_addresses(configure("own", "im.example", **cluster)) == expected
