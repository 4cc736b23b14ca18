"""Commands send a local server's token to that server only, not to a process that looks like it."""

import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from tests.support.server import ServerProcess
from wukong.api.access.secret_files import OPERATOR_TOKEN_FILE
from wukong.cli.common import listening_sockets, local_server
from wukong.cli.common.local_server import find_config_file, find_local_token

LISTENER = """
import os, socket, sys
lock = open(sys.argv[1]) if len(sys.argv) > 1 else None
if len(sys.argv) > 2: os.setuid(int(sys.argv[2]))
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
sys.stdin.read()
"""


@pytest.fixture(autouse=True, params=["Linux", "without /proc"])
def system(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "Linux":
        monkeypatch.setattr(listening_sockets, "PROC", tmp_path / "missing")


@pytest.fixture
def listener() -> Iterator[Callable[..., str]]:
    """Return a function that starts another listening program and returns its URL.

    file: a file that it keeps open. user: uid that it runs as.
    """
    started: list[subprocess.Popen[str]] = []

    def start(file: str = "", user: str = "") -> str:
        command = [sys.executable, "-I", "-S", "-c", LISTENER, *filter(None, (file, user))]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        started.append(process)
        assert process.stdout is not None
        return f"http://127.0.0.1:{process.stdout.readline().strip()}"

    yield start
    for process in started:
        process.communicate()


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "0.0.0.0"])
def test_token_of_the_server_at_an_address(node: ServerProcess, host: str) -> None:
    proof = find_local_token(f"http://{host}:{node.http_port}")
    assert proof.token == (node.data_dir / OPERATOR_TOKEN_FILE).read_text()
    # An IP address, because a host name could resolve differently later.
    assert proof.url == node.http_url


@pytest.mark.slow
def test_other_listening_process_gets_no_token(listener: Callable[..., str]) -> None:
    proof = find_local_token(listener())
    assert (proof.url, proof.token) == ("", "")
    assert "process" in proof.advice and "--token" in proof.advice


def test_invisible_server_gets_no_token_and_the_advice_names_the_option(
    node: ServerProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """macOS hides the sockets of other users."""
    monkeypatch.setattr(local_server, "listening_sockets", lambda port: [])
    proof = find_local_token(node.http_url)
    assert proof.token == "" and "--token" in proof.advice


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="this user cannot become another user")
def test_token_of_another_user_is_not_sent(listener: Callable[..., str], tmp_path: Path) -> None:
    """A user links their token file to root's, and root runs the command."""
    (tmp_path / "lock").touch()
    (tmp_path / OPERATOR_TOKEN_FILE).write_text("of-root")
    assert find_local_token(listener(str(tmp_path / "lock"))).token == "of-root"
    assert find_local_token(listener(str(tmp_path / "lock"), "65534")).token == ""


@pytest.mark.parametrize(
    "url", ["http://192.0.2.1:5001", "https://127.0.0.1:5001", "http://[", "http://nowhere.invalid"]
)
def test_other_machines_get_no_token(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(port: int) -> None:
        raise AssertionError("nobody needs to be looked for")

    monkeypatch.setattr(local_server, "listening_sockets", refuse)
    assert find_local_token(url) == ("", "", "")


def test_same_port_at_another_address_gets_no_token(node: ServerProcess) -> None:
    """A tunnel may listen on the server's port at another local address."""
    with closing(socket.create_server(("127.0.0.2", node.http_port))):
        assert find_local_token(f"http://127.0.0.2:{node.http_port}").token == ""
        assert find_local_token(node.http_url).token != ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "found"),
    [
        (["serve", "--config", "wk.yaml"], "wk.yaml"),
        (["serve", "--config=/etc/wk.yaml"], "/etc/wk.yaml"),
        (["serve", "-c", "our wk.yaml", "--data", "x"], "our wk.yaml"),
        (["serve"], None),
        (["other", "--config", "wk.yaml"], None),
    ],
)
def test_config_file_is_read_from_the_servers_command_line(tmp_path: Path, words: list[str], found: str | None) -> None:
    program = LISTENER.replace("sys.argv", "sys.argv[:1]")
    process = subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", program, *words],
        cwd=tmp_path,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        url = f"http://127.0.0.1:{process.stdout.readline().strip()}"
        assert find_config_file(url) == (tmp_path / found if found else None)
    finally:
        process.communicate()
    assert find_config_file(url) is None


@pytest.mark.parametrize("is_here", [True, False])
def test_config_file_in_a_container_is_ignored(
    node: ServerProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_here: bool
) -> None:
    """The same path is another file in the container."""
    monkeypatch.setattr(psutil.Process, "cmdline", lambda self: ["wukong", "serve", "--config", "/etc/wk.yaml"])
    monkeypatch.setattr(local_server, "root_directory", lambda pid: Path("/") if is_here else tmp_path)
    assert find_config_file(node.http_url) == (Path("/etc/wk.yaml") if is_here else None)
