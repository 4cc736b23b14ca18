"""The address that a node announces."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from wukong.cluster.network import Network
from wukong.config import load_config
from wukong.util.clock import SystemClock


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
