"""Commands name a path that they cannot reach, and the cause. A link to itself is unreachable even for root."""

import asyncio
import errno
import os
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.cli.common.wukongim_args import translate_arguments
from wukong.errors import DataError
from wukong.store.datadir import DataDir

CAUSE = os.strerror(errno.ELOOP)


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("WK_EXTERNAL_IP", "127.0.0.1")
    Path("loop").symlink_to("loop")


@pytest.mark.parametrize(
    "command",
    [
        "backup list loop/backups",
        "backup verify loop/backups",
        "backup prune loop/backups --keep 1",
        "backup job loop/backups",
        "backup backups --data loop/data",
        "restore loop/backups --data-dir data --node-id 1",
        "config init loop/wk.yaml",
    ],
)
def test_a_command_names_the_unreachable_path_and_the_cause(wukong: RunWukong, command: str) -> None:
    result = wukong(*command.split())
    assert result.exit_code == 1
    assert "loop" in result.stderr and CAUSE in result.stderr


@pytest.mark.parametrize("target", ["wk.yaml", "unmounted/wk.yaml"])
def test_only_a_missing_configuration_is_ignored(target: str) -> None:
    arguments = ["--config=wk.yaml", "--ignoreMissingConfig=true"]
    assert translate_arguments(arguments, {})[0] == ["serve"]
    Path("wk.yaml").symlink_to(target)
    assert translate_arguments(arguments, {})[0] == ["serve", "--config", "wk.yaml"]
    assert "--config" in translate_arguments(["--config=loop/wk.yaml", arguments[1]], {})[0]


@pytest.mark.parametrize(
    ("link", "target", "cause"),
    [
        ("wukongdata", "loop", CAUSE),
        ("wukongim", "loop", CAUSE),
        ("wukongdata", "unmounted", os.strerror(errno.ENOENT)),
    ],
)
def test_unreachable_data_of_an_earlier_start_is_an_error(
    wukong: RunWukong, link: str, target: str, cause: str
) -> None:
    Path("wk.yaml").write_text("tokenAuthOn: true")
    Path(link).symlink_to(target)
    result = wukong("config", "check", "wk.yaml")
    assert result.exit_code == 2
    assert f"{Path(link).absolute()}, which cannot be reached: {cause}" in result.stderr


def test_a_proxy_does_not_start_over_unreachable_data(wukong: RunWukong) -> None:
    Path("wk.yaml").write_text("{dataDir: loop/data, cluster: {role: proxy, seed: '2@127.0.0.1:11110'}}")
    assert f"loop/data cannot be checked for a node's data: {CAUSE}" in wukong("config", "check", "wk.yaml").stderr


def test_the_first_configuration_does_not_call_unreachable_data_new(wukong: RunWukong) -> None:
    Path("wukongdata").symlink_to("loop")
    assert f"wukongdata/data/node.json: {CAUSE}" in wukong("config", "init", "wk.yaml").stderr
    assert not Path("wk.yaml").exists()


def test_the_doctor_does_not_call_unreachable_data_missing(wukong: RunWukong) -> None:
    Path("wk.yaml").write_text("dataDir: loop/data")
    result = wukong("doctor", "--config", "wk.yaml")
    assert result.exit_code == 1
    assert f"loop cannot be reached: {CAUSE}" in result.stdout


@pytest.mark.parametrize("name", ["node.json", "store", "wal", "SECOND_CLUSTER.txt", "UNFINISHED_COPY.txt"])
def test_a_node_does_not_start_empty_beside_an_unreachable_file(name: str) -> None:
    Path("data").mkdir()
    Path("data", name).symlink_to("../loop")
    with pytest.raises((DataError, OSError), match=CAUSE):
        DataDir(Path("data"), node_id=1, slot_count=1)


@pytest.mark.usefixtures("starts_server")
async def test_a_server_logs_that_it_cannot_reach_its_plugins(tmp_path: Path) -> None:
    (tmp_path / "plugins").symlink_to("loop")
    server = ServerProcess(tmp_path)
    try:
        await asyncio.to_thread(server.start)
        await until(server.complaints)
    finally:
        server.kill()
    (complaint,) = server.complaints()
    assert f"{CAUSE}: '{tmp_path / 'plugins'}'" in complaint
