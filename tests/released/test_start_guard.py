"""The start guard after an upgrade: it still protects a public site that a release has recorded in node.json."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.config.loading import without_file
from tests.support.cluster import ClusterProcesses
from tests.support.released import NEWEST, released_program
from wukong.app.start_guard import explain_refused_trial


@pytest.mark.cluster
def test_a_node_of_a_released_cluster_does_not_start_without_its_file_and_its_token(tmp_path: Path) -> None:
    """The record is valid only at its own absolute path, so the recorded data directories cannot contain it."""
    settings = {"tokenAuthOn": True, "managerToken": "an-operator-s-token", "wukong": {"trustedProxies": "127.0.0.1"}}
    with closing(ClusterProcesses(tmp_path, 1, settings, proxied=False)) as cluster:
        (node,) = cluster
        node.program = released_program(NEWEST)
        node.start()
        assert node.stop() == 0
    trial = without_file(
        WK_DATADIR=str(node.data_dir),
        WK_CLUSTER_INITNODES="1001@127.0.0.1:3 1002@127.0.0.1:4",
        WK_CLUSTER_SECRET="s" * 32,
        DEFAULT_WK_TOKENAUTHON="true",
    )
    assert "the API would need no token" in explain_refused_trial(trial)
