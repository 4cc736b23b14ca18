"""Signal handling of a running server: configuration reload and shutdown."""

import contextlib
import json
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

from tests.cli.cluster.dev_process import free_base_port, is_alive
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


@contextlib.contextmanager
def in_terminal(
    command: list[str], hangup: signal.Handlers
) -> Iterator[tuple[subprocess.Popen[str], Callable[[], None]]]:
    """Run a command in a new terminal. Yields its process, and a function that closes the terminal's window.

    hangup: SIG_IGN acts as nohup. The command never inherits it, because the tests may run under nohup themselves."""
    parent, child = os.openpty()
    launcher = (
        f"import os, signal, sys; os.setsid(); os.close(os.open(os.ttyname(0), os.O_RDWR)); "
        f"signal.signal(signal.SIGHUP, signal.{hangup.name}); os.execv(sys.argv[1], sys.argv[1:])"
    )
    with (
        open(parent, "rb") as window,
        subprocess.Popen(
            [sys.executable, "-c", launcher, *command], stdin=child, stdout=subprocess.PIPE, stderr=child, text=True
        ) as process,
    ):
        os.close(child)
        try:
            yield process, window.close
        finally:
            process.kill()


# Prints the signals that a server would act on, and whether it would still end with its terminal. Its stop hangs.
PRINT_SIGNALS = """
import asyncio, os, signal, sys
from wukong.app.signals import Signals

async def main():
    signals = Signals(0.5)
    signals.listen(lambda number: print(number.name, flush=True))
    print("ready", flush=True)
    while signals._ends_with_terminal:
        await asyncio.sleep(0.01)
    print("detached", flush=True)
    await asyncio.Event().wait()

if "disown" in sys.argv and os.fork():
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # as a shell that does not pass it on
    os.wait()
    sys.exit()
asyncio.run(main())
"""


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline().strip()


def test_a_closed_terminal_ends_its_server_even_if_the_stop_hangs() -> None:
    with in_terminal([sys.executable, "-c", PRINT_SIGNALS], signal.SIG_DFL) as (server, close):
        assert read_line(server) == "ready"
        server.send_signal(signal.SIGHUP)
        assert read_line(server) == "SIGHUP"
        close()
        assert read_line(server) == "SIGTERM"
        assert server.wait(30) == 0


def test_under_nohup_a_closed_terminal_only_causes_a_reload() -> None:
    with in_terminal([sys.executable, "-c", PRINT_SIGNALS], signal.SIG_IGN) as (server, close):
        assert [read_line(server), read_line(server)] == ["ready", "detached"]
        close()
        assert read_line(server) == "SIGHUP"


def test_a_server_that_has_outlived_its_terminal_reloads_on_sighup() -> None:
    command = [sys.executable, "-c", PRINT_SIGNALS, "disown"]
    with in_terminal(command, signal.SIG_DFL) as (shell, close):
        try:
            assert read_line(shell) == "ready"
            close()
            assert read_line(shell) == "detached"
            os.kill(children(shell.pid)[0], signal.SIGHUP)
            assert read_line(shell) == "SIGHUP"
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


@pytest.mark.slow
def test_under_nohup_a_development_cluster_outlives_the_terminal_to_which_it_writes(tmp_path: Path) -> None:
    options = ["--nodes", "1", "--restart", "--json", "--dir", str(tmp_path), "--base-port", str(free_base_port(1))]
    command = [sys.executable, "-m", "wukong", "cluster", "dev", *options]
    with in_terminal(command, signal.SIG_IGN) as (cluster, close):
        node = json.loads(read_line(cluster))["nodes"][0]["pid"]
        close()
        # The command reports this on the closed terminal, and then starts the node again.
        os.kill(node, signal.SIGKILL)
        until(lambda: cluster.poll() is not None or (not is_alive(node) and children(cluster.pid) not in ([], [node])))
        assert cluster.poll() is None
        cluster.terminate()
        assert cluster.wait(30) == 0
