import json
import subprocess
import sys
import termios

from tests.cli.conftest import RunWukong, json_output
from tests.cli.terminal import TIMEOUT_S, OnTerminal
from tests.support.server import ServerProcess


def test_once_as_json(node: ServerProcess, wukong: RunWukong) -> None:
    (row,) = json_output(wukong("top", "--once", "--json", "--api", node.http_url))["nodes"]
    assert (row["node"], row["state"], row["why"]) == (1001, "ok", "")
    assert row["send_per_s"] == 0
    assert row["leads"] == 1
    # The node must have all metrics that the command reads.
    assert [name for name, value in row.items() if value is None and name != "fsync_p99_ms"] == []


def test_once_as_text(node: ServerProcess, wukong: RunWukong) -> None:
    result = wukong("top", "--once", "--api", node.http_url)
    assert result.exit_code == 0
    assert "1 of 1 node ok" in result.stdout
    assert "node 1001 leads" in result.stdout


def test_unreachable_node_is_shown(node: ServerProcess, wukong: RunWukong, unused_address: str) -> None:
    found = json_output(wukong("top", "--once", "--json", "--api", f"{node.http_url},{unused_address}"))
    assert [(row["node"], row["state"]) for row in found["nodes"]] == [(1001, "ok"), (0, "down")]


def test_q_ends_the_screen_and_restores_the_terminal(node: ServerProcess) -> None:
    terminal = OnTerminal(node, "top", "--interval", "0.5")
    try:
        before = termios.tcgetattr(terminal.master)
        terminal.read_until("1 of 1 node ok")
        terminal.read_until("q quits")
        assert termios.tcgetattr(terminal.master) != before
        terminal.type("q")
        assert terminal.process.wait(TIMEOUT_S) == 0
        assert termios.tcgetattr(terminal.master) == before
    finally:
        terminal.end()


def test_samples_are_printed_without_a_terminal(node: ServerProcess) -> None:
    command = [sys.executable, "-m", "wukong", "top", "--json", "--interval", "0.5", "--api", node.http_url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        looks = [json.loads(process.stdout.readline()) for _ in range(2)]
        process.kill()
    assert looks[0]["now_ms"] < looks[1]["now_ms"]
