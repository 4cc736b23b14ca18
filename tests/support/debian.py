"""Third-party programs that validate our sample files: installed ones, or from a Debian package.

A package is unpacked and not installed, so that no service is started.
"""

import contextlib
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.support.downloads import download_environment
from tests.support.server import ROOT

FOLDER = ROOT / ".venv/debian-packages"


def program(name: str, package: str) -> str:
    """Return a program's path. Skips the test if it is unavailable."""
    given = os.environ.get(f"WUKONG_{name.upper()}") or shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    return given or str(unpacked(f"usr/*bin/{name}", package))


def unpacked(pattern: str, package: str) -> Path:
    """Return a file of a package or of its dependencies. Skips the test if it is unavailable."""
    folder = FOLDER / package
    if not folder.exists():
        FOLDER.mkdir(parents=True, exist_ok=True)
        with (
            tempfile.TemporaryDirectory(dir=FOLDER) as scratch,
            contextlib.suppress(OSError, subprocess.SubprocessError),
        ):
            try:
                _download(package, scratch)
            except subprocess.CalledProcessError:
                # A fresh machine has no package lists yet.
                with contextlib.suppress(subprocess.CalledProcessError):  # an unrelated source may be broken
                    _run(["apt-get", "update"], scratch)
                _download(package, scratch)
            for archive in Path(scratch).glob("*.deb"):
                _run(["dpkg-deb", "-x", archive.name, "root"], scratch)
            # This fails if another test process has been faster.
            Path(scratch, "root").rename(folder)
    for path in folder.glob(pattern):
        return path
    name = pattern.rpartition("/")[2]
    pytest.skip(f"no {name}: apt install {package}, or name the program in WUKONG_{name.upper()}")


def library_variables(path: str) -> dict[str, str]:
    """Return the environment variables with which a program finds the libraries that were unpacked with it."""
    if not Path(path).is_relative_to(FOLDER):
        return {}
    return {"LD_LIBRARY_PATH": ":".join(map(str, Path(path).parents[1].glob("lib/*-linux-*")))}


def _download(package: str, folder: str) -> None:
    """Download a package, and its dependencies that aren't installed. Their names differ between releases of Debian."""
    plan = _run(["apt-get", "--simulate", "install", "--no-install-recommends", package], folder)
    # The line of an upgrade has the installed version, in square brackets, after the name.
    missing = re.findall(r"^Inst (\S+) \(", plan, re.MULTILINE)
    _run(["apt-get", "download", *{package, *missing}], folder)


def _run(command: list[str], folder: str) -> str:
    environment = download_environment()
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=100, check=True
    ).stdout
