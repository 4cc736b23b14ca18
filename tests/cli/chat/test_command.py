"""`wukong chat` as a process, on a pseudo-terminal and with a pipe."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong
from tests.cli.terminal import TIMEOUT_S, OnTerminal
from tests.support.server import ServerProcess


@pytest.fixture
def on_terminal(node: ServerProcess) -> Iterator[Callable[..., OnTerminal]]:
    """Return a function that starts chats on terminals. Kills those that still run after the test."""
    terminals: list[OnTerminal] = []

    def make(*arguments: str) -> OnTerminal:
        terminals.append(OnTerminal(node, "chat", *arguments))
        return terminals[-1]

    yield make
    for each in terminals:
        each.end()


def test_messages_appear_while_the_user_types(on_terminal: Callable[..., OnTerminal]) -> None:
    ann, ben = (f"{name}-{uuid4().hex[:6]}" for name in ("ann", "ben"))
    first, second = on_terminal("--uid", ann, "--to", ben), on_terminal("--uid", ben, "--to", ann)
    first.read_until("connected")
    second.read_until("connected")
    second.type("half a li")
    second.read_until("half a li")
    first.type("grüße\r")
    second.read_until(f"{ann}: grüße")
    # The line being typed is redrawn below the message.
    second.screen = second.screen.partition(f"{ann}: grüße")[2]
    second.read_until("half a li")
    second.type("ne\r")
    first.read_until(f"{ben}: half a line")
    second.read_until("half a line  [")
    first.type("/quit\r")
    second.type("\x03")
    assert (first.process.wait(TIMEOUT_S), second.process.wait(TIMEOUT_S)) == (0, 0)


def test_chat_without_prompt_toolkit_names_the_package(
    on_terminal: Callable[..., OnTerminal], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "prompt_toolkit.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    chat = on_terminal("--uid", f"ann-{uuid4().hex[:6]}", "--to", "ben")
    chat.read_until("prompt_toolkit")
    chat.read_until("connected")
    chat.type("hello\n")
    chat.read_until("ben: hello  [1]")
    chat.type("/quit\n")
    assert chat.process.wait(TIMEOUT_S) == 0


@pytest.mark.parametrize("source", ["pipe", "file", "nothing"])
def test_piped_input_is_sent_line_by_line(node: ServerProcess, tmp_path: Path, source: str) -> None:
    environment = {**os.environ, "WUKONG_API": node.http_url, "WUKONG_TCP": f"127.0.0.1:{node.tcp_port}"}
    command = [sys.executable, "-m", "wukong", "chat", "--uid", f"ann-{uuid4().hex[:6]}", "--to", "ben"]
    (tmp_path / "lines").write_text("one\ntwo\n")
    with (tmp_path / "lines").open() as lines:
        sources: dict[str, dict[str, Any]] = {
            "pipe": {"input": lines.read()},
            "file": {"stdin": lines},
            "nothing": {"stdin": subprocess.DEVNULL},
        }
        lines.seek(0)
        finished = subprocess.run(
            command,
            env=environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
            **sources[source],
        )
    assert finished.returncode == 0, finished.stderr
    sent = ["ben: one  [1]", "ben: two  [2]"]
    assert [line in finished.stdout for line in sent] == [source != "nothing"] * 2


def test_person_and_group_at_once_are_a_usage_error(wukong: RunWukong) -> None:
    assert wukong("chat", "--uid", "ann", "--to", "ben", "--group", "tea").exit_code == 2


@pytest.mark.parametrize(
    ("text", "words"),
    [("/group nowhere\nhello\n", "not sent"), ("hello\n", "choose a recipient"), ("x" * (2 << 20), "longer than")],
    ids=["refused", "no recipient", "too long"],
)
def test_a_piped_chat_fails_if_a_line_is_not_sent(node: ServerProcess, text: str, words: str) -> None:
    addresses = "--api", node.http_url, "--tcp", f"127.0.0.1:{node.tcp_port}"
    command = [sys.executable, "-m", "wukong", "chat", "--uid", "ann", *addresses]
    finished = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert finished.returncode == 1 and words in finished.stdout, finished.stderr
    assert "Traceback" not in finished.stderr
