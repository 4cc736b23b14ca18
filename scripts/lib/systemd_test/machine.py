"""A fresh Debian system that runs under systemd-nspawn, without a network."""

import os
import resource
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from scripts.lib.systemd_test.downloads import Downloads

BOOT_TIMEOUT_S = 120
COMMAND_TIMEOUT_S = 1200
_ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME": "/root",
    "SYSTEMD_PAGER": "",
    "TERM": "dumb",  # keeps progress bars out of the output
    "LANG": "C.UTF-8",
    "DEBIAN_FRONTEND": "noninteractive",
}
# The downloads take the place of the registries.
_OFFLINE_SETTINGS = {
    "etc/apt/apt.conf.d/offline": 'APT::Get::Assume-Yes "true";\nBinary::apt::APT::Keep-Downloaded-Packages "true";\n',
    "etc/hosts": "127.0.0.1 localhost im.example.com shop.example.com blog.example.com vault.example.com\n",
    "etc/dpkg/dpkg.cfg.d/quick": "force-unsafe-io\n",
    "etc/pip.conf": "[global]\nno-index = true\nfind-links = /mnt/wheels\n",
    "etc/uv/uv.toml": """\
no-index = true
find-links = ["/mnt/wheels"]
python-downloads-json-url = "file:///mnt/python/downloads.json"
""",
}


class Failed(Exception):
    """A command or a check has failed."""


def _own_cgroups() -> list[Path]:
    """Return this process's control groups in the hierarchies in which systemd keeps track of processes."""
    top = Path("/sys/fs/cgroup")
    mounts = {"": top / "unified" if (top / "unified").exists() else top, "name=systemd": top / "systemd"}
    rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return [mounts[name] / path.lstrip("/") for _, name, path in rows if name in mounts]


class Machine:
    def __init__(self, root: Path, downloads: Downloads) -> None:
        self.root = root
        self._downloads = downloads
        self._nspawn: subprocess.Popen[bytes] | None = None
        self._init_pid = 0
        # Otherwise the systems of two runs would share their services' groups, and stop each other's processes.
        self._cgroups = [each / f"wukong-{root.name}-{os.getpid()}" for each in _own_cgroups()]

    def write(self, name: str, text: str) -> None:
        """Append to a file, whose name is relative to the system's root."""
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.root / name).open("a") as file:
            file.write(text)

    def copy_in(self, source: Path, name: str) -> str:
        """Copy a file or a directory to /srv/NAME, and return that path."""
        (self.root / "srv" / name).parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["cp", "--archive", source, self.root / "srv" / name], check=True)
        return f"/srv/{name}"

    def boot(self) -> None:
        downloads, log = self._downloads, self.root.with_suffix(".log")
        paths = [shlex.quote(str(each)) for each in self._cgroups]
        joins = "".join(f"mkdir -p {path}; echo $$ >{path}/cgroup.procs; " for path in paths)
        command = [
            *("bash", "-ec", f'{joins}exec "$@"', "bash"),
            *("systemd-nspawn", "--boot", "--directory", str(self.root), "--private-network", "--console=read-only"),
            # These let it run on a host without systemd.
            *("--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", "--timezone=off"),
            f"--bind={downloads.debs}:/var/cache/apt/archives",
            *(f"--bind-ro={each}:/mnt/{each.name}" for each in (downloads.wheels, downloads.python)),
        ]
        with log.open("ab") as output:
            self._nspawn = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        deadline = time.monotonic() + BOOT_TIMEOUT_S
        while self._nspawn.poll() is None and time.monotonic() < deadline:
            with suppress(Failed, psutil.Error):
                for child in psutil.Process(self._nspawn.pid).children():
                    # Only then has the child left the host's root directory.
                    if child.name() == "systemd":
                        self._init_pid = child.pid
                        self.run("[[ $(systemctl is-system-running) =~ running|degraded ]]")
                        return
            time.sleep(0.5)
        raise Failed(f"the test container did not boot; the end of its log:\n{log.read_text(errors='replace')[-2000:]}")

    def run(
        self, script: str, directory: str = "/root", *, succeeds: bool = True, timeout_s: int = COMMAND_TIMEOUT_S
    ) -> str:
        """Run commands as root until one fails, and return their output."""
        shell = ["bash", "-o", "pipefail", "-ec", f"cd {directory}\n{script}"]
        done = subprocess.run(
            ["nsenter", "--all", "--root", "--wd", f"--target={self._init_pid}", *shell],
            env=_ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        if (done.returncode == 0) != succeeds:
            raise Failed(
                "these commands ended with the unexpected exit status "
                f"{done.returncode}:\n{script}\nOutput:\n{done.stdout[-4000:]}"
            )
        return done.stdout

    def run_and_agree(self, script: str, directory: str = "/root") -> str:
        """Run commands in a terminal, and answer their question with yes."""
        return self.run(f"echo y | script -qec {shlex.quote(f'bash -ec {shlex.quote(script)}')} /dev/null", directory)

    def reboot(self) -> None:
        assert self._nspawn is not None
        with suppress(Failed):  # the shutdown may end the command
            self.run("systemctl reboot")
        self._nspawn.wait(BOOT_TIMEOUT_S)
        self.boot()

    def stop(self) -> None:
        if self._nspawn is not None:
            self._nspawn.terminate()
            try:
                self._nspawn.wait(BOOT_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                psutil.Process(self._init_pid).kill()
                self._nspawn.wait()
        for cgroup in self._cgroups:
            for directory, _, _ in os.walk(cgroup, topdown=False):
                with suppress(OSError):
                    os.rmdir(directory)


@contextmanager
def fresh_machine(root: Path, downloads: Downloads) -> Iterator[Machine]:
    """Boot a copy of the base system, and delete it afterwards. A failure gets the end of its journal as a note."""
    machine = Machine(root, downloads)
    try:
        subprocess.run(["cp", "--archive", downloads.base, root], check=True)
        for name, text in _OFFLINE_SETTINGS.items():
            machine.write(name, text)
        if (limit := resource.getrlimit(resource.RLIMIT_NOFILE)[1]) < 100_000:
            # nginx would fail to set its worker_rlimit_nofile above the host's limit, and stay at 1,024.
            machine.write("etc/systemd/system/nginx.service.d/limit.conf", f"[Service]\nLimitNOFILE={limit}\n")
        machine.boot()
        try:
            yield machine
        except Failed as failure:
            with suppress(Failed):
                failure.add_note(machine.run("journalctl --lines 25 --no-pager"))
            raise
    finally:
        machine.stop()
        shutil.rmtree(root, ignore_errors=True)
