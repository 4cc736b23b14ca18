"""`cluster.role: proxy`: a front needs nodes to connect to, and no data on disk."""

from pathlib import Path

import pytest

from wukong.config import Config, load_config
from wukong.config.values import NodeAddress

NODES = (NodeAddress(1, "a", 11_110), NodeAddress(2, "b", 7_000))


def load(folder: Path, **cluster: str) -> tuple[Config, list[str]]:
    keys = {f"WK_CLUSTER_{name.upper()}": value for name, value in {"secret": "s" * 16, **cluster}.items()}
    return load_config(None, {"WK_ROOTDIR": str(folder), "WK_CLUSTER_ROLE": "proxy", **keys}, local_defaults=True)


@pytest.mark.parametrize("key", ["seed", "initNodes"])
def test_front_reads_its_nodes_from_either_key(tmp_path: Path, key: str) -> None:
    config, warnings = load(tmp_path, nodeId="3", **{key: "1@a 2@b:7000"})
    assert config.cluster.is_front and not config.cluster.is_single_node
    assert (config.cluster.seeds, config.cluster.init_nodes) == (NODES, ())
    assert [warning for warning in warnings if "cluster" in warning or "oken" in warning] == []


def test_node_with_data_does_not_become_a_front(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/node.json").write_text("{}")
    config, warnings = load(tmp_path, nodeId="1", initNodes="1@a 2@b:7000")
    assert not config.cluster.is_front
    assert config.cluster.founders == {1, 2}
    assert any("starting as replica" in warning and "contains the data of a node" in warning for warning in warnings)
