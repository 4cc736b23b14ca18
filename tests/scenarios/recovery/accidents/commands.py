"""The commands of an operator's shell: `wukong` of any version, and restic."""

import base64
import hashlib
import itertools
import json
import os
import re
import subprocess
import time
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.debian import program
from tests.support.forkserver import Forked, forkserver
from tests.support.released import released_program
from tests.support.second_user import BECOME_NOBODY
from tests.support.server import ROOT

TOKEN = "an-operator-s-token"
KEEP_COUNT = 2
_PRELOADED = (
    "wukong.cli.main",
    *(f"wukong.cli.backup.{name}" for name in ("command", "job", "new_cluster", "restore")),
)

# An empty repository with the password "secret". `restic init` makes a key that is slow to open, for each command.
_RESTIC_CONFIG = (
    "kBpkIew3h9TyIU9qgMhGCTkcFyCxTlT6HJAZyNv/TiZAlHscC6cckDCiSDie3sYBCyc6kyIM7R1xQ+KM9LQSR2RoscLwPSbxBXoZZRnK50v0"
    "NMvFCNNX+KBYrWQwxuGMGijDnR4tfMjIL5ZIRbjPL3+TqeYimMMPmmptPRfYNmmt1AURoAPusxTTzumchPCo4/DGgERLGzolTu4="
)
_RESTIC_KEY = {
    "kdf": "scrypt",
    "N": 128,
    "r": 1,
    "p": 1,
    "salt": "R5hw6RbDrm0g85gXYPsftr8XcZAKGwHag+VzPpltdS+odfed/pOyaFJD1GosXTACmT3FmRcyLtWv5FsC3I96wQ==",
    "data": (
        "xvN6Uvq649u4BP1gjQIkTsaVf+ZRWgABAqMbVLR/IO9TXSsOmrJiJjXOAtPXZwd+HDOCCP5jvzBSH0B9A0ku7xQwU2ohHS0Sp2Sy"
        "r2qOj83DQchmrbvOKKy2POPznpvFGLzkGu5D/ec9H34KIVAr309Bj4Fsm0DoZu4G3PCcqk+ixYKj/SmybLmg0CBujR8PhKO3boBK"
        "KcjDWO9pAEMI/A=="
    ),
}


class Done(NamedTuple):
    """A command that has ended. output: stdout and stderr."""

    status: int
    stdout: str
    output: str

    @property
    def json(self) -> Any:
        return json.loads(self.stdout)

    @property
    def lists_histories(self) -> bool:
        return bool(self.status) and "wukong backup retire" in self.output

    @property
    def reports_divergence(self) -> bool:
        return bool(self.status) and "the restic repository has diverged" in self.output

    def commands_after(self, words: str) -> list[str]:
        """The commands that the output recommends: the rest of each line that has these words and a colon."""
        return list(dict.fromkeys(re.findall(f"{words}: (.*)", self.output)))


class Shell:
    """Runs commands with the job's settings. day: the number of days that have passed for restic."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._numbers = folder, itertools.count(1)
        self.day = 0
        self.is_nobody = False
        """Whether `wukong` runs as the second user."""
        self.variables = {
            "PATH": f"{folder}:{os.defpath}",
            "HOME": str(folder),
            "TMPDIR": str(folder / "tmp"),
            # The job's day does not change by itself during a test.
            "TZ": f"TEST{time.gmtime().tm_hour - 16}",
            "COLUMNS": "1000",
            "RESTIC_REPOSITORY": str(folder / "repository"),
            "RESTIC_PASSWORD": "secret",
            "KEEP_FULL_BACKUPS": str(KEEP_COUNT),
            "KEEP_SNAPSHOTS": "1h",
            "WUKONG_TOKEN": TOKEN,
        }
        (folder / "tmp").mkdir()
        (folder / "tmp").chmod(0o1777)
        script = 'ulimit -f unlimited; [ $1 = backup ] && set -- "$@" --time "$NOW"'
        (folder / "restic").write_text(f'#!/bin/sh\n{script}\nexec {program("restic", "restic")} "$@"\n')
        (folder / "restic").chmod(0o755)
        key = json.dumps(_RESTIC_KEY).encode()
        (folder / "repository/keys").mkdir(parents=True)
        (folder / "repository/keys" / hashlib.sha256(key).hexdigest()).write_bytes(key)
        (folder / "repository/config").write_bytes(base64.b64decode(_RESTIC_CONFIG))

    def new_path(self, name: str) -> Path:
        return self._folder / f"{name}-{next(self._numbers)}"

    def next_time(self) -> str:
        return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(1_600_000_000 + self.day * 86_400 + next(self._numbers)))

    def start(self, version: Path, arguments: tuple[object, ...], log: Path, limit_bytes: int = -1) -> Forked:
        """Start `wukong`. limit_bytes: the largest file that it can write, which stands in for a full disk."""
        # restic lists snapshots of the same time in any order, so a copy that overtakes this command's uses EARLIER.
        variables = self.variables | {"EARLIER": self.next_time(), "NOW": self.next_time()}
        before = (
            f"import os, resource, time; os.environ.update({variables!r}); time.tzset()\n"
            f"resource.setrlimit(resource.RLIMIT_FSIZE, ({limit_bytes}, -1))\n"
        ) + BECOME_NOBODY * self.is_nobody
        if version == ROOT:
            # The servers' clocks don't follow `day`, so each full backup stands for a day.
            before = f"import wukong.backup.prune as p; p._first_of_each_day = lambda numbers, *_: numbers\n{before}"
        modules = () if version == released_program("0.7") else _PRELOADED
        return forkserver(version, *modules).start(
            list(map(str, arguments)), log, before, errors=log.with_suffix(".errors")
        )

    def wukong(self, version: Path, *arguments: object, limit_bytes: int = -1) -> Done:
        log = self.new_path("command")
        status = self.start(version, arguments, log, limit_bytes).wait(180)
        stdout = log.read_text()
        line = " ".join(map(str, arguments)).replace(f"{self._folder}/", "")
        print(f"    wukong {line} -> {status}")
        return Done(status, stdout, log.with_suffix(".errors").read_text() + stdout)

    def restic(self, *arguments: object) -> Done:
        return self._run(["restic", *map(str, arguments)])

    def paste(self, line: str) -> None:
        """Run a command that a message has recommended."""
        print(f"    {line}")
        done = self._run(["sh", "-ec", line])
        assert done.status == 0, done.output

    def _run(self, command: list[str]) -> Done:
        done = subprocess.run(command, env=self.variables, capture_output=True, errors="replace", check=False)
        return Done(done.returncode, done.stdout, done.stdout + done.stderr)
