"""Random accidents around the backup job. A restore has all that was saved, or refuses if there are two histories.

SEEDS=1-20 runs further seeds. RELEASE=0.7 runs them against that release, whose faults they should find.
"""

import json
import os
import random
import shutil
import subprocess
import sys
import time
import urllib.request
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.debian import program
from tests.support.forkserver import forkserver
from tests.support.released import COMMITS, released_program, text_of
from tests.support.server import ROOT, ServerProcess
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.ids import ChannelId, slot_of
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.limits import DAY_MS, HOUR_MS
from wukong.store.generations import slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore

pytestmark = [pytest.mark.timeout(900), pytest.mark.skipif(sys.platform != "linux", reason="the job is for Linux")]
FIRST, _, LAST = os.environ.get("SEEDS", "1").partition("-")
RELEASE = os.environ.get("RELEASE", "")
STEPS, KEEP, SLOTS, TOKEN = 12, 2, 2, "an-operator-s-token"
GROUPS = ("red", "green", "blue", "grey")


@dataclass(eq=False)
class Line:
    """The model of one cluster's life. Its `time` counts its backups and copies, and stands for its log position."""

    messages: list[str] = field(default_factory=list)
    parent: "Line | None" = None
    fork_time: int = 0
    time: int = 0
    is_retired: bool = False


@dataclass
class Saved:
    """The model of a backup, or of a copy of a data directory."""

    line: Line
    time: int
    messages: list[str]


class World:
    """A server, the directory of its backups, and a restic repository."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder, self.rng, self.backups = folder, random.Random(seed), folder / "backups"
        self.old, self.tested = released_program("0.7"), released_program(RELEASE) if RELEASE else ROOT
        self.saved: dict[str, Saved] = {}
        """By name, also backups that were deleted."""
        self.disks: list[tuple[Path, Saved]] = []
        self.snapshots: dict[Line, str] = {}
        """The last snapshot that each cluster's job has made."""
        self.nodes: list[ServerProcess] = []
        self.day = self.count = 0
        self.backups.mkdir()
        self._install_job()
        # Half of the sites begin with 0.7, whose log format stays in force.
        self.program = self.rng.choice((self.old, self.tested))
        self.node, self.line = self.new_node(), Line()
        self.node.start()

    def _install_job(self) -> None:
        name = "deploy/wukong-backup.sh"
        scripts = {
            "wukong-backup": text_of(COMMITS[RELEASE], name) if RELEASE else (ROOT / name).read_text(),
            # A full disk takes the small files of an incremental backup, but not the rows of a full one.
            "wukong": f'ulimit -S -f $FILE_LIMIT; PYTHONPATH={self.tested} exec {sys.executable} -P -m wukong "$@"',
            "restic": 'ulimit -f unlimited; [ $1 = backup ] && set -- "$@" --time "$NOW"\n'
            f'exec {program("restic", "restic")} "$@"',
        }
        for name, text in scripts.items():
            (self.folder / name).write_text(f"#!/bin/sh\n{text}\n")
            (self.folder / name).chmod(0o755)
        self.shell("restic", "init")

    def shell(self, *command: object, **variables: str) -> subprocess.CompletedProcess[str]:
        self.count += 1
        environment = {
            "PATH": f"{self.folder}:{os.defpath}",
            "HOME": str(self.folder),
            # The job's day does not change by itself during a test.
            "TZ": f"TEST{time.gmtime().tm_hour - 16}",
            "NOW": time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(1_600_000_000 + self.day * 86_400 + self.count)),
            "RESTIC_REPOSITORY": str(self.folder / "repository"),
            "RESTIC_PASSWORD": "secret",
            "KEEP_FULL_BACKUPS": str(KEEP),
            "KEEP_SNAPSHOTS": "1h",
            "WUKONG_TOKEN": TOKEN,
            "FILE_LIMIT": "unlimited",
        }
        arguments = list(map(str, command))
        return subprocess.run(arguments, env=environment | variables, capture_output=True, text=True, check=False)

    def wukong(self, *arguments: object, version: Path | None = None) -> tuple[int, str]:
        log = self.new_path("log")
        status = forkserver(version or self.program).start(list(map(str, arguments)), log).wait(90)
        return status, log.read_text()

    def must(self, *arguments: object, version: Path | None = None) -> None:
        status, output = self.wukong(*arguments, version=version)
        assert status == 0, output

    def new_path(self, name: str) -> Path:
        self.count += 1
        return self.folder / f"{name}-{self.count}"

    def new_node(self) -> ServerProcess:
        node = ServerProcess(self.new_path("node"), {"wukong": {"slotCount": SLOTS}, "managerToken": TOKEN})
        node.program = self.program
        self.nodes.append(node)
        return node

    def api(self) -> tuple[str, ...]:
        return "--api", self.node.http_url, "--token", TOKEN

    def restart(self, clock_error_ms: int = 0) -> None:
        self.node.stop()
        self.node.program = self.program
        self.node.before = (
            f"import time; real_ns = time.time_ns; time.time_ns = lambda: real_ns() + {clock_error_ms} * 10**6"
        )
        self.node.start()

    # -- the model

    def present(self) -> dict[str, Saved]:
        return {name: each for name, each in self.saved.items() if (self.backups / name).exists()}

    def newest(self, line: Line) -> str:
        return max((each.time, name) for name, each in self.present().items() if each.line is line)[1]

    def histories(self) -> list[Line]:
        """The lines with backups that are neither retired nor wholly continued by another."""
        lines = [line for line in dict.fromkeys(each.line for each in self.present().values()) if not line.is_retired]
        continued = [
            each.parent
            for each in lines
            if each.parent in lines and self.saved[self.newest(each.parent)].time <= each.fork_time
        ]
        return [line for line in lines if line not in continued]

    def capture(self) -> Saved:
        self.line.time += 1
        return Saved(self.line, self.line.time, list(self.line.messages))

    def note_backups(self, saved: Saved | None = None) -> list[str]:
        names = [each.name for each in self.backups.glob("*Z") if each.name not in self.saved]
        self.saved |= {name: saved or self.capture() for name in names}
        return names

    def full_count(self) -> int:
        return sum(not json.loads(each.read_text())["base"] for each in self.backups.glob("*/manifest.json"))

    def restored_messages(self, source: Path) -> list[str] | str:
        """The messages after a restore, or its error."""
        target = self.new_path("check")
        status, output = self.wukong("restore", source, "--data-dir", target, version=self.tested)
        if status:
            assert not target.exists()
            return output
        with closing(RocksStore(str(target / "store"))) as store:
            states = [State(slot, Overlay(store).view(slot_prefix(slot, 0))) for slot in range(SLOTS)]
            found = [
                messages_between(
                    states[slot_of(name, SLOTS)],
                    channel_part(ChannelId(2, name)),
                    is_cmd=False,
                    first=1,
                    last=999,
                    limit=999,
                )
                for name in GROUPS
            ]
        return sorted(message.client_msg_no for some in found for message in some)

    def check(self) -> None:
        histories, result = self.histories(), self.restored_messages(self.backups)
        if len(histories) == 1:
            assert result == self.saved[self.newest(histories[0])].messages, "the restore lacks what was saved"
            return
        assert "wukong backup retire" in result, "the restore has chosen between two histories"
        for line in histories:
            assert self.restored_messages(self.backups / self.newest(line)) == self.saved[self.newest(line)].messages

    # -- what the site does

    def write(self) -> None:
        for _ in range(self.rng.randint(1, 3)):
            self.count += 1
            body = {"from_uid": "ann", "channel_id": self.rng.choice(GROUPS), "channel_type": 2}
            size = 20_000 if not self.line.messages else 10
            body |= {"client_msg_no": f"{self.count:05}", "payload": list(self.rng.randbytes(size))}
            request = urllib.request.Request(
                f"{self.node.http_url}/message/send", json.dumps(body).encode(), {"token": TOKEN}
            )
            urllib.request.urlopen(request).close()
            self.line.messages.append(body["client_msg_no"])

    def job(self, *, is_daily: bool | None = None, **variables: str) -> subprocess.CompletedProcess[str]:
        if self.rng.random() < 0.5 if is_daily is None else is_daily:
            self.day += 1
            (self.backups / ".last-full-day").unlink(missing_ok=True)
        is_daily, full_count = not (self.backups / ".last-full-day").exists(), self.full_count()
        ends = {self.newest(line) for line in self.histories()}
        done = self.shell("wukong-backup", self.backups, WUKONG_API=self.node.http_url, **variables)
        report = done.stdout + done.stderr
        is_saved, histories = bool(self.note_backups()), self.histories()
        assert is_saved or variables, report
        for name in ends:
            line = self.saved[name].line
            assert line is self.line or line is self.line.parent or name in self.present(), (
                "another history has lost its end"
            )
        if len(histories) > 1:
            assert done.returncode or RELEASE, report
        elif not variables:
            assert done.returncode == 0 or "the repository has" in done.stderr, report
            assert not is_daily or self.full_count() == min(KEEP, full_count + 1), report
        if is_saved:
            snapshots = json.loads(self.shell("restic", "snapshots", "--json").stdout)
            self.snapshots[self.line] = max(snapshots, key=lambda each: each["time"])["id"]
        return done

    def switch_to_restored(self, source: Path, saved: Saved) -> None:
        self.node, self.line = self.new_node(), Line(list(saved.messages), saved.line, saved.time)
        self.must("restore", source, "--data-dir", self.node.data_dir)
        self.node.start()

    def retire_others(self, line: Line) -> None:
        while others := [each for each in self.histories() if each is not line]:
            self.must("backup", "retire", self.backups / self.newest(others[0]))
            others[0].is_retired = True

    def recover(self, line: Line) -> None:
        """Restore the directory, and take a backup, as the manual says."""
        self.node.kill()
        self.check()
        self.retire_others(line)
        self.switch_to_restored(self.backups, self.saved[self.newest(line)])
        self.must("backup", self.backups, *self.api())
        self.note_backups()

    def run_empty_server(self) -> None:
        self.node.kill()
        self.node, self.line = self.new_node(), Line()
        self.node.start()
        for _ in range(self.rng.randint(1, KEEP)):
            self.job(is_daily=True)

    # -- steps

    def hour(self) -> None:
        self.job()

    def backup_of_0_7(self) -> None:
        self.must("backup", self.backups, *self.api(), *self.rng.choice(([], ["--incremental"])), version=self.old)
        self.note_backups()

    def wrong_clock(self) -> None:
        self.restart(self.rng.choice((8 * HOUR_MS, -8 * HOUR_MS, 400 * DAY_MS)))
        self.write()
        self.job()
        self.restart()

    def full_disk(self) -> None:
        self.job(is_daily=False)
        count = len(self.saved)
        self.write()
        assert self.job(is_daily=True, FILE_LIMIT="16").returncode
        assert len(self.saved) == count + 1 or RELEASE, "the hour's changes were not saved"

    def purge(self) -> None:
        self.must("purge", "--yes", *self.api())
        self.job(is_daily=False)

    def stale_disk(self) -> None:
        self.node.stop()
        self.disks.append((Path(shutil.copytree(self.node.data_dir, self.new_path("disk"))), self.capture()))
        self.node.start()
        self.write()
        if self.rng.random() < 0.7:
            self.job()
        path, saved = self.rng.choice([each for each in self.disks if each[1].line is self.line])
        self.must("backup", self.backups, "--data", path)
        self.note_backups(saved)

    def lost_volume(self) -> None:
        real = self.line
        self.run_empty_server()
        self.recover(real)

    def lost_machine(self) -> None:
        self.job()
        real, snapshot = self.line, self.snapshots[self.line]
        shutil.rmtree(self.backups)
        self.backups.mkdir()
        self.run_empty_server()
        done = self.shell("restic", "restore", snapshot, "--target", self.backups)
        assert done.returncode == 0, f"the last snapshot of the real server is gone: {done.stderr}"
        self.recover(real)

    def rehearsal(self) -> None:
        """A restore is tried out on a spare machine, whose job writes into the same directory by mistake."""
        real_node, real = self.node, self.line
        self.switch_to_restored(self.backups, self.saved[self.newest(real)])
        self.write()
        for _ in range(self.rng.randint(1, KEEP)):
            self.job(is_daily=True)
        self.node.kill()
        self.node, self.line = real_node, real
        self.job()
        self.check()
        self.retire_others(real)

    def restore_of_an_earlier_backup(self) -> None:
        self.node.kill()
        name = self.rng.choice([name for name, each in self.present().items() if each.line is self.line])
        self.switch_to_restored(self.backups / name, self.saved[name])
        self.job()
        self.check()
        self.retire_others(self.line)

    def begin(self) -> None:
        """Take the first backups, and upgrade a site that has 0.7, perhaps after a restore by that version."""
        self.write()
        self.backup_of_0_7()
        if self.program != self.tested:
            if self.rng.random() < 0.5:
                self.recover(self.line)
            self.program = self.tested
            self.restart()


STEP_KINDS = (
    *(World.hour, World.backup_of_0_7, World.wrong_clock, World.full_disk, World.purge, World.stale_disk),
    *(World.lost_volume, World.lost_machine, World.rehearsal, World.restore_of_an_earlier_backup),
)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(FIRST), int(LAST or FIRST) + 1))
def test_a_restore_has_all_that_was_saved_and_the_job_deletes_only_what_is_replaced(tmp_path: Path, seed: int) -> None:
    world = World(tmp_path, seed)
    try:
        world.begin()
        steps = [*STEP_KINDS, *world.rng.choices(STEP_KINDS, k=STEPS - len(STEP_KINDS))]
        for step in world.rng.sample(steps, STEPS):
            print(f"seed {seed}: {step.__name__}")
            world.write()
            step(world)
            world.check()
    finally:
        for node in world.nodes:
            node.kill()
