"""Short runs of the benchmarks that the documentation names."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.in_turns.scenarios import GROUPS
from tests.support.browser import chromium_path
from tests.support.released import NEWEST, released_program
from tests.support.server import ROOT

SHORT_OPTIONS = {
    "counts": "--only history --unit stacks --cold --details 3",
    "day": "--scale 0.005 --rounds 1 --only day --calls",
    "failover": "--kills 1 --freezes 0 --stops 0 --flaps 0 --slots 2 --sdk-kills 1 --sdk-freezes 0 --receivers 1",
    "files": "--mib 0.1 --transfers 2 --idle-s 0.2",
    "in_turns": "--rounds 2 --seconds 0.1 --nodes 3 --only 'API sends, 16'",
    "peak_hour": "1x1 --scale 0.005 --rounds 1 --user-days 2 --slow-down 2",
    "photo_preparation": "--photos 2 --megapixels 3",
    "reconnects": "move --clients 3 --rounds 1",
    "recovery": "--stored-mb 0.3 --changed-mb 0.3",
    "search": "--messages 500 --repeat 1",
    "slow_media": "--megapixels 2.5 --up-kbits 20000 --down-kbits 20000 --delay-ms 5 --break-s 1.5 --voice-s 1",
    "store_bytes": "--chats 20",
}

TIMERS = """
import asyncio, json, time, uvloop

async def measure():
    loop, found = asyncio.get_running_loop(), []
    clocks = (time.perf_counter, time.monotonic, loop.time, time.time)
    def call_at(delay, callback):
        loop.call_at(loop.time() + delay, callback)

    for schedule in (loop.call_later, call_at):
        before, fired = [clock() for clock in clocks], asyncio.Event()
        schedule(0.002, fired.set)
        await fired.wait()
        found.append([clock() - then for clock, then in reversed(list(zip(clocks, before)))])
    return found

print(json.dumps(uvloop.run(measure())))
"""


@pytest.mark.slow
def test_slow_motion_slows_clocks_and_timers_by_its_factor(tmp_path: Path) -> None:
    (tmp_path / "factor").write_text("0 100")
    environ = {"SLOW_MOTION_FILE": str(tmp_path / "factor"), "PYTHONPATH": str(ROOT / "benchmarks/slow_motion")}
    done = subprocess.run([sys.executable, "-c", TIMERS], env=os.environ | environ, capture_output=True, check=True)
    for *slowed_s, real_s in json.loads(done.stdout):
        assert real_s > 0.1
        assert all(0.001 < each_s < real_s / 99 for each_s in slowed_s)


@pytest.mark.slow
def test_the_counts_find_their_modules_in_the_last_release() -> None:
    command = [sys.executable, "-c", "import benchmarks.counts.drivers, wukong; print(wukong.__file__)"]
    program, environ = released_program(NEWEST), os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, cwd=program, env=environ, capture_output=True, text=True, check=False)
    assert done.stdout.startswith(str(program)), done.stderr[-2000:]


@pytest.mark.slow
def test_a_mistyped_server_is_named_without_a_traceback(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "benchmarks.in_turns", f"--against={tmp_path / 'wukongim'}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert f"cannot run {tmp_path / 'wukongim'}; specify" in done.stderr and "Traceback" not in done.stderr


def test_every_documented_benchmark_is_run_here() -> None:
    pages = [*(ROOT / "docs").rglob("*.md"), ROOT / "README.md", ROOT / "benchmarks/results.md"]
    named = {name for page in pages for name in re.findall(r"benchmarks[./](\w+)", page.read_text())}
    # test_large_site.py runs large_site, which needs several commands.
    assert named - {"README", "results", "md", "large_site"} <= SHORT_OPTIONS.keys()


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", SHORT_OPTIONS)
def test_a_benchmark_runs_and_prints_numbers(name: str) -> None:
    if name in ("failover", "photo_preparation", "slow_media"):
        chromium_path()
    command = [sys.executable, "-m", f"benchmarks.{name}", *shlex.split(SHORT_OPTIONS[name])]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    assert re.search(r"\d", done.stdout), done.stdout


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(300)
@pytest.mark.parametrize("group", GROUPS)
def test_each_row_of_in_turns_has_a_right_result(group: str) -> None:
    command = [sys.executable, "-m", "benchmarks.in_turns", "--rounds=1", "--seconds=0.1", "--only", group]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    assert f"### Wukong: {group}" in done.stdout


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(300)
def test_the_endurance_mode_reports_the_growth_of_each_process() -> None:
    command = [sys.executable, "-m", "benchmarks.day", "--scale=0.001", "--endurance=0", "--workers=1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    roles = re.findall(r"^1001 (\w+) \d+(?: +[+-][\d.]+){3}$", done.stdout, re.MULTILINE)
    assert sorted(roles) == ["core", "search", "worker"], done.stdout
