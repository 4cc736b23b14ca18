import socket
import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.support.fake_server import FakeServer, in_thread
from tests.support.skips import require_ipv6
from wukong.cli.cluster.probe import ask, from_environment, reason_of


def answering(status: int, body: object, host: str = "127.0.0.1") -> AbstractContextManager[FakeServer]:
    return in_thread(FakeServer({"/health": (status, body)}, host=host))


@pytest.mark.parametrize(
    ("status", "body", "reason"),
    [
        (200, b'{"status":"ok"}', ""),
        (503, b'{"status":"error","message":"no leader is heard"}', "no leader is heard"),
        (503, b'{"msg":"too many requests","status":503}', "too many requests"),
        (200, b'{"status":"error"}', "it answered 200"),
        (200, b"<html>", "it answered 200"),
        (200, b'"ok"', "it answered 200"),
        (500, b"", "it answered 500"),
        (401, b"", "the server requires its managerToken"),
    ],
)
def test_reasons_in_health_responses(status: int, body: bytes, reason: str) -> None:
    assert reason_of(status, body) == reason


def test_probe_sends_the_token() -> None:
    with answering(200, {"status": "ok"}) as node:
        node.token = "open sesame"
        assert ask("127.0.0.1", node.port) == "the server requires its managerToken"
        assert ask("127.0.0.1", node.port, "open sesame") == ""


def test_address_and_token_from_the_environment(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("secret\n")
    assert from_environment({}) == ("127.0.0.1", 5001, "")
    assert from_environment({"WK_HTTPADDR": "0.0.0.0:7001"}) == ("127.0.0.1", 7001, "")
    assert from_environment({"WK_HTTPADDR": "10.1.2.3:80", "WK_MANAGERTOKEN": "x"}) == ("10.1.2.3", 80, "x")
    assert from_environment({"WK_HTTPADDR": "[::1]:80"}) == ("::1", 80, "")
    assert from_environment({"WK_MANAGERTOKEN_FILE": str(token)}) == ("127.0.0.1", 5001, "secret")


@pytest.mark.slow
def test_exit_status_of_the_probe() -> None:
    with answering(200, {"status": "ok"}) as node:
        assert _program(f"0.0.0.0:{node.port}") == (0, "healthy\n")
    assert _program(f"0.0.0.0:{node.port}") == (1, "nothing is listening on that address\n")


@pytest.mark.slow
@pytest.mark.parametrize("host", ["[::]", "[::1]", "0.0.0.0", ""])
def test_node_on_ipv6_only(host: str) -> None:
    require_ipv6()
    with answering(200, {"status": "ok"}, "::1") as node:
        assert _program(f"{host}:{node.port}") == (0, "healthy\n")


def test_address_of_the_running_container() -> None:
    """The address may come from a mounted file, which the health check does not read."""
    variables = {"WUKONG_API": "http://[fd00::7]:8001", "WUKONG_TOKEN": "open sesame", "WK_HTTPADDR": "0.0.0.0:1"}
    assert from_environment(variables) == ("fd00::7", 8001, "open sesame")


@pytest.mark.slow
def test_node_whose_token_has_changed(tmp_path: Path) -> None:
    (tmp_path / "operator.token").write_text("own")
    with answering(200, {"status": "ok"}) as node:
        node.token = "own"
        address = f"127.0.0.1:{node.port}"
        assert _program(address, WK_MANAGERTOKEN="old", WK_DATADIR=str(tmp_path)) == (0, "healthy\n")
        assert _program(address, WK_MANAGERTOKEN="old") == (1, "the server requires its managerToken\n")


@pytest.mark.slow
def test_node_on_ipv6_only_whose_token_has_changed_is_healthy(tmp_path: Path) -> None:
    (tmp_path / "operator.token").write_text("own")
    require_ipv6()
    with answering(200, {"status": "ok"}, "::1") as node, socket.socket() as refusing:
        refusing.bind(("127.0.0.1", node.port))
        node.token = "own"
        assert _program(f"[::]:{node.port}", WK_MANAGERTOKEN="old", WK_DATADIR=str(tmp_path)) == (0, "healthy\n")


def _program(address: str, **environ: str) -> tuple[int, str]:
    ended = subprocess.run(
        [sys.executable, "-m", "wukong.cli.cluster.probe"],
        env={"WK_HTTPADDR": address, **environ},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return ended.returncode, ended.stdout
