"""Defaults that depend on the memory of the process."""

from pathlib import Path

import pytest

from tests.config.loading import load
from wukong.limits import GIB, MIB
from wukong.raft.config import RaftConfig
from wukong.store.rocks import RocksStore
from wukong.util import process


def limit_memory(monkeypatch: pytest.MonkeyPatch, size_bytes: int) -> None:
    monkeypatch.setattr(process, "_own_cache_share", lambda: process.cache_share(size_bytes))
    monkeypatch.setattr("wukong.config.load.available_memory_bytes", lambda: size_bytes)


@pytest.mark.parametrize(
    ("memory_bytes", "expected_mib"),
    [(0, [256, 64, 16]), (GIB, [256, 64, 16]), (512 * MIB, [98, 24, 6]), (128 * MIB, [16, 4, 1])],
)
def test_the_defaults_fit_the_memory(
    monkeypatch: pytest.MonkeyPatch, memory_bytes: int, expected_mib: list[int]
) -> None:
    limit_memory(monkeypatch, memory_bytes)
    config, warnings = load("")
    sizes = config.wukong.store_cache_bytes, config.wukong.log_trim_bytes, config.wukong.delivery_record_bytes
    assert ([size / MIB for size in sizes], warnings) == (expected_mib, [])


@pytest.mark.parametrize("slot_count", [1, 16, 1024])
def test_the_log_for_other_nodes_fits_the_memory(monkeypatch: pytest.MonkeyPatch, slot_count: int) -> None:
    limit_memory(monkeypatch, 256 * MIB)
    config, _ = load("")
    raft = RaftConfig.of(config, slot_count)
    assert (slot_count * raft.retain_bytes // MIB, raft.pinned_bytes // MIB) == (4, 19)
    # A start reads a whole segment into memory.
    assert config.wukong.wal_segment_bytes == 4 * MIB


def test_a_configured_cache_keeps_its_size_with_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    limit_memory(monkeypatch, 256 * MIB)
    config, [warning] = load("wukong: {storeCacheBytes: 256MiB}")
    assert config.wukong.store_cache_bytes == 256 * MIB
    assert "more than half of the 256 MiB" in warning


def test_the_write_buffers_fit_the_memory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    limit_memory(monkeypatch, 128 * MIB)
    RocksStore(tmp_path / "db").close()
    assert f"write_buffer_size={2 * MIB}" in max((tmp_path / "db").glob("OPTIONS-*")).read_text().split()


def test_the_lowest_limit_of_a_service_counts(tmp_path: Path) -> None:
    files = {"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": str(GIB), "sys/fs/cgroup/memory.high": str(MIB)}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert process.available_memory_bytes(tmp_path) == MIB
