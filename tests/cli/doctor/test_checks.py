"""Checks of `wukong doctor` on this machine. tests/scenarios/operation/test_doctor.py has faulty servers."""

import errno
import json
import os
import resource
import socket
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.cli.cluster.fake_clusters import healthy_cluster
from tests.support.ports import free_port
from wukong.cli.doctor import datadir, disk, machine, ports
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, WARNING, CheckResult
from wukong.cli.doctor.checks import peer_addresses, run_checks
from wukong.cli.doctor.cluster import NodeReport
from wukong.config import Address, Config, load_config
from wukong.store.rocks import RocksStore

NOBODY = 65_534


def config(data_dir: Path, **keys: str) -> Config:
    every = {"WK_HTTPADDR": "127.0.0.1:0", "WK_ADDR": "tcp://127.0.0.1:0", "WK_WSADDR": "ws://127.0.0.1:0"}
    every |= {"WK_MANAGER_ON": "false", "WK_DEMO_ON": "false", "WK_DATADIR": str(data_dir)}
    every |= {"WK_WUKONG_FILES_ADDR": "127.0.0.1:0", **keys}
    return load_config(None, every, local_defaults=True)[0]


def levels(results: list[CheckResult]) -> list[str]:
    return [each.level for each in results]


# -- the data directory


def test_data_directory_of_another_user(tmp_path: Path) -> None:
    """Runs as an unprivileged user in a child process if the tests run as root, who ignores permissions."""
    home = tmp_path / "data"
    home.mkdir(mode=0o700)
    (home / "node.json").write_text("{}")

    def error_texts() -> list[str]:
        results = datadir.check_permissions(home) + datadir.check_parents(home / "data")
        return [each.text for each in results if each.level == ERROR]

    if os.geteuid() != 0:
        home.chmod(0)
        results = error_texts()
        home.chmod(0o700)
    else:
        for place in (tmp_path, *tmp_path.parents):
            place.chmod(place.stat().st_mode | 0o011)  # only pytest's own folders are closed
            if place.name.startswith("pytest-of-"):
                break
        reading, writing = os.pipe()
        child = os.fork()
        if not child:
            # The child must exit in any case, or it would continue the tests as another user.
            try:
                os.setgroups([])
                os.setresuid(NOBODY, NOBODY, NOBODY)
                os.write(writing, json.dumps(error_texts()).encode())
            finally:
                os._exit(0)
        os.close(writing)
        os.waitpid(child, 0)
        with os.fdopen(reading) as answer:
            results = json.loads(answer.read())
    assert len(results) == 2
    assert f"has no permission to enter {home}" in results[1]


def test_directory_that_cannot_be_created(tmp_path: Path) -> None:
    assert levels(datadir.check_permissions(tmp_path / "a" / "b")) == [OK]
    results = datadir.check_permissions(Path("/proc/nothing/data"))
    assert results[0].level == (OK if os.access("/proc", os.W_OK | os.X_OK) else ERROR)


def test_the_data_directory_may_be_a_symbolic_link(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir(mode=0o700)
    (tmp_path / "data").symlink_to(tmp_path / "disk")
    assert levels(datadir.check_permissions(tmp_path / "data")) == [OK]


def write_node(path: Path, **facts: object) -> None:
    node_info = {"format": 1, "node_id": 1001, "slot_count": 16, "disk": 5, "cluster": 6, "members": [], **facts}
    (path / "node.json").write_text(json.dumps(node_info))


def test_identity_of_the_data_directory(tmp_path: Path) -> None:
    assert levels(datadir.check_data(config(tmp_path), 0)[1]) == [OK]
    write_node(tmp_path)
    identity, results = datadir.check_data(config(tmp_path), 0)
    assert (identity, levels(results), results[-1].text) == ((5, 6, (), 16), [OK, OK], "no log yet")
    assert levels(datadir.check_data(config(tmp_path), 4711)[1]) == [OK, NOTE]
    write_node(tmp_path, node_id=3)
    (result,) = datadir.check_data(config(tmp_path), 0)[1]
    assert (result.level, "belongs to node 3" in result.text, bool(result.advice)) == (ERROR, True, True)


def test_a_damaged_database_of_a_stopped_server_is_an_error(tmp_path: Path) -> None:
    write_node(tmp_path)
    RocksStore(tmp_path / "store").close()
    assert levels(datadir.check_data(config(tmp_path), 0)[1]) == [OK, OK]
    max(tmp_path.glob("store/MANIFEST-*")).write_bytes(b"damaged" * 9)
    result = datadir.check_data(config(tmp_path), 0)[1][0]
    assert (result.level, "The database is damaged" in result.text) == (ERROR, True)


def test_the_marker_of_a_second_cluster_is_an_error(tmp_path: Path) -> None:
    write_node(tmp_path)
    (tmp_path / "SECOND_CLUSTER.txt").write_text("the reason\n")
    (result,) = datadir.check_data(config(tmp_path), 0)[1]
    assert (result.level, result.text) == (ERROR, "the reason")


def test_disk_check_leaves_no_files(tmp_path: Path) -> None:
    results = disk.check_disk(tmp_path / "not" / "there")
    assert "takes" in results[-1].text
    assert {each.check for each in results} == {"disk"}
    assert list(tmp_path.iterdir()) == []


def test_advice_for_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "file"
    file.write_text("")
    assert disk.check_disk(file / "data")[-1].level == NOTE

    def fail(**_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(disk.tempfile, "TemporaryFile", fail)
    assert disk.check_disk(tmp_path)[-1].advice.endswith("free disk space there")


# -- the machine


def test_file_limit_of_a_running_server() -> None:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    result = machine.check_file_limit(os.getpid())
    assert f"{soft:,}" in result.text or result.level == OK
    assert machine.check_file_limit(2**22 + 1).text.startswith("not checked")
    assert (machine.check_kernel().check, machine.check_time_service().check) == ("kernel", "clock")


@pytest.fixture
def listening() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


def test_port_0_is_not_checked(tmp_path: Path) -> None:
    assert ports.configured_listeners(config(tmp_path)) == ports.check_ports(config(tmp_path), 0) == []


def test_ports_of_a_running_server(tmp_path: Path, listening: socket.socket) -> None:
    settings = config(tmp_path, WK_ADDR=f"tcp://127.0.0.1:{listening.getsockname()[1]}")
    assert levels(ports.check_ports(settings, os.getpid())) == [OK]
    (result,) = ports.check_ports(settings, 0)
    assert (result.level, f"is taken by process {os.getpid()}" in result.text) == (ERROR, True)
    (result,) = ports.check_ports(settings, os.getppid())
    assert (result.level, "not by the server" in result.text) == (ERROR, True)
    listening.close()
    (result,) = ports.check_ports(settings, os.getpid())
    assert (result.level, "does not listen" in result.text) == (ERROR, True)


def test_advice_for_a_port_of_another_wukong_server() -> None:
    taken = ports.evaluate_bind_error(
        ports.Listener("addr", Address("", 5100)), OSError(errno.EADDRINUSE, ""), "1 (wukong)"
    )
    assert taken.advice.startswith("to check that server")


def test_bind_errors_have_advice(tmp_path: Path) -> None:
    listener = ports.Listener("httpAddr", Address("127.0.0.1", 80))
    for number in (errno.EADDRINUSE, errno.EACCES, errno.EADDRNOTAVAIL):
        result = ports.evaluate_bind_error(listener, OSError(number, os.strerror(number)), "")
        assert (result.level, bool(result.advice)) == (ERROR, True)
    assert (
        ports.evaluate_bind_error(listener._replace(is_required=False), OSError(errno.EADDRINUSE, ""), "").level
        == WARNING
    )
    (result,) = ports.check_ports(config(tmp_path, WK_HTTPADDR="192.0.2.1:5999"), 0)
    assert (result.level, "192.0.2.1:5999" in result.text) == (ERROR, True)


# -- all together


def test_peer_addresses(tmp_path: Path) -> None:
    assert peer_addresses(config(tmp_path), [], is_running=True) == {}, "a node alone has none"
    keys = {"WK_CLUSTER_NODEID": "1", "WK_CLUSTER_INITNODES": "1@127.0.0.1:1 2@127.0.0.1:2 3@127.0.0.1:3"}
    settings = config(tmp_path, WK_CLUSTER_ADDR="tcp://127.0.0.1:1", **keys)
    assert peer_addresses(settings, [], is_running=False) == {2: ("127.0.0.1", 2), 3: ("127.0.0.1", 3)}
    assert 1 in peer_addresses(settings, [], is_running=True), "does this node run with the secret of this file?"
    first = healthy_cluster().nodes[0]
    nodes = [
        msgspec.structs.replace(first, id=2, addr="127.0.0.1:22", state="voter"),
        msgspec.structs.replace(first, id=9, addr="127.0.0.1:99", state="unknown"),
    ]
    report = NodeReport("http://a", status=msgspec.structs.replace(healthy_cluster(), nodes=nodes))
    assert peer_addresses(settings, [report], is_running=False) == {2: ("127.0.0.1", 22)}, "3 and 9 were removed"
    starting = NodeReport("http://a", status=msgspec.structs.replace(healthy_cluster(), nodes=nodes[1:], slots=[]))
    assert peer_addresses(settings, [starting], is_running=False) == {2: ("127.0.0.1", 2), 3: ("127.0.0.1", 3)}


@pytest.mark.usefixtures("probes_default_ports")
async def test_skipped_checks_are_reported(tmp_path: Path) -> None:
    seen = await run_checks(None, {"WK_DATADIR": str(tmp_path / "data"), "WK_MANAGER_ON": "false"}, [], "")
    assert any(each.check == "api" and "no server is running" in each.text for each in seen.results)
    assert seen.reports == []


def test_the_cluster_port_is_checked_only_if_the_server_listens_on_it(tmp_path: Path) -> None:
    def keys(host: str, **settings: str) -> list[str]:
        loaded = config(tmp_path, WK_CLUSTER_ADDR=f"{host}:{free_port()}", **settings)
        return [listener.key for listener in ports.configured_listeners(loaded)]

    secret = {"WK_CLUSTER_SECRET": "s" * 16}
    front = {"WK_CLUSTER_ROLE": "proxy", "WK_CLUSTER_SEED": "1@127.0.0.1:1", "WK_MANAGER_ON": "true"}
    assert keys("127.0.0.1") == keys("0.0.0.0", **secret) == ["cluster.addr"]
    assert keys("0.0.0.0") == keys("0.0.0.0", **secret, **front) == []
