"""The number of workers that fits a machine."""

import os
from pathlib import Path

import pytest

from wukong.util.process import available_cpus, available_memory_bytes, fitting_worker_count

V2, V1 = "0::/box\n", "4:memory:/docker/a1\n3:cpu,cpuacct:/docker/a1\n0::/\n"


CASES: list[tuple[int, str, dict[str, str], float, int]] = [
    (2, "", {}, 2, 0),
    # Never a single worker.
    (3, "", {}, 3, 0),
    (4, "", {}, 4, 2),
    (6, "", {}, 6, 4),
    (64, "", {}, 64, 8),
    (16, V2, {"box/cpu.max": "max 100000"}, 16, 8),
    (16, V2, {"box/cpu.max": "550000 100000"}, 5.5, 3),
    (16, V2, {"box/cpu.max": "50000 100000"}, 0.5, 0),
    (2, V2, {"box/cpu.max": "800000 100000"}, 2, 0),
    # The parent group has the limit, as for a service or a pod.
    (16, V2, {"box/cpu.max": "max 100000", "cpu.max": "400000 100000"}, 4, 2),
    (16, V1, {"cpu/docker/a1/cpu.cfs_quota_us": "-1", "cpu/docker/a1/cpu.cfs_period_us": "100000"}, 16, 8),
    # A container sees its own group as the outermost one, under the name that the host uses.
    (16, V1, {"cpu/cpu.cfs_quota_us": "300000", "cpu/cpu.cfs_period_us": "50000"}, 6, 4),
    # Workers get a part of the memory that the core does not need.
    (16, V2, {"box/memory.max": str(3 << 30)}, 16, 4),
    (16, V2, {"box/memory.max": str(1 << 30)}, 16, 0),
    (16, V2, {"box/memory.max": str(1 << 28)}, 16, 0),
    (16, V1, {"memory/memory.limit_in_bytes": str(2 << 30)}, 16, 2),
    (16, V1, {"memory/memory.limit_in_bytes": "9223372036854771712"}, 16, 8),
]


@pytest.mark.slow
@pytest.mark.parametrize(("cores", "own", "files", "usable", "workers"), CASES)
def test_workers_fit_into_the_cpus_and_the_memory_that_the_core_leaves(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    cores: int,
    own: str,
    files: dict[str, str],
    usable: float,
    workers: int,
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda process: set(range(cores)))
    proc_files = {"proc/meminfo": "MemTotal: 16777216 kB\nMemFree: 1 kB", "proc/self/cgroup": own}
    for name, text in (proc_files | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert available_cpus(tmp_path) == usable
    assert fitting_worker_count(usable, available_memory_bytes(tmp_path)) == workers


def test_only_the_cpus_decide_where_the_memory_is_unknown() -> None:
    assert [fitting_worker_count(cpus, 0) for cpus in (2, 6, 64)] == [0, 4, 8]
