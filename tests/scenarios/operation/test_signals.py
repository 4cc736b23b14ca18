"""Signal handling of a running server: configuration reload and shutdown."""

import asyncio
import os
import signal
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.server import ServerProcess
from tests.support.skips import require_programs

Servers = Callable[..., ServerProcess]

OLD, NEW = "the-old-token-of-the-test", "the-new-token-of-the-test"


def until(holds: Callable[[], bool], timeout_s: float = 30.0) -> None:
    deadline = time.monotonic() + timeout_s
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def status(server: ServerProcess, path: str) -> tuple[int, str]:
    try:
        with server.open(path, 5) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.reason


@pytest.fixture
def faulty(starts_server: None, tmp_path: Path) -> Iterator[ServerProcess]:
    """A server whose log may contain problems."""
    server = ServerProcess(tmp_path, {"managerToken": OLD})
    server.start()
    yield server
    server.kill()


def test_sighup_reloads_the_configuration_and_an_invalid_file_changes_nothing(faulty: ServerProcess) -> None:
    server = faulty
    path = server.directory / "wk.yaml"
    config = yaml.safe_load(path.read_text())

    def reload(text: str, log_text: str) -> None:
        path.write_text(text)
        server.signal(signal.SIGHUP)
        until(lambda: log_text in server.log_path.read_text())

    reload("managerToken: [", "invalid configuration, keeping the previous one")
    assert status(server, "/cluster/status")[0] == 200
    changed = config | {"managerToken": NEW, "logger": {"level": 1}, "httpAddr": "127.0.0.1:1"}
    reload(yaml.safe_dump(changed), "httpAddr: new value takes effect after a restart")
    assert status(server, "/cluster/status")[0] == 401
    server.settings["managerToken"] = NEW
    assert status(server, "/cluster/status")[0] == 200
    assert server.stop() == 0


@pytest.fixture
def long_stop_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DEFAULT_WK_WUKONG_STOPDELAY", "60s")


@pytest.mark.usefixtures("long_stop_delay")
def test_a_stopping_server_keeps_serving_until_load_balancers_notice(own_server: Servers) -> None:
    server = own_server()
    server.start()
    server.signal(signal.SIGTERM)
    until(lambda: status(server, "/health") == (500, '{"message":"the node is stopping","status":"error"}'))
    assert status(server, "/route")[0] == 200
    # A second signal ends the wait.
    server.signal(signal.SIGTERM)
    assert server.wait() == 0


@pytest.mark.usefixtures("long_stop_delay")
def test_ctrl_c_does_not_wait_for_balancers(own_server: Servers) -> None:
    server = own_server()
    server.start()
    server.signal(signal.SIGINT)
    assert server.wait() == 0
    assert "load balancers" not in server.log_path.read_text()


def children(pid: int) -> list[int]:
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def handles_sigterm(pid: int) -> bool:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    caught = next(line.split()[1] for line in lines if line.startswith("SigCgt:"))
    return bool(int(caught, 16) >> (signal.SIGTERM - 1) & 1)


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0, 0.5])
def test_the_first_process_of_a_container_handles_a_stop_during_startup(tmp_path: Path, after_s: float) -> None:
    require_programs("unshare")
    if subprocess.run(["unshare", "--pid", "--fork", "true"], check=False, capture_output=True).returncode:
        pytest.skip("this user cannot create a process namespace")
    command = [sys.executable, "-m", "wukong", "serve", "--data", str(tmp_path / "data")]
    anywhere: dict[str, Any] = {
        f"WK_{name}": f"{scheme}127.0.0.1:0"
        for name, scheme in (("HTTPADDR", ""), ("ADDR", "tcp://"), ("WSADDR", "ws://"), ("MANAGER_ADDR", ""))
    } | {"WK_WUKONG_FILES_ADDR": "127.0.0.1:0"}
    container = subprocess.Popen(
        ["unshare", "--pid", "--fork", "--kill-child", *command], env=os.environ | anywhere | {"WK_DEMO_ON": "false"}
    )
    try:
        until(lambda: bool(children(container.pid)))
        (server,) = children(container.pid)
        # The program installs its handler first. Until then, while Python starts, the kernel discards the signal.
        until(lambda: handles_sigterm(server))
        time.sleep(after_s)
        os.kill(server, signal.SIGTERM)
        assert container.wait(20) in (0, 128 + signal.SIGTERM)
    finally:
        container.kill()
        container.wait()


async def test_a_closed_terminal_ends_its_server(tmp_path: Path) -> None:
    """Close the terminal as closing its window does. A server without a terminal keeps running."""
    parent, child = os.openpty()
    began = asyncio.get_running_loop().time()
    code = "import os, sys, asyncio; from wukong.app.signals import Signals\nasync def main():\n got = asyncio.Event()\n Signals(9).listen(lambda number: (print(number.name, flush=True), got.set()))\n print('ready', flush=True)\n await got.wait()\nasyncio.run(main())"  # noqa: E501
    process = await asyncio.create_subprocess_exec(
        *("setsid", "--ctty", "--wait", sys.executable, "-c", code),
        stdin=child,
        stdout=asyncio.subprocess.PIPE,
    )
    os.close(child)
    assert process.stdout is not None
    assert await process.stdout.readline() == b"ready\n"
    os.close(parent)
    assert await process.stdout.readline() == b"SIGTERM\n"
    await process.wait()
    assert asyncio.get_running_loop().time() - began < 60
