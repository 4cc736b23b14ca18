"""Runs `wukong cluster dev --json` as a process, for tests."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.support.ports import reserve_ports
from wukong.cli.cluster.layout import DEFAULT_BASE_PORT, plan_cluster

TIMEOUT_S = 90


def free_base_port(count: int, other_ports: Iterable[int] = ()) -> int:
    """Reserve the ports of a cluster of this many nodes, and return their base port.

    other_ports: more ports to reserve, as they would be with the default base port."""
    plan = plan_cluster(count, base_port=DEFAULT_BASE_PORT)
    ports = {*other_ports, plan.demo_port, *(port for node in plan.nodes for port in node.ports())}
    return reserve_ports([port - DEFAULT_BASE_PORT for port in ports])


class DevProcess:
    """A running `wukong cluster dev`."""

    def __init__(self, directory: Path, *options: str) -> None:
        self.stderr_path = directory / "said"
        with self.stderr_path.open("wb") as stderr_file:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "wukong", "cluster", "dev", "--json", *options],
                stdout=subprocess.PIPE,
                stderr=stderr_file,
                # Ctrl-C must not reach both the tests and this process.
                start_new_session=True,
                env={**os.environ, "PYTHONUNBUFFERED": "1"},
            )

    def ready(self) -> dict[str, Any]:  # any: JSON
        """Wait until the cluster is ready, and return the command's JSON output."""
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        assert line, f"it ended with {self._process.wait(TIMEOUT_S)}\n{self.stderr_text}"
        return json.loads(line)

    @property
    def stderr_text(self) -> str:
        return self.stderr_path.read_text()

    def signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def wait(self) -> int:
        return self._process.wait(TIMEOUT_S)

    def interrupt(self) -> int:
        """Send Ctrl-C and return the exit status."""
        self.signal(signal.SIGINT)
        return self.wait()

    def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self._process.kill()
        self._process.wait()
        if self._process.stdout is not None:
            self._process.stdout.close()


def is_alive(pid: int) -> bool:
    """Return whether the process runs. Zombies do not."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in ("Z", "X")
    except FileNotFoundError:
        return False
