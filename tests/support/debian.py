"""Third-party programs that validate our sample files: installed ones, or from a Debian package.

A package is unpacked and not installed, so that no service is started.
"""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.server import ROOT

FOLDER = ROOT / ".venv/debian"


def program(name: str, package: str) -> str:
    """Return a program's path. Skips the test if it is unavailable."""
    given = os.environ.get(f"WUKONG_{name.upper()}") or shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    return given or str(unpacked(f"usr/*bin/{name}", package))


def unpacked(pattern: str, package: str) -> Path:
    """Return a file of a package. Skips the test if it is unavailable."""
    folder = FOLDER / package
    if not folder.exists():
        beside = FOLDER / f"{package}.{os.getpid()}"
        beside.mkdir(parents=True)
        try:
            # A fresh machine has no package lists yet.
            if not _run(["apt-get", "download", package], beside):
                _run(["apt-get", "update"], beside)
                _run(["apt-get", "download", package], beside)
            for found in beside.glob("*.deb"):
                # Another worker may have been faster.
                if _run(["dpkg-deb", "-x", found.name, "root"], beside):
                    with contextlib.suppress(OSError):
                        (beside / "root").rename(folder)
        finally:
            shutil.rmtree(beside)
    for path in folder.glob(pattern):
        return path
    name = pattern.rpartition("/")[2]
    pytest.skip(f"no {name}: apt install {package}, or name the program in WUKONG_{name.upper()}")


def _run(command: list[str], folder: Path) -> bool:
    try:
        return subprocess.run(command, cwd=folder, capture_output=True, timeout=100, check=False).returncode == 0
    except (OSError, subprocess.TimeoutExpired):
        return False
