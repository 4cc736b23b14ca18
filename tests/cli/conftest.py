"""Fixtures for commands: one real server per test file, and a function that runs `wukong`."""

import json
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

import pytest
import typer.testing
from click.testing import Result
from typer.main import get_command
from typer.testing import CliRunner

from tests.support.server import ServerProcess
from wukong.cli.main import app

RunWukong = Callable[..., Result]
COMMANDS = cache(get_command)


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """Start a server. Files don't share one, because their order differs from run to run."""
    process = ServerProcess(tmp_path_factory.mktemp("server"))
    process.start()
    yield process
    assert process.is_running, f"the server died\n{process.log_tail()}"
    assert process.stop() == 0, process.log_tail()
    assert process.complaints() == []


@pytest.fixture(autouse=True)
def plain_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fix the terminal's width and colours."""
    # Avoid wrapped lines in tables and help.
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setenv("TERM", "dumb")


@pytest.fixture(autouse=True)
def made_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Build the command line once, because that takes longer than running most commands."""
    monkeypatch.setattr(typer.testing, "_get_command", COMMANDS)


@pytest.fixture
def wukong() -> RunWukong:
    """Return a function that runs `wukong` in this process and raises unexpected exceptions."""

    def call(*arguments: str, text: str | None = None) -> Result:
        result = CliRunner().invoke(app, [str(each) for each in arguments], input=text)
        if result.exception is not None and not isinstance(result.exception, SystemExit):
            raise result.exception
        return result

    return call


@pytest.fixture
def on_node(node: ServerProcess, wukong: RunWukong, monkeypatch: pytest.MonkeyPatch) -> RunWukong:
    """Return `wukong` with the addresses of the test server in the environment."""
    monkeypatch.setenv("WUKONG_API", node.http_url)
    monkeypatch.setenv("WUKONG_TCP", f"127.0.0.1:{node.tcp_port}")
    return wukong


def json_output(result: Result) -> Any:  # any: JSON
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)
