"""Run seeds of the JavaScript client's random test in virtual time, and print a line for each."""

import argparse
import gc
import os
import resource
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from scripts.lib.js_client import PACKAGE
from tests.compat import js_client
from tests.scenarios.js_client.replay.lockstep import create_config, run_seed
from tests.support.seeds import parse_seeds
from wukong.config import Config

_CPU_LIMIT_S = 200
"""For the server and for the script. Virtual time stands still in an endless loop, so no timer would end it."""
_STEPS_HEADING = "\nSteps:\n"


def create_project(folder: Path) -> Path:
    """Copy the scripts and the client, so that a build during a long run does not change it."""
    js_client.install()
    (folder / "node_modules").symlink_to(js_client.HERE / "node_modules")
    project = Path(shutil.copytree(Path(__file__).parents[2] / "js", folder / "project"))
    package = os.environ.get("WUKONG_PACKAGE", PACKAGE)
    shutil.copytree(package, project / "node_modules/wukong-im-client", ignore=shutil.ignore_patterns("src", "test"))
    return project


def start_seed(project: Path, config: Config, seed: int) -> int:
    """Return the id of a process that runs the seed. A fork saves the time of the imports."""
    if pid := os.fork():
        return pid
    resource.setrlimit(resource.RLIMIT_CPU, (_CPU_LIMIT_S, _CPU_LIMIT_S))
    # The process is short-lived.
    gc.disable()
    status = 1
    with (project / f"{seed}.log").open("w") as log:
        try:
            status = run_seed(project, config, seed, log)
        except BaseException:
            traceback.print_exc(file=log)
    os._exit(status)


def report(seed: int, has_failed: bool, log: str, *, has_trace: bool) -> None:
    summary = log if has_trace else log.partition(_STEPS_HEADING)[0]
    summary = summary or f"it was killed, as after {_CPU_LIMIT_S} seconds of CPU time in an endless loop"
    print(f"seed {seed} {'FAILED' if has_failed else 'passed'}: {summary.strip()}", flush=True)
    if has_failed and not has_trace:
        print(f"Replay it with: scripts/replay-js --trace {seed}\n", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser("scripts/replay-js", description=__doc__)
    parser.add_argument("seeds", type=parse_seeds, help="such as 7 or 1-1000,1205")
    parser.add_argument("--trace", action="store_true", help="also print the steps, frames and calls")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="the seeds that run at a time; one per core")
    options = parser.parse_args()
    if options.trace:
        os.environ["TRACE"] = "1"
    waiting = list(dict.fromkeys(options.seeds))
    running: dict[int, int] = {}
    failed = []
    with tempfile.TemporaryDirectory() as folder:
        project, config = create_project(Path(folder)), create_config(Path(folder))
        gc.freeze()
        while waiting or running:
            while waiting and len(running) < options.jobs:
                seed = waiting.pop(0)
                running[start_seed(project, config, seed)] = seed
            pid, status = os.wait()
            seed = running.pop(pid)
            report(seed, status != 0, (project / f"{seed}.log").read_text(), has_trace=options.trace)
            if status != 0:
                failed.append(seed)
    print(f"failed seeds: {','.join(map(str, sorted(failed)))}" if failed else "all seeds passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
