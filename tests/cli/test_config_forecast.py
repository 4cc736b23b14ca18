"""`wukong config check` tells a site of the previous release what the upgrade changes for it."""

import json
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.released.installations import copied_server
from wukong.config.changed_defaults import PREVIOUS_RELEASE
from wukong.store.datadir import DataDir

pytestmark = pytest.mark.usefixtures("probes_default_ports")

CLUSTER = "cluster: {{addr: 127.0.0.1:0, nodeId: {node}, initNodes: [{node}@127.0.0.1:11110, 7@127.0.0.1:11111]}}"


def forecast(wukong: RunWukong) -> list[str]:
    """Return the subjects of the forecast for ./wk.yaml."""
    changes = json.loads(wukong("config", "check", "wk.yaml", "--json").stdout).get("upgrade", [])
    return [line.partition(": ")[0] for line in changes]


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_the_forecast_names_unadopted_settings_changes_nothing_and_ends_with_the_upgrade(wukong: RunWukong) -> None:
    copied_server(Path("old"), PREVIOUS_RELEASE)
    info, before = json.loads(Path("old/data/node.json").read_text()), contents(Path("old"))
    base = f"rootDir: old\ntokenAuthOn: true\n{CLUSTER.format(node=info['node_id'])}\n"
    for uid, is_named in (("boss", True), ("____manager", False)):
        Path("wk.yaml").write_text(f"{base}managerUID: {uid}\n")
        assert any("managerUID" in subject for subject in forecast(wukong)) == is_named
    assert f"upgrade from {PREVIOUS_RELEASE}: managerToken: " in wukong("config", "check", "wk.yaml").output
    assert contents(Path("old")) == before
    DataDir(Path("old/data"), node_id=info["node_id"], slot_count=info["slot_count"]).close()
    assert forecast(wukong) == []


def test_the_forecast_is_quiet_for_a_new_file_but_not_for_that_of_the_previous_release(wukong: RunWukong) -> None:
    json_output(wukong("config", "init", "--app", "--public", "--webhook", "http://127.0.0.1:1/", "--json"))
    assert forecast(wukong) == []
    file = Path("wk.yaml")
    file.write_text(file.read_text().partition("\n")[2])
    assert "wukong.webhookBacklogBytes" in forecast(wukong)
