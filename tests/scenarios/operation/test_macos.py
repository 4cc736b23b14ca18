"""The server on a stand-in for macOS: Linux without the functions and files that macOS lacks."""

import asyncio
import errno
import fcntl
import os
import re
import sys
from pathlib import Path

import psutil
import pytest

from tests.support.binary_client import connect
from tests.support.certificates import write_certificate
from tests.support.server import ROOT, ServerProcess
from wukong.app.server import Server
from wukong.config import load_config
from wukong.config.tls import tls_context_from_pem
from wukong.errors import ConfigError
from wukong.limits import MIB
from wukong.store.rocks import RocksStore
from wukong.util import process

F_FULLFSYNC = 51
WITHOUT_LINUX = """
import os, socket, sys
del os.fdatasync, os.sched_getaffinity, socket.SO_PEERCRED
vars(os).pop("memfd_create", None)
os.process_cpu_count = os.cpu_count

def hide_procfs(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc/", "/sys/")):
        # psutil has other sources on macOS.
        if "psutil" not in sys._getframe(1).f_code.co_filename:
            raise FileNotFoundError(arguments[0])

sys.addaudithook(hide_procfs)
"""


@pytest.mark.slow
async def test_a_command_finds_the_operator_token_and_forgets_a_user(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    server.before = WITHOUT_LINUX
    await asyncio.to_thread(server.start)
    try:
        async with connect(server.ws_url, "bob"):
            pass
        program = f"{WITHOUT_LINUX}\nfrom wukong.__main__ import main\nmain()"
        arguments = ["erase", "bob", "--forget", "--yes", "--api", server.http_url]
        command = await asyncio.create_subprocess_exec(sys.executable, "-c", program, *arguments)
        assert await command.wait() == 0
    finally:
        server.kill()
    assert server.complaints() == []


async def test_workers_are_refused_and_not_recommended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = ServerProcess(tmp_path, {"wukong": {"workers": 2}}).write_config()
    config, _ = load_config(path, {}, local_defaults=False)
    monkeypatch.setattr(sys, "platform", "darwin")
    assert process.fitting_worker_count(16, 0) == 0
    with pytest.raises(ConfigError, match=r"wukong\.workers: not supported on macOS, .* set it to 0"):
        await Server(config).start()


@pytest.fixture
def syncs(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Give Python the sync functions that it has on macOS, and return the list of their calls."""
    calls: list[str] = []

    def control(fd: int, command: int) -> None:
        assert command == F_FULLFSYNC
        calls.append("full")

    monkeypatch.delattr(os, "fdatasync")
    monkeypatch.setattr(os, "fsync", lambda fd: calls.append("plain"))
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    return calls


def test_files_and_directories_are_synced_through_the_cache_of_the_drive(syncs: list[str], tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file:
        process.sync_file(file.fileno())
        process.sync_file_data(file.fileno())
    process.fsync_directory(tmp_path)
    assert syncs == ["full"] * 3


def test_the_store_is_synced_through_the_cache_of_the_drive(syncs: list[str], tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "db")
    store.flush()
    assert syncs == ["full"]
    store.close()


def test_a_plain_sync_replaces_an_unsupported_full_sync_but_not_a_failed_one(
    syncs: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    errors = iter([errno.ENOTSUP, errno.EIO])

    def fail(fd: int, command: int) -> None:
        raise OSError(next(errors), "the sync failed")

    monkeypatch.setattr(fcntl, "fcntl", fail)
    process.sync_file(0)
    with pytest.raises(OSError, match="the sync failed"):
        process.sync_file(0)
    assert syncs == ["plain"]


def test_only_one_module_calls_the_sync_functions_of_the_system() -> None:
    callers = [path for path in (ROOT / "wukong").rglob("*.py") if re.search(r"os\.f(data)?sync\b", path.read_text())]
    assert callers == [Path(process.__file__)]


def test_the_resident_memory_is_the_present_one_in_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "_STATM", tmp_path / "missing")
    peak = b"x" * 100 * MIB
    del peak
    assert process.resident_bytes() == pytest.approx(psutil.Process().memory_info().rss, abs=50 * MIB)


@pytest.mark.parametrize("lacks_memfd", [False, True])
def test_a_worker_loads_its_certificate(lacks_memfd: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    chain, key = write_certificate(tmp_path)
    if lacks_memfd:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    tls_context_from_pem(chain.read_bytes(), key.read_bytes())
