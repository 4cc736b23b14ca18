"""examples/failover.py on the README's cluster."""

import contextlib
import os
import re
import signal
import subprocess
import sys

import pytest

from tests.cli.cluster.dev_process import DevProcess, free_base_port
from tests.support.server import ROOT

EXAMPLE = [sys.executable, str(ROOT / "examples/failover.py")]


@pytest.mark.cluster
@pytest.mark.parametrize("catches_up", [True, False])
def test_a_killed_node_costs_messages_only_without_catching_up(tmp_path, catches_up):
    options = "--base-port", str(free_base_port(3)), "--dir", str(tmp_path / "cluster")
    with contextlib.closing(DevProcess(tmp_path, *options)) as cluster:
        nodes = cluster.ready()["nodes"]
        command = [*EXAMPLE, "--seconds", "4", *["--no-catch-up"] * (not catches_up)]
        command += [f"--{name}={','.join(node[name] for node in nodes)}" for name in ("api", "tcp")]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as example:
            assert any("Kill any one node" in line for line in example.stdout)
            os.kill(nodes[0]["pid"], signal.SIGKILL)
            output = example.stdout.read()
        cluster.interrupt()
    assert "reconnected to" in output
    received, missed = map(int, re.findall(r"(\d+) messages: (\d+) missed, 0 duplicated, 0 out of order", output)[0])
    assert received + missed == 480
    assert (missed > 0, example.returncode, "omit calls=False" in output) == (not catches_up,) * 3, output


@pytest.mark.slow
def test_without_a_cluster_the_example_says_what_it_needs(unused_address):
    command = [*EXAMPLE, "--api", unused_address, "--tcp", unused_address]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "Traceback" in done.stderr) == (2, False)
    assert "needs a running trial cluster" in done.stderr
