"""Runs benchmarks/large_site on a tiny site, and checks what its simulated disk reports."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.large_site.disk import PAGE_BYTES, UNLIMITED, Counts, Disk, Mode, compile_library
from benchmarks.large_site.tasks import plan_sequences
from tests.support.server import ROOT

pytestmark = pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux and cc")

READ_IN_TWO_THREADS = """
import json, os, resource, sys
from concurrent.futures import ThreadPoolExecutor

def read(size, offset):
    os.pread(table, size, offset)
    return 512 * resource.getrusage(resource.RUSAGE_THREAD).ru_inblock

table = os.open(sys.argv[1], os.O_RDONLY)
in_thread = ThreadPoolExecutor().submit(read, 3 * 4096, 0).result()
in_main_thread = read(4 * 4096, 0)
print(json.dumps([in_thread, in_main_thread, 512 * resource.getrusage(resource.RUSAGE_SELF).ru_inblock]))
"""


def run_benchmark(command: str, site: Path, options: str) -> str:
    words = [sys.executable, "-m", "benchmarks.large_site", command, str(site), *options.split()]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    return done.stdout


def first_figure(output: str, row: str) -> float:
    found = re.search(rf"^{row} +([\d,.]+)", output, re.MULTILINE)
    assert found, output
    return float(found[1].replace(",", ""))


def table_of(output: str, task: str) -> str:
    (table,) = (each for each in output.split("\n\n") if each.startswith(task))
    return table


def test_a_copy_gets_fresh_nodes_only_after_a_join() -> None:
    assert plan_sequences({"verify", "copy"}) == [["index", "erase", "purge", "backup", "verify", "copy"]]
    assert plan_sequences({"join", "copy"}) == [["purge", "join"], ["index", "erase", "purge", "copy"]]


@pytest.mark.slow
def test_the_disk_counts_each_missing_page_for_the_thread_that_reads_it(tmp_path: Path) -> None:
    (table := tmp_path / "000001.sst").write_bytes(bytes(4 * PAGE_BYTES))
    disk = Disk(compile_library(tmp_path), tmp_path / "disk", Mode.SIMULATING, UNLIMITED, 1 << 20, b"")
    command = [sys.executable, "-c", READ_IN_TWO_THREADS, str(table)]
    done = subprocess.run(command, env=os.environ | disk.environ, capture_output=True, check=True)
    assert json.loads(done.stdout) == [3 * PAGE_BYTES, PAGE_BYTES, 4 * PAGE_BYTES]
    assert disk.counts() == Counts(reads=2, read_bytes=4 * PAGE_BYTES, loop_waits=1)


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(300)
def test_every_command_runs_on_a_tiny_site_and_leaves_no_copy(tmp_path: Path) -> None:
    site, seed = tmp_path / "site", 1
    print(f"seed {seed}")
    run_benchmark("make", site, "--users 2000 --messages 50000")

    day = run_benchmark("day", site, f"--cache lists --daily 10000 --seconds 1 --rounds 1 --seed {seed}")
    assert first_figure(day, "bystander's SENDACK, median, ms") > 0
    assert first_figure(day, "failed operations in all rounds") == 0

    reads = run_benchmark("reads", site, f"--only first_start --latency-ms 0 --iops 1000000 --trace --seed {seed}")
    assert first_figure(reads, "first_start") > 0
    assert "for one first_start" in reads

    maintenance = run_benchmark("maintenance", site, "--only restart,copy")
    assert first_figure(table_of(maintenance, "restart"), "seconds") > 0
    assert first_figure(table_of(maintenance, "copy"), "the new node's store, MB") > 10
    assert first_figure(table_of(maintenance, "copy"), "  copy-data") > 0

    other_site = shutil.copytree(site, tmp_path / "site-2")
    options = f"--only verify --against HEAD --against-site {other_site} --rounds 1 --slow-disk --latency-ms 0"
    verify = table_of(run_benchmark("maintenance", site, options), "verify")
    assert re.search(r"^seconds .* to ", verify, re.MULTILINE)
    assert first_figure(verify, "bystander's messages in all rounds") > 0
    assert first_figure(verify, "peak memory of others, MiB") > 0
    assert first_figure(verify, "new terms in all rounds") == 0
    assert sorted(tmp_path.iterdir()) == [site, other_site]
