"""Skips tests that lack a program, and makes such skips fail in CI."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
ACCEPTED_IN_CI = ("this machine ", "this user ", "runs weekly")
"""The beginnings of the reasons that no installation can fix. CI lists these skips, and fails on all others."""


def require_programs(*names: str) -> None:
    """Skip the test unless all these programs are on the PATH."""
    __tracebackhide__ = True  # so that the list of skips shows the caller
    if missing := [name for name in names if not shutil.which(name)]:
        pytest.skip(f"not installed: {', '.join(missing)}")


def require_ipv6() -> None:
    """Skip the test unless loopback has an IPv6 address. Many containers lack it, although their kernel has IPv6."""
    __tracebackhide__ = True
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 on loopback")


def require_git_clone() -> None:
    """Skip the test in a source archive, or if git refuses to read the clone."""
    __tracebackhide__ = True
    require_programs("git")
    if not (ROOT / ".git").exists():
        pytest.skip("needs a git clone, and this directory has no .git")
    done = subprocess.run(["git", "rev-parse"], cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"git cannot read this clone: {done.stderr.strip()}")


def fail_skip_in_ci(report: pytest.TestReport | pytest.CollectReport) -> None:
    """Turn the report of a skipped test or file into a failure if the variable CI is set."""
    if report.skipped and isinstance(report.longrepr, tuple) and os.environ.get("CI"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(ACCEPTED_IN_CI):
            report.outcome = "failed"
            report.longrepr = f"{reason} (the variable CI is set, so this test must run)"
