"""Runs a plan on the server of any checkout, with the benchmark of this one."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec

from benchmarks.counts.plan import Job, Plan, Results
from benchmarks.servers import ROOT, server_of, write_configs
from tests.support.ports import free_port

# The day's own pings are the only ones.
CONFIG = """\
tokenAuthOn: true
connIdleTime: 24h
webhook: {{httpAddr: "http://127.0.0.1:{webhook_port}/"}}
wukong: {{workers: 0, searchOn: false, userCalls: [read]}}
"""
CALLGRIND_SWITCHES = """\
#include <valgrind/callgrind.h>
void start(void) { CALLGRIND_START_INSTRUMENTATION; }
void toggle(void) { CALLGRIND_TOGGLE_COLLECT; }
void dump(void) { CALLGRIND_DUMP_STATS; }
"""
STEP_LIMIT_S = 3_600


class RunError(Exception):
    """A run gave no results."""


def measure(plan: Plan, checkout: Path = ROOT) -> Results:
    """Fill new nodes and measure them. No data outlives a run, because the measured code decides what is stored."""
    with tempfile.TemporaryDirectory(prefix="wukong-counts-") as name:
        folder, webhook_port = Path(name), free_port()
        # The child imports from its working directory first.
        (folder / "wukong").symlink_to(checkout / "wukong")
        nodes = write_configs(folder, plan.nodes_count, CONFIG.format(webhook_port=webhook_port))
        configs = [str(node.path) for node in nodes]
        job = Job(plan, configs, [node.tcp_port for node in nodes], [node.http_port for node in nodes], webhook_port)
        (folder / "job.json").write_bytes(msgspec.json.encode(job))
        wrapper = _prepare_callgrind(folder) if plan.unit == "instructions" else []
        _run_child([], "fill", folder)
        _run_child(wrapper, "measure", folder)
        return msgspec.json.decode((folder / "results.json").read_bytes(), type=Results)


def measure_commit(plan: Plan, commit: str) -> Results:
    """Measure another commit of this repository."""
    with server_of(commit) as server:
        if server.cwd is None:
            raise RunError(f"{commit} is a file; name a commit")
        return measure(plan, server.cwd)


def _run_child(wrapper: list[str], step: str, folder: Path) -> None:
    # Variables such as PYTHONASYNCIODEBUG or HTTP_PROXY would change the work.
    environ = {name: os.environ[name] for name in ("PATH", "LD_LIBRARY_PATH") if name in os.environ}
    environ |= {"PYTHONHASHSEED": "0", "PYTHONPATH": str(ROOT)}
    command = [*wrapper, sys.executable, "-m", "benchmarks.counts.child", step]
    done = subprocess.run(
        command, cwd=folder, env=environ, stderr=subprocess.PIPE, text=True, timeout=STEP_LIMIT_S, check=False
    )
    if done.returncode:
        raise RunError(f"the step `{step}` ended with status {done.returncode}:\n{done.stderr[-4_000:]}")


def _prepare_callgrind(folder: Path) -> list[str]:
    """Compile the library through which the meter controls callgrind. Returns the command that runs a program in it."""
    if not (shutil.which("valgrind") and shutil.which("cc")):
        raise RunError("install valgrind and a C compiler to count instructions")
    command = ["cc", "-shared", "-xc", "-", "-o", "callgrind.so"]
    subprocess.run(command, cwd=folder, input=CALLGRIND_SWITCHES, text=True, check=True)
    options = ["--instr-atstart=no", "--collect-atstart=no", "--callgrind-out-file=callgrind.out"]
    return ["valgrind", "-q", "--tool=callgrind", *options]
