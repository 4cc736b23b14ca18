"""A site: its cluster, its backups and their copies, and what its users and its operator do. Each action is checked."""

import itertools
import random
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from tests.scenarios.recovery.accidents import oracle
from tests.scenarios.recovery.accidents.cluster import USERS, Cluster, wait_until
from tests.scenarios.recovery.accidents.commands import KEEP_COUNT, Done, Shell
from tests.scenarios.recovery.accidents.history import (
    GROUPS,
    File,
    History,
    changes_of,
    continues,
    live_files,
    readable_messages,
)
from tests.scenarios.recovery.accidents.record import Record, Saved
from tests.scenarios.recovery.accidents.stores import Bucket, Directory, Store
from tests.support import second_user
from tests.support.released import released_program
from tests.support.seaweed import Seaweed
from tests.support.server import ROOT
from wukong.cli.backup.conflicts import fetch_command

FIRST_MESSAGE_BYTES = 20_000
FILE_SIZES_BYTES = (300, 200_000)


class Snapshot(NamedTuple):
    """A snapshot of all machines. folder: has `backups`, and `files` if those are on a machine's own disk."""

    cluster: Cluster
    history: History
    folder: Path
    disks: list[Path]
    retired: frozenset[Saved]


class Copy(NamedTuple):
    """A snapshot in restic's repository."""

    id: str
    retired: frozenset[Saved]


class Site:
    """seaweed: has the files, or None for a directory."""

    def __init__(self, folder: Path, seed: int, node_count: int, seaweed: Seaweed | None) -> None:
        self.rng, self.shell = random.Random(seed), Shell(folder)
        self._node_count, self._seaweed = node_count, seaweed
        self.backups = folder / "backups"
        self.backups.mkdir()
        self.record = Record(self.backups)
        self._clusters: list[Cluster] = []
        self._numbers = itertools.count(1)
        self.cluster = self.new_cluster()
        self.installation = self.cluster.history
        """The beginning of each history that is not of a server that has started empty by accident."""
        self.snapshot: Snapshot | None = None
        self._copies: list[Copy] = []
        self.may_have_diverged = False
        """Whether a second history has been copied to the repository. Otherwise the job must raise no alarm."""
        self.has_obstacles = False
        """Whether the directory has files that the job cannot use."""

    def new_store(self) -> Store:
        path = self.shell.new_path("files")
        return Bucket(self._seaweed, f"{path.parent.name}/{path.name}") if self._seaweed else Directory(path)

    def new_cluster(self) -> Cluster:
        self._clusters.append(Cluster(self.shell.new_path("cluster"), self._node_count, self.new_store()))
        return self._clusters[-1]

    def close(self) -> None:
        for cluster in self._clusters:
            cluster.kill()

    def wukong(self, *arguments: object) -> Done:
        return self.shell.wukong(ROOT, *arguments)

    def must(self, *arguments: object) -> None:
        done = self.wukong(*arguments)
        assert done.status == 0, done.output

    def _copies_files(self, version: Path) -> bool:
        return version == ROOT or (version == released_program("0.8") and not self._seaweed)

    # -- users

    def chat(self) -> None:
        """Send a few messages, some with files, and perhaps erase a user's messages in a group."""
        rng, cluster = self.rng, self.cluster
        if (messages := readable_messages(cluster.history)[1:]) and rng.random() < 0.4:
            chosen = rng.choice(messages)
            cluster.erase(chosen.group, chosen.uid)
        if not changes_of(cluster.history):
            # This message is never erased, so the rows are larger than the logs of an hour.
            cluster.send(GROUPS[0], "host", f"text {next(self._numbers)}", rng.randbytes(FIRST_MESSAGE_BYTES), None)
        for _ in range(rng.randint(1, 4)):
            size_bytes = rng.choice((0, *FILE_SIZES_BYTES))
            data = rng.randbytes(size_bytes) if size_bytes and cluster.has_files else None
            cluster.send(rng.choice(GROUPS), rng.choice(USERS), f"text {next(self._numbers)}", b"", data)

    # -- backups

    def job(self, *, is_daily: bool, limit_bytes: int = -1) -> Done:
        """Run the job, which has to save the messages whatever else fails. limit_bytes: see `Shell.start`."""
        record, stamp = self.record, self.backups / ".last-full-day"
        if is_daily:
            self.shell.day += 1
            stamp.unlink(missing_ok=True)
        is_daily, full_count = not stamp.exists(), sum(each.is_full for each in record.present())
        holdings, is_damaged = oracle.Holdings(record), any(each.is_damaged for each in record.present())
        done = self._back_up(ROOT, "job", self.backups, limit_bytes=limit_bytes)
        holdings.check_kept(done)
        assert self.may_have_diverged or not done.reports_divergence, f"a false alarm:\n{done.output}"
        if self.has_obstacles or done.reports_divergence:
            assert done.status, done.output
        elif oracle.has_conflict(record):
            # On a failure, a restore first shows whether that loses messages.
            assert done.status, f"the job succeeds with two histories:\n{done.output}\n{self.try_restore().output}"
        elif len(record.ends()) == 1 and limit_bytes < 0 and not is_damaged and not self._has_harmed_files():
            assert done.status == 0 or "the restic repository has" in done.output, done.output
            kept_count = sum(each.is_full for each in record.present())
            assert not is_daily or kept_count == min(KEEP_COUNT, full_count + 1), done.output
        assert "copied the directory with restic" in done.output, done.output
        self._review_copies()
        return done

    def list_snapshots(self) -> list[dict[str, Any]]:
        """The snapshots in restic's repository, oldest first."""
        return sorted(self.shell.restic("snapshots", "--json", "--no-lock").json, key=lambda each: each["time"])

    def _review_copies(self) -> None:
        """Note the job's last copy. Once the real server runs again, delete those of an empty one, as the job asks."""
        *earlier, last = self.list_snapshots()
        self._copies.append(Copy(last["id"], frozenset(self.record.retired)))
        own_tag = next(each for each in last["tags"] if each.startswith("installation="))
        foreign = [each["id"] for each in earlier if own_tag not in each["tags"]]
        if foreign and continues(self.cluster.history, self.installation):
            assert self.shell.restic("forget", *foreign).status == 0

    def copy_elsewhere(self) -> Copy:
        """Run the job, and return the copy that it has made."""
        self.job(is_daily=False)
        self.replace_damaged_backup()
        return self._copies[-1]

    def fetch(self, copy: Copy) -> None:
        self.shell.paste(fetch_command(copy.id, self.backups))
        self.record.retired |= copy.retired

    def resolve_divergence(self, lost: History) -> None:
        """Expect the job to notice that the last copy has changes which the directory lacks, and take its steps."""
        other, self.may_have_diverged = self._copies[-1], True
        times = {each["time"] for each in self.list_snapshots() if other.id == each["id"]}
        for is_daily in (self.rng.random() < 0.5, True):
            done = self.job(is_daily=is_daily)
            if not done.reports_divergence:
                missing = changes_of(lost) - changes_of(self.cluster.history)
                restored = self.try_restore(source=self.fetch_newest()).output
                raise AssertionError(f"no alarm, and the newest snapshot lacks {missing}:\n{done.output}\n{restored}")
        assert times <= {each["time"] for each in self.list_snapshots()}, "the other history has expired"
        (fetch,) = done.commands_after("Fetch the other branch")
        assert other.id[:8] in fetch, done.output
        for line in (fetch, *done.commands_after("Clear this error")):
            self.shell.paste(line)
        self.record.retired |= other.retired
        self.may_have_diverged = False

    def fetch_newest(self) -> Path:
        """Fetch the newest snapshot into a new directory, as an operator does who has lost the machine."""
        target = self.shell.new_path("fetched")
        assert self.shell.restic("restore", "latest", "--tag", "wukong", "--target", target).status == 0
        return target

    @contextmanager
    def job_as_second_user(self) -> Iterator[None]:
        """Give the backups and the repository to the second user, who runs `wukong` in the block."""
        cache = self.shell.new_path("cache")
        cache.mkdir()
        paths = self.backups, Path(self.shell.variables["RESTIC_REPOSITORY"]), cache
        second_user.give_to(second_user.NOBODY, *paths)
        self.shell.variables["RESTIC_CACHE_DIR"], self.shell.is_nobody = str(cache), True
        yield
        self.shell.is_nobody = False
        second_user.give_to(0, *paths)

    def back_up_as_root(self, *options: str) -> None:
        self.shell.is_nobody = False
        self.back_up_by_hand(*options)
        self.shell.is_nobody = True

    def back_up_by_hand(self, *options: str) -> None:
        """Take a backup with the cluster's own version."""
        version = self.cluster.program
        if version != ROOT:
            # After a backup of 0.8 that has left a bucket out, the job needs this to go on copying it.
            self.shell.variables["BACKUP_FILES"] = "true"
        done = self._back_up(version, self.backups, *options)
        assert done.status == 0 or self._has_harmed_files(), done.output

    def _has_harmed_files(self) -> bool:
        return self.cluster.unharmed_files() != live_files(self.cluster.history)

    def _back_up(self, version: Path, *arguments: object, limit_bytes: int = -1) -> Done:
        fetchable = self.cluster.unharmed_files()
        if any(0 <= limit_bytes < len(each.data) for each in fetchable):
            fetchable = []
        done = self.shell.wukong(version, "backup", *arguments, *self.cluster.api, limit_bytes=limit_bytes)
        self._check_backup(self.cluster.mark(), fetchable if self._copies_files(version) else None, done)
        return done

    def back_up_disks(self, disks: list[Path], history: History, store: Store) -> None:
        options = [part for disk in disks for part in ("--data", disk)]
        done = self.wukong("backup", self.backups, *options, *store.backup_options)
        fetchable = [each for each in live_files(history) if store.has(each)]
        self._check_backup(history, fetchable if isinstance(store, Directory) else None, done)

    def _check_backup(self, history: History, fetchable: list[File] | None, done: Done) -> None:
        """Record a command's backup. fetchable: the files that it must have, or None if it copies no files."""
        added = self.record.add_new(history)
        assert added, f"the messages were not saved:\n{done.output}"
        if fetchable is not None:
            oracle.check_saved_files(self.record, added[-1], fetchable, done)

    def replace_damaged_backup(self) -> bool:
        """Take a full backup if damage has left no way to the cluster's last one. Returns whether it has."""
        own = [each for each in self.record.present() if continues(self.cluster.history, each.history)]
        is_needed = not max(own, key=lambda each: len(each.history)).has_intact_way
        if is_needed:
            self.job(is_daily=True)
        return is_needed

    # -- restores

    def _restore(self, source: Path, data_dirs: list[Path]) -> Done:
        nodes = [part for number, path in enumerate(data_dirs, 1) for part in ("--data-dir", path, "--node-id", number)]
        return self.wukong("restore", source, *nodes, "--files-dir", self.shell.new_path("files"), "--json")

    def try_restore(self, backup: Saved | None = None, source: Path | None = None) -> Done:
        """Restore a backup, or else the directory or a copy of it, and compare the result with the record."""
        target = self.shell.new_path("trial")
        done = self._restore(backup.path if backup else source or self.backups, [target])
        if target.exists():
            history = backup.history if backup else oracle.complete_history(self.record, done)
            oracle.check_restored(self.record, history, target, done)
            shutil.rmtree(target)
        elif backup:
            assert done.status and not backup.has_intact_way, done.output
        else:
            oracle.check_refusal(self.record, done)
        return done

    def start_restored(self, backup: Saved, bucket: Store | None = None) -> None:
        """Go on with a new cluster from a backup. bucket: one that it adopts, instead of filling an empty one."""
        self.cluster = cluster = self.new_cluster()
        done = self._restore(backup.path, [node.data_dir for node in cluster.nodes])
        assert cluster.nodes[-1].data_dir.exists(), done.output
        oracle.check_restored(self.record, backup.history, cluster.nodes[-1].data_dir, done)
        cluster.history = backup.history
        if not self._seaweed:
            cluster.store = Directory(Path(done.json["files"]["dir"]))
        elif bucket and live_files(backup.history):
            cluster.store = bucket
        cluster.start()
        if self._seaweed and cluster.has_files:
            wait_until(lambda: "unclaimed" not in cluster.store_problems(), "the claim of the file store")
            self.must("files", "adopt", "--yes", *(() if cluster.store is bucket else ("--force",)), *cluster.api)
        if self._seaweed or done.status:
            self.repair_files()
        cluster.check_downloads(cluster.unharmed_files())

    def start_with_same_files(self, backup: Saved) -> None:
        """Go on with a new single server from a backup. It adopts the file store of the old one."""
        store, cluster = self.cluster.store, self.new_cluster()
        self.cluster, cluster.store, cluster.history = cluster, store, backup.history
        self.must("restore", backup.path, "--data-dir", cluster.nodes[0].data_dir, "--node-id", 1, "--without-files")
        cluster.start()
        if cluster.has_files:
            wait_until(lambda: "unclaimed" not in cluster.store_problems(), "the claim of the file store")
            self.must("files", "adopt", "--yes", *cluster.api)
            wait_until(lambda: cluster.store_problems() == {""}, "the file store")

    def recover(self, backup: Saved) -> None:
        """Replace the cluster with a restored one, and take a full backup."""
        self.cluster.kill()
        self.start_restored(backup, self.rng.choice((self.cluster.store, None)))
        self.back_up_by_hand()

    def repair_files(self) -> None:
        """Repair the files from the backups, and give up the others."""
        cluster = self.cluster
        if not cluster.has_files:
            return
        wait_until(lambda: cluster.store_problems() == {""}, "the file store")
        files = live_files(cluster.history)
        expected = [each for each in files if cluster.store.has(each) or self.record.has_copy(each)]
        done = self.wukong("files", "check", "--repair", self.backups, "--delete-extra", "--yes", *cluster.api)
        cluster.check_downloads(expected)
        lost = [each for each in files if not cluster.store.has(each)]
        assert bool(done.status) == bool(lost), done.output
        for file in lost:
            cluster.delete(file)

    def choose_history(self, refusal: Done) -> None:
        """Keep one of the histories that a restore has listed, retire the others, and go on with that one."""
        listed = self.record.named_in(refusal.output)
        sides = [each for each in self.record.ends() if each.has_intact_way]
        for side in sides:
            self.try_restore(side)
        kept = self.rng.choice([each for each in sides if continues(each.history, self.installation)])
        print(f"  keeps {kept.path.name}")
        while others := [each for each in listed if each.is_readable and not continues(kept.history, each.history)]:
            self.must("backup", "retire", others[0].path)
            done = self.wukong("restore", self.backups, "--dry-run")
            listed = self.record.named_in(done.output) if done.lists_histories else []
        self.record.retired |= {each for each in self.record.present() if not continues(kept.history, each.history)}
        self.try_restore()
        if not continues(self.cluster.history, kept.history):
            self.recover(kept)
