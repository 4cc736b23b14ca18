import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong
from tests.support.server import ServerProcess


@contextmanager
def tailing(*arguments: str) -> Iterator[tuple[subprocess.Popen[str], IO[str], IO[str]]]:
    """Run `wukong tail`, and return the process with its lines of output."""
    command = [sys.executable, "-m", "wukong", "tail", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=os.environ) as tail:
        assert tail.stdout is not None and tail.stderr is not None
        yield tail, tail.stdout, tail.stderr


def test_tail_prints_messages_until_ctrl_c(on_node: RunWukong, node: ServerProcess) -> None:
    group = f"g-{uuid4().hex[:8]}"
    on_node("channel", "create", group, "ann")
    for text in ("one", "two"):
        on_node("send", group, text, "-u", "ann")
    with tailing(group, "--limit", "1", "--json") as (tail, output, errors):
        last = json.loads(output.readline())
        assert (last["text"], last["message_idstr"]) == ("two", str(last["message_id"]))
        for text in ("three", "four"):
            on_node("send", group, text, "-u", "ann")
        assert [json.loads(output.readline())["message_seq"] for _ in range(2)] == [3, 4]
        tail.send_signal(signal.SIGINT)
        assert (tail.wait(20), output.read(), errors.read()) == (130, "", "")


def test_tail_ends_when_its_pipe_is_closed(on_node: RunWukong, node: ServerProcess) -> None:
    group = f"g-{uuid4().hex[:8]}"
    on_node("channel", "create", group, "ann")
    on_node("send", group, "one", "-u", "ann")
    with tailing(group) as (tail, output, errors):
        assert output.readline().endswith("ann: one\n")
        output.close()
        on_node("send", group, "two", "-u", "ann")
        tail.wait(20)
        assert errors.read() == ""


@pytest.mark.slow
def test_tail_continues_after_a_server_restart(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = ServerProcess(tmp_path)
    server.start()
    monkeypatch.setenv("WUKONG_API", server.http_url)
    wukong("send", "lunch", "one", "-u", "ann", "--http")
    with tailing("lunch") as (tail, output, errors):
        assert output.readline().endswith("ann: one\n")
        server.stop()
        assert "Retrying until the server responds" in errors.readline()
        server.run_with(server.write_config())
        server.wait_ready()
        wukong("send", "lunch", "two", "-u", "ann", "--http")
        assert output.readline().endswith("ann: two\n")
        tail.send_signal(signal.SIGINT)
        assert (tail.wait(20), errors.read()) == (130, "")
    server.stop()
