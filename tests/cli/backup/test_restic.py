"""The backup job stops a restic that hangs, but not one that is slow."""

import os
import shlex
import sys
from pathlib import Path

import pytest

from wukong.cli.backup import restic
from wukong.errors import WukongError

pytestmark = pytest.mark.skipif(not Path("/proc/self/io").exists(), reason="this machine counts no I/O per process")


def check_with(script: str, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check a repository, with a Python script in the place of restic."""
    program = directory / "restic"
    command = shlex.join([sys.executable, "-S", "-c", f"import os, time\n{script}"])
    program.write_text(f"#!/bin/sh\nexec {command}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
    monkeypatch.setattr(restic, "STALL_TIMEOUT_S", 0.2)
    with (directory / ".lock").open("w") as lock:
        restic.Repository(directory, "installation", "cluster", lock.fileno()).check()


def test_a_restic_that_only_renews_its_lock_is_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(WukongError, match="`restic check` has made no progress"):
        check_with("for _ in range(600): os.write(1, b'lock'); time.sleep(0.1)", tmp_path, monkeypatch)


def test_a_restic_that_keeps_reading_has_no_time_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The script reads once before each look at its progress, so that a busy machine cannot starve it in between."""
    requests, replies, rounds = tmp_path / "requests", tmp_path / "replies", iter(range(4, -1, -1))
    os.mkfifo(requests)
    os.mkfifo(replies)
    count_bytes = restic._transferred_bytes

    def let_it_read(pid: int) -> int | None:
        requests.write_text("read")
        replies.read_text()
        total_bytes = count_bytes(pid)
        if not next(rounds):
            requests.write_text("")
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        return total_bytes

    monkeypatch.setattr(restic, "_transferred_bytes", let_it_read)
    script = "while open('requests').read(): open('/dev/zero', 'rb').read(2 << 20); open('replies', 'w').close()"
    check_with(script, tmp_path, monkeypatch)
    assert list(rounds) == []
