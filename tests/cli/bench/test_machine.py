"""Runs `wukong bench machine` with a real server and checks that every metric is measured, not its value."""

import socket
from pathlib import Path

import pytest

from tests.cli.cluster.dev_process import free_base_port
from tests.cli.conftest import RunWukong, json_output
from wukong.cli.bench import cases, machine
from wukong.cli.bench.metrics import Metrics


@pytest.fixture(autouse=True)
def small_scale(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cases, "SETTLE_S", 0.05)
    # Linux counts CPU time in ticks of 10 ms, and each case must take several.
    small = machine.Scale(seconds=0.3, pairs=3, messages=400, logins=300, group=10, members=2_000, idle=50)
    monkeypatch.setattr(machine, "Scale", lambda seconds: small)
    # Its own choice could be a port that another test has reserved.
    monkeypatch.setattr(machine, "_PORTS", [free_base_port(1)])


@pytest.mark.slow
def test_all_metrics_are_measured_and_the_data_is_deleted(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    # In a container, the image's defaults enable the chat demo on a port that the running server has.
    with socket.create_server(("127.0.0.1", 0)) as taken:
        monkeypatch.setenv("DEFAULT_WK_DEMO_ON", "true")
        monkeypatch.setenv("DEFAULT_WK_DEMO_ADDR", f"127.0.0.1:{taken.getsockname()[1]}")
        shown = wukong("bench", "machine", "--dir", tmp_path, "--json")
    assert "hint from the server" not in shown.stderr + caplog.text
    metrics = json_output(shown)
    assert metrics.keys() == machine.DESCRIPTIONS.keys()
    assert {name: value for name, value in metrics.items() if not value or value <= 0} == {}
    # Hexadecimal text is compressed to half its length, plus the size of the row.
    assert 128 < metrics["message_bytes"] < 1_000
    assert list(tmp_path.iterdir()) == []


def test_this_machine_is_measured_by_default(wukong: RunWukong, monkeypatch: pytest.MonkeyPatch) -> None:
    async def measure(directory: Path, *rest: object) -> Metrics:
        return dict.fromkeys(machine.DESCRIPTIONS, 1.0)

    monkeypatch.setattr(machine, "measure", measure)
    shown = wukong("bench")
    assert shown.exit_code == 0, shown.output
    for meaning in machine.DESCRIPTIONS.values():
        assert meaning in shown.stdout
