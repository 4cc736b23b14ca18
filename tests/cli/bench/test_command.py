"""Runs every benchmark against a real server and checks its counts, not its speed."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.fake_server import Channel, FakeServer, Session, Stored, in_thread
from tests.support.server import ServerProcess
from wukong.cli.bench import cases


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Speed up the benchmarks: these tests ignore the measured values."""
    monkeypatch.setattr(cases, "SETTLE_S", 0.05)


CASES = [
    ("closed", ["--pairs", "5", "--window", "3", "--seconds", "0.5", "--processes", "2"]),
    ("closed", ["--pairs", "3", "--window", "5", "--rate", "200", "--duration", "0.5"]),
    ("latency", ["--rate", "50", "--seconds", "0.5"]),
    ("fanout", ["--members", "20", "--rate", "20", "--seconds", "0.5", "--processes", "2"]),
    ("fanout", ["--members", "20", "--rate", "0", "--seconds", "0.5"]),
    ("storm", ["--connections", "30", "--concurrency", "10", "--processes", "2"]),
    ("idle", ["--connections", "30", "--seconds", "0.5", "--ping-interval", "1"]),
]


@pytest.mark.parametrize(("case", "options"), CASES, ids=[f"{case} {options[2]}" for case, options in CASES])
def test_benchmark_counts_are_consistent(
    on_node: RunWukong, node: ServerProcess, case: str, options: list[str]
) -> None:
    output = json_output(on_node("bench", case, *options, "--pid", str(node.pid), "--json"))
    assert output["case"] == case
    metrics = output["median"]
    assert metrics == output["runs"][0]
    failures = ("refused", "never_acked", "never_received", "missing", "no_connack")
    assert {name: metrics[name] for name in failures if metrics.get(name)} == {}
    match case:
        case "closed":
            assert metrics["sent"] > 0
            assert metrics["acked_per_s"] > 0
        case "latency":
            assert metrics["sent"] == metrics["acked"] == metrics["received"] == 25
        case "fanout":
            assert metrics["expected"] == metrics["received"] == metrics["sent"] * 20 > 0
        case "storm":
            assert metrics["ok"] == 30
        case "idle":
            assert metrics["alive"] == 30
    assert metrics["generators_cpu_pct"] is not None
    if case not in ("latency", "storm"):
        assert metrics["server_rss_mib"] > 10


class UnreliableServer(FakeServer):
    """Loses a channel's message 3, delivers message 4 twice, and message 5 after message 6."""

    async def fan_out(self, channel: Channel, stored: Stored, origin: Session | None = None) -> None:
        for seq in {3: [], 4: [4, 4], 5: [], 6: [6, 5]}.get(stored.seq, [stored.seq]):
            await super().fan_out(channel, channel.messages[seq - 1], origin)


@pytest.mark.slow
def test_a_duplicate_does_not_hide_a_lost_message(wukong: RunWukong) -> None:
    with in_thread(UnreliableServer()) as node:
        options = ("--members", "2", "--rate", "20", "--seconds", "0.5", "--api", node.url, "--tcp", node.tcp)
        metrics = json_output(wukong("bench", "fanout", *options, "--json"))["median"]
    assert (metrics["expected"], metrics["received"], metrics["missing"]) == (20, 18, 2)


def test_repeated_runs_show_median_and_range(on_node: RunWukong) -> None:
    result = on_node("bench", "storm", "--connections", "5", "--repeat", "2")
    assert result.exit_code == 0
    assert "median" in result.stdout
    assert "run 2 of 2: 5 logins" in result.stderr


def test_unknown_pid_is_a_usage_error(on_node: RunWukong) -> None:
    result = on_node("bench", "storm", "--pid", "999999999")
    assert result.exit_code == 2
    assert "no process 999999999" in result.stderr


def handles_interrupts(generator: psutil.Process) -> bool:
    """Whether a generator process has installed its SIGINT handler. False for the resource tracker."""
    if "spawn_main" not in " ".join(generator.cmdline()):
        return False
    caught = re.search(r"SigCgt:\s*(\w+)", Path(f"/proc/{generator.pid}/status").read_text())
    return caught is not None and bool(int(caught[1], 16) & 1 << signal.SIGINT - 1)


def test_interrupt_while_the_generators_start(node: ServerProcess) -> None:
    """Ctrl-C is sent to all processes of a terminal."""
    command = [sys.executable, "-m", "wukong", "bench", "idle", "--processes", "2", "--api", node.http_url]
    command += ["--tcp", f"127.0.0.1:{node.tcp_port}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as bench:
        while not any(map(handles_interrupts, psutil.Process(bench.pid).children())):
            time.sleep(0.001)
        os.killpg(bench.pid, signal.SIGINT)
        _, errors = bench.communicate(timeout=60)
    assert "Traceback" not in errors
    assert bench.returncode == 130
