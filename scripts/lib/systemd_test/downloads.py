"""The base system and all packages of the test, fetched with this machine's settings of apt, pip and micromamba."""

import json
import os
import platform
import shutil
import subprocess
import sys
import tomllib
import zlib
from pathlib import Path

RELEASES = {12: ("bookworm", "3.11"), 13: ("trixie", "3.13")}
"""The suite and the Python version of each Debian release."""
BASE_PACKAGES = "systemd,systemd-sysv,dbus,ca-certificates,curl,openssl,iproute2,procps"
"""The packages that the image of a cloud server has."""
UV_PYTHON = "3.14"


class Downloads:
    """A directory that can be kept between runs. Each method fetches only what is missing."""

    def __init__(self, cache: Path, release: int) -> None:
        self.release = release
        self._suite, self.debian_python = RELEASES[release]
        directory = cache / self._suite
        self.base = directory / "debian"
        self.debs = directory / "debs"
        self.wheels = directory / "wheels"
        self.python = directory / "python"
        self.log = directory / "downloads.log"
        directory.mkdir(parents=True, exist_ok=True)

    def _run(self, *command: str | Path, **variables: str) -> None:
        with self.log.open("a") as log:
            if subprocess.run(command, stdout=log, stderr=log, env=os.environ | variables, check=False).returncode:
                raise RuntimeError(f"{command[0]} has failed:\n{self.log.read_text()[-2000:]}")

    def fetch_base(self) -> None:
        if not self.base.exists():
            unfinished = self.base.with_suffix(".unfinished")
            shutil.rmtree(unfinished, ignore_errors=True)
            self._run("debootstrap", "--variant=minbase", f"--include={BASE_PACKAGES}", self._suite, unfinished)
            unfinished.rename(self.base)
        for deb in (self.base / "var/cache/apt/archives").glob("*.deb"):
            deb.unlink()
        (self.base / "etc/apt/sources.list.d/security.list").write_text(
            f"deb http://deb.debian.org/debian-security {self._suite}-security main\n"
        )

    def fetch_debs(self, groups: list[list[str]]) -> None:
        """Fetch what `apt install` needs on the base system for each group of packages."""
        (self.debs / "partial").mkdir(parents=True, exist_ok=True)
        settings = {
            "Dir": self.base,
            "Dir::State::status": self.base / "var/lib/dpkg/status",
            "Dir::Cache::archives": self.debs,
            "APT::Sandbox::User": "root",
            "APT::Install-Recommends": "true",
        }
        apt = ["apt-get", "--yes", *(f"--option={name}={value}" for name, value in settings.items())]
        self._run(*apt, "update")
        for packages in groups:
            self._run(*apt, "install", "--download-only", *packages)

    def fetch_wheels(self, project: Path, python: str, *further: str) -> None:
        """Fetch the locked dependencies of a checkout for a version of Python, and the tools that build it."""
        settings = tomllib.loads((project / "pyproject.toml").read_text())
        extras = settings["project"]["optional-dependencies"]
        wanted = [*settings["project"]["dependencies"], *extras.get("locked", ()), *further]
        inputs = repr([python, wanted, settings["build-system"], (project / "requirements.lock").read_text()])
        stamp = self.wheels / f".fetched-{zlib.crc32(inputs.encode()):x}"
        if stamp.exists():
            return
        pip, folder = [sys.executable, "-m", "pip", "--quiet"], str(self.wheels)
        target = ["--python-version", python, "--only-binary", ":all:", "--find-links", folder]
        locked = ["--constraint", str(project / "requirements.lock"), *wanted]
        # For another Python version, pip can only download wheels, so first build those that PyPI lacks.
        self._run(*pip, "wheel", "--use-pep517", "--wheel-dir", folder, *locked)
        self._run(*pip, "download", "--dest", folder, *target, *locked)
        self._run(*pip, "download", "--dest", folder, *target, *settings["build-system"]["requires"])
        stamp.touch()

    def fetch_python(self) -> None:
        """Pack conda-forge's Python for uv, whose own download site many build machines can't reach."""
        if (index := self.python / "downloads.json").exists():
            return
        shutil.rmtree(self.python, ignore_errors=True)
        files = self.python / "python"
        # With this prefix, OpenSSL reads /etc/ssl, as it does in uv's own builds.
        self._run("scripts/install-conda-python", files, "--relocate-prefix", "/etc")
        # It has an absolute link, which uv refuses to unpack.
        shutil.rmtree(files / "ssl")
        version = subprocess.check_output([files / "bin/python", "--version"], text=True).split()[1]
        self._run("tar", "--create", "--remove-files", "--file", f"{files}.tar", "--directory", self.python, files.name)
        build = {
            "name": "cpython",
            "arch": {"family": platform.machine(), "variant": None},
            "os": "linux",
            "libc": "gnu",
            **dict(zip(("major", "minor", "patch"), map(int, version.split(".")), strict=True)),
            "url": "file:///mnt/python/python.tar",
        }
        index.write_text(json.dumps({f"cpython-{version}-linux-{platform.machine()}-gnu": build}))

    def build_wheel(self, project: Path) -> Path:
        """Build a wheel on this machine. That of 0.16 gets no compiled codec."""
        self._run(sys.executable, "-m", "uv", "build", "--wheel", "--python", sys.executable, project, CARGO="/missing")
        (wheel,) = project.glob("dist/*.whl")
        return wheel
