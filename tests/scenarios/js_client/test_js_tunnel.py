"""The JavaScript client on a bad network, with two tabs, reloads and a restart of the server: js/tunnel.mjs.

SEED chooses the steps. With PLANT_FAULTS=1, the test also runs against clients with one planted fault each.
"""

import os
import subprocess
from pathlib import Path

import pytest

from scripts.lib.js_client import PACKAGE
from tests.scenarios.backups import started
from tests.scenarios.js_client.test_js_package import SECRET, SETTINGS, addresses, project  # noqa: F401
from tests.support.server import ServerProcess

pytestmark = pytest.mark.timeout(300)
CLIENT = PACKAGE / "wukong-client.js"
FAULTS = {
    "a text overtakes a file": ("ahead.hasUnsent = true;", ""),
    "changes overtake each other": (" && this.#isFirst(item)", ""),
    "changes are not stored": ("item.saving = this.#write(", "item.saving = item.isMessage() && this.#write("),
    "a resend has a new number": (
        "channelType, clientMsgNo, payload },",
        "channelType, clientMsgNo: `${Math.random()}`, payload },",
    ),
    "a repeated edit has a new id": (
        "...chat.fields, ...body,",
        "...chat.fields, ...body, request_id: `${Math.random()}`,",
    ),
    "a read mark covers all messages": ("...chat.fields, ...body,", "...chat.fields, ...body, seq: undefined,"),
    "no tab takes over": ("void this.#takeOver(id, tab);", ""),
    "only one tab discards": ('end(item, { error: giveUp("disc', 'endHere(item, { error: giveUp("disc'),
    "the storage keeps copies of quotes": ("&& !isIntact ?", "&& false ?"),
}
"""Planted faults by name: a piece of the built client, and its faulty replacement."""


def run_in_tunnel(folder: Path, directory: Path, **variables: str) -> tuple[int, str]:
    """Return the script's exit code and its errors."""
    own = {"slotCount": 2, "tokenSecret": SECRET, "userCalls": ["read", "write", "pin"]}
    server = ServerProcess(directory / "server", {**SETTINGS, "wukong": own})
    errors = directory / "errors.txt"
    with started(server), errors.open("w") as stderr:
        environment = {"SEED": "1", **os.environ, **addresses([server]), **variables}
        command = ["node", "tunnel.mjs"]
        with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=stderr) as script:
            try:
                assert script.stdout is not None
                if script.stdout.readline() == b"restart\n":
                    server.kill()
                    server.run_with(server.write_config())
                    server.wait_ready()
                print(script.communicate()[0].decode())
            finally:
                script.kill()
    print(errors.read_text())
    return script.returncode, errors.read_text()


@pytest.mark.slow
def test_each_action_takes_effect_once_and_in_order_or_fails(project: Path, tmp_path: Path) -> None:  # noqa: F811
    code, errors = run_in_tunnel(project, tmp_path)
    assert code == 0, errors


def test_each_fault_has_one_place_in_the_client() -> None:
    source = CLIENT.read_text()
    assert [name for name, (right, _) in FAULTS.items() if source.count(right) != 1] == []


@pytest.mark.slow
@pytest.mark.skipif(not os.environ.get("PLANT_FAULTS"), reason="runs weekly, or with PLANT_FAULTS=1")
@pytest.mark.parametrize("fault", FAULTS)
def test_a_planted_fault_is_found(project: Path, tmp_path: Path, fault: str) -> None:  # noqa: F811
    faulty = tmp_path / "client.mjs"
    faulty.write_text(CLIENT.read_text().replace(*FAULTS[fault]))
    _, errors = run_in_tunnel(project, tmp_path, WUKONG_CLIENT=faulty.as_uri())
    assert "AssertionError" in errors
