"""Tests and their programs see nothing of a developer's own Wukong."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import downloads, isolation
from tests.support.forkserver import ROOT, forkserver
from tests.support.port_guard.sitecustomize import DEFAULT_PORTS
from wukong.cli.cluster import layout
from wukong.config import Address, config_keys

# Connecting a UDP socket sends nothing, so these tests reach no server even if the guard is broken.
CONNECT = "import socket; socket.socket(type=socket.SOCK_DGRAM).connect(('127.0.0.1', 5001))"


def test_the_guard_knows_all_default_ports() -> None:
    ports = {key.default.port for key in config_keys() if isinstance(key.default, Address)}
    assert {*ports, layout.DEFAULT_BASE_PORT + layout.PORT_SPAN} <= DEFAULT_PORTS


@pytest.mark.parametrize("method", ["bind", "connect", "connect_ex"])
def test_a_default_port_is_refused_and_recorded(isolated_process: Path, method: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as unused, pytest.raises(OSError):
        getattr(unused, method)(("localhost", 5100))
    (attempt,) = isolation.take_attempts(isolated_process / "attempts")
    assert attempt.startswith(f"{method} ('localhost', 5100)")


@pytest.mark.slow
def test_started_and_forked_programs_are_guarded_too(isolated_process: Path, tmp_path: Path) -> None:
    assert subprocess.run([sys.executable, "-c", CONNECT], capture_output=True, check=False).returncode == 1
    assert forkserver(ROOT).start(["version"], tmp_path / "log", CONNECT).wait() == 1
    assert len(isolation.take_attempts(isolated_process / "attempts")) == 2


def test_a_forked_command_runs_in_the_empty_directory_of_its_test(tmp_path: Path) -> None:
    assert os.listdir() == []
    assert forkserver(ROOT).start(["config", "init"], tmp_path / "log").wait() == 0
    assert os.listdir() == ["wk.yaml"]


def test_only_downloads_get_the_developers_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", {"https_proxy": "http://proxy.test"})
    # Parallel test processes reset the variables again.
    for _ in range(2):
        isolation.reset_variables()
        assert "https_proxy" not in os.environ
        assert downloads.download_environment()["https_proxy"] == "http://proxy.test"


PROBES = f"""
import contextlib, os, pathlib, pytest

@pytest.fixture(scope="session")
def surroundings():
    return os.listdir(), os.listdir(pathlib.Path.home()), dict(os.environ)

def test_surroundings(surroundings):
    work, home, variables = surroundings
    assert (work, home) == ([], [".npmrc"])
    assert [name for name, value in variables.items() if value == "developer"] == ["WUKONG_SEED"]

@pytest.mark.filterwarnings("ignore")
def test_handled_error():
    with contextlib.suppress(OSError):
        {CONNECT}
"""


@pytest.mark.slow
def test_a_run_hides_the_developers_settings_and_fails_a_test_that_uses_a_default_port(tmp_path: Path) -> None:
    (tmp_path / "test_probes.py").write_text(PROBES)
    (tmp_path / ".npmrc").touch()
    (tmp_path / ".config/wukong").mkdir(parents=True)
    names = ("WK_MANAGERTOKEN", "DEFAULT_WK_WUKONG_WORKERS", "WUKONG_API", "XDG_CONFIG_HOME", "WUKONG_SEED")
    names += ("http_proxy", "HTTPS_PROXY", "FORCE_COLOR", "GITHUB_ACTIONS", "COLUMNS", "LANG", "LC_MESSAGES")
    environment = {**os.environ, **dict.fromkeys(names, "developer"), "HOME": str(tmp_path)}
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--basetemp=run", "test_probes.py"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "2 passed" in done.stdout and "1 error" in done.stdout, done.stdout + done.stderr
    assert "ERROR at teardown of test_handled_error" in done.stdout
