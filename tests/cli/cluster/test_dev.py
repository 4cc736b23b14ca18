import asyncio
import json
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.cli.cluster.dev_process import DevProcess, free_base_port, is_alive
from tests.cli.conftest import RunWukong, json_output
from tests.support.disk import read_files
from tests.support.files import download, send_file
from tests.support.http import open_api
from wukong.cli.cluster.dev import data_directory, startup_progress
from wukong.cli.cluster.layout import plan_cluster
from wukong.cli.cluster.probe import ask
from wukong.client import AdminClient, connect, text_payload

WITHIN_S = 60.0


def wait_until(holds: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not holds():
        assert time.monotonic() < deadline, what
        time.sleep(0.02)


# -- what is refused before anything starts --


def test_error_names_all_ports_in_use(wukong: RunWukong) -> None:
    base_port = free_base_port(2)
    with socket.create_server(("127.0.0.1", base_port + 1)), socket.create_server(("127.0.0.1", base_port + 101)):
        result = wukong("cluster", "dev", "--nodes", "2", "--base-port", str(base_port), "--json")
    assert result.exit_code == 1
    assert f"ports {base_port + 1} (API of node 1001), {base_port + 101} (TCP of node 1002)" in result.stderr
    assert "--base-port" in result.stderr
    assert "in use" in json.loads(result.stdout)["error"]


# -- folders --


def test_temporary_directory_is_deleted_without_keep(capsys: pytest.CaptureFixture[str]) -> None:
    with data_directory(None, plan_cluster(1), keep=False) as directory:
        (directory / "data").write_text("x")
    assert not directory.exists()
    with data_directory(None, plan_cluster(1), keep=True) as directory:
        (directory / "data").write_text("x")
    assert (directory / "data").exists()
    assert f"--dir {directory}" in capsys.readouterr().err
    # The kept directory can be used again.
    with data_directory(directory, plan_cluster(1), keep=False):
        pass
    (directory / "data").unlink()
    (directory / "cluster.json").unlink()
    directory.rmdir()


def test_existing_directory_is_kept_and_accepts_more_nodes(tmp_path: Path) -> None:
    for count in (1, 3, 5):
        with data_directory(tmp_path / "cluster", plan_cluster(count), keep=False) as directory:
            assert directory == tmp_path / "cluster"
    assert directory.exists()


def test_directory_of_a_cluster_with_other_ports_is_refused(tmp_path: Path) -> None:
    with data_directory(tmp_path / "cluster", plan_cluster(3), keep=False):
        pass
    with (
        pytest.raises(ValueError, match="--first 1001 --base-port 5000"),
        data_directory(tmp_path / "cluster", plan_cluster(3, base_port=7000), keep=False),
    ):
        pass


def test_directory_with_other_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "letters").write_text("dear")
    with pytest.raises(ValueError, match="not empty"), data_directory(tmp_path, plan_cluster(3), keep=False):
        pass


# -- what is shown --


def test_progress_groups_nodes_by_reason() -> None:
    first, second, third = plan_cluster(3).nodes
    text = startup_progress({first: "", second: "starting", third: "starting"})
    assert text == "1 of 3 nodes are up; 1002, 1003: starting"


# -- life --


@pytest.mark.slow
def test_one_node_runs_until_ctrl_c(tmp_path: Path) -> None:
    base_port = free_base_port(1)
    with closing(DevProcess(tmp_path, "--nodes", "1", "--base-port", str(base_port))) as process:
        found = process.ready()
        (node,) = found["nodes"]
        assert node["id"] == 1001
        assert node["api"] == f"http://127.0.0.1:{base_port + 1}"
        assert ask("127.0.0.1", base_port + 1) == ""
        assert found["console"].startswith(f"http://127.0.0.1:{base_port + 300}/web/#login=")
        assert process.interrupt() == 0, process.stderr_text
    assert not is_alive(node["pid"])
    assert not Path(found["dir"]).exists()


@pytest.mark.slow
async def test_a_joining_node_shares_the_files_which_go_with_the_data(tmp_path: Path) -> None:
    options = ("--nodes", "1", "--base-port", str(base_port := free_base_port(2)))
    (tmp_path / "second").mkdir()
    with closing(DevProcess(tmp_path, *options)) as first:
        directory = Path((await asyncio.to_thread(first.ready))["dir"])
        with closing(DevProcess(tmp_path / "second", *options, "--first", "1002")) as second:
            (node,) = (await asyncio.to_thread(second.ready))["nodes"]
            async with open_api(node["api"]) as api:
                while (await api.get("/file/status"))["problem"]:
                    await asyncio.sleep(0.05)
                await api.create("lunch", ["alice"])
                url, _ = await send_file(api, "alice", "lunch", b"a picture")
            for port in (base_port + 450, base_port + 451):
                assert await download(url.replace(f":{base_port + 451}/", f":{port}/")) == b"a picture"
            assert read_files(directory, "files/**/wkfile*") == b"a picture"
            first.signal(signal.SIGINT)
            assert (second.interrupt(), first.wait()) == (0, 0)
    assert not await asyncio.to_thread(directory.exists)


FIELDS_OF_0_1 = {
    *("id", "addr", "api_url", "disk", "state", "connected", "leads", "lag_entries", "sessions", "version", "health")
}


@pytest.mark.slow
def test_crashed_node_is_restarted(tmp_path: Path, wukong: RunWukong) -> None:
    base_port = free_base_port(3)
    directory = tmp_path / "cluster"
    options = ("--base-port", str(base_port), "--restart", "--dir", str(directory))
    with closing(DevProcess(tmp_path, *options)) as process:
        nodes = process.ready()["nodes"]
        assert [node["id"] for node in nodes] == [1001, 1002, 1003]
        api = nodes[0]["api"]
        status = json_output(wukong("cluster", "status", "--json", "--api", api))
        assert [node["id"] for node in status["nodes"]] == [1001, 1002, 1003]
        assert status["nodes"][0].keys() >= FIELDS_OF_0_1
        os.kill(nodes[2]["pid"], signal.SIGKILL)
        wait_until(lambda: not is_alive(nodes[2]["pid"]), "the killed node is still there")
        wait_until(lambda: ask("127.0.0.1", base_port + 3) == "", "the killed node did not come back")
        assert "1003 | ended unexpectedly with SIGKILL" in process.stderr_text
        assert "restarting it in" in process.stderr_text
        assert process.interrupt() == 0, process.stderr_text
    assert not any(is_alive(node["pid"]) for node in nodes)
    assert (directory / "node-1003" / "server.log").read_text().count("ready: api") == 2


async def read_offline_message(api: str, tcp: str, uid: str) -> str | None:
    async with AdminClient(api) as admin:
        await admin.add_subscribers(f"team-{uid}", 2, ["alice", uid])
        await admin.send_message(f"team-{uid}", 2, text_payload("hello"), from_uid="alice")
    async with asyncio.timeout(WITHIN_S), connect(tcp, uid, calls=True, start="unread") as client:
        return (await anext(client)).text


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["0", "1"])
def test_the_cluster_offers_user_calls_the_api_reference_and_the_chat_demo(
    workers: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DEFAULT_WK_WUKONG_WORKERS", workers)
    with closing(DevProcess(tmp_path, "--base-port", str(free_base_port(3)))) as process:
        found = process.ready()
        for node in found["nodes"]:
            assert asyncio.run(read_offline_message(node["api"], node["tcp"], f"bob{node['id']}")) == "hello"
        for url in (found["demo"], *(f"{node['api']}/docs" for node in found["nodes"])):
            with urlopen(url, timeout=WITHIN_S) as response:
                assert response.headers.get_content_type() == "text/html"
        assert process.interrupt() == 0, process.stderr_text


@pytest.mark.slow
def test_the_cluster_starts_without_the_demo_if_its_port_is_in_use(tmp_path: Path) -> None:
    base_port = free_base_port(1)
    with (
        socket.create_server(("127.0.0.1", base_port + 172)),
        closing(DevProcess(tmp_path, "--nodes", "1", "--base-port", str(base_port))) as process,
    ):
        assert (process.ready()["demo"], process.interrupt()) == ("", 0)
    assert "the chat demo is off" in process.stderr_text


@pytest.mark.slow
def test_each_node_in_turn_is_killed_and_restarted_with_the_printed_command(tmp_path: Path) -> None:
    def read_line(node: int, start: str) -> str:
        pattern = re.compile(rf"{node} \| {start} (.*)\n")
        wait_until(lambda: bool(pattern.search(process.stderr_text)), f"not printed: {start}")
        return pattern.findall(process.stderr_text)[0]

    base_port, new_pids = free_base_port(3), []
    with closing(DevProcess(tmp_path, "--base-port", str(base_port))) as process:
        nodes = process.ready()["nodes"]
        for node in nodes:
            os.kill(node["pid"], signal.SIGKILL)
            api = read_line(node["id"], "to check the cluster: wukong cluster status --api")
            assert api in {other["api"] for other in nodes if other is not node}
            subprocess.run(["sh", "-c", read_line(node["id"], "to restart it:")], check=True, timeout=WITHIN_S)
            new_pids.append(int(read_line(node["id"], "restarted with pid")))
            wait_until(lambda: not any(ask("127.0.0.1", base_port + each) for each in (1, 2, 3)), "a node is down")
        assert all(map(is_alive, new_pids))
        assert process.interrupt() == 0, process.stderr_text
    assert not any(map(is_alive, new_pids))


@pytest.mark.slow
def test_command_ends_with_the_last_node(tmp_path: Path) -> None:
    with closing(DevProcess(tmp_path, "--nodes", "1", "--base-port", str(free_base_port(1)))) as process:
        os.kill(process.ready()["nodes"][0]["pid"], signal.SIGKILL)
        assert process.wait() == 1
    assert "--restart" in process.stderr_text
    assert "all nodes have exited" in process.stderr_text


@pytest.mark.slow
def test_nodes_end_when_the_command_is_killed(tmp_path: Path) -> None:
    with closing(
        DevProcess(tmp_path, "--nodes", "1", "--base-port", str(free_base_port(1)), "--dir", str(tmp_path / "c"))
    ) as process:
        (node,) = process.ready()["nodes"]
        process.signal(signal.SIGKILL)
        process.wait()
        wait_until(lambda: not is_alive(node["pid"]), "the node outlived its parent")


@pytest.mark.slow
def test_node_that_cannot_start_ends_the_command(tmp_path: Path) -> None:
    directory = tmp_path / "cluster"
    options = ("--nodes", "1", "--base-port", str(free_base_port(1)), "--dir", str(directory))
    with data_directory(directory, plan_cluster(1, base_port=int(options[3])), keep=False):
        # A file blocks the data directory.
        (directory / "node-1001").mkdir()
        (directory / "node-1001" / "data").write_text("")
    with closing(DevProcess(tmp_path, *options)) as process:
        assert process.wait() == 1
    assert "node 1001 failed to start" in process.stderr_text
    assert "server.log):\n  " in process.stderr_text


@pytest.mark.slow
def test_timeout_without_a_majority(tmp_path: Path) -> None:
    options = ("--nodes", "1", "--first", "1002", "--base-port", str(free_base_port(2)), "--timeout", "1")
    with closing(DevProcess(tmp_path, *options)) as process:
        assert process.wait() == 1
    assert "not healthy within 1 s" in process.stderr_text
    assert "node 1002:" in process.stderr_text
    assert "files are disabled on these nodes" in process.stderr_text
