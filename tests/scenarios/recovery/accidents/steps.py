"""The steps of a seed. Each round has an event, a backup of some kind, and a restore that is checked."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

from tests.scenarios.recovery.accidents.cluster import wait_until
from tests.scenarios.recovery.accidents.commands import KEEP_COUNT
from tests.scenarios.recovery.accidents.history import GROUPS, continues
from tests.scenarios.recovery.accidents.record import Saved
from tests.scenarios.recovery.accidents.site import FILE_SIZES_BYTES, FIRST_MESSAGE_BYTES, Site, Snapshot
from tests.scenarios.recovery.accidents.stores import Bucket, Directory
from tests.support import second_user
from tests.support.cluster import NodeProcess
from tests.support.released import released_program
from tests.support.server import ROOT
from wukong.limits import DAY_MS, HOUR_MS

Step = Callable[[Site], None]


# -- backups


def hourly_job(site: Site) -> None:
    site.job(is_daily=False)


def daily_job(site: Site) -> None:
    site.job(is_daily=True)


def backup_by_hand(site: Site) -> None:
    site.back_up_by_hand(*site.rng.choice(([], ["--incremental"])))


def backup_of_stopped_disks(site: Site) -> None:
    cluster = site.cluster
    cluster.settle()
    site.rng.choice((cluster.stop, cluster.kill))()
    nodes = site.rng.sample(cluster.nodes, site.rng.randint(1, len(cluster.nodes)))
    site.back_up_disks([node.data_dir for node in nodes], cluster.mark(), cluster.store)
    cluster.start()


BACKUPS = (hourly_job, daily_job, backup_by_hand, backup_of_stopped_disks)


# -- snapshots of machines


def take_snapshot(site: Site) -> Snapshot:
    cluster, folder = site.cluster, site.shell.new_path("snapshot")
    disks = cluster.copy_disks(folder)
    shutil.copytree(site.backups, folder / "backups")
    if len(disks) == 1 and isinstance(cluster.store, Directory) and cluster.store.path.exists():
        shutil.copytree(cluster.store.path, folder / "files")
    site.snapshot = Snapshot(cluster, cluster.mark(), folder, disks, frozenset(site.record.retired))
    return site.snapshot


def _last_snapshot(site: Site) -> Snapshot:
    """Return the cluster's last snapshot. If it has none, one is taken, and an hour passes."""
    if site.snapshot is None or site.snapshot.cluster is not site.cluster:
        take_snapshot(site)
        site.chat()
        _back_up(site)
        site.chat()
    return site.snapshot


def _replace(path: Path, source: Path) -> None:
    shutil.rmtree(path)
    shutil.copytree(source, path)


def _boot_from(site: Site, snapshot: Snapshot) -> None:
    cluster = site.cluster
    cluster.kill()
    for node, disk in zip(cluster.nodes, snapshot.disks, strict=True):
        _replace(node.data_dir, disk)
    if (snapshot.folder / "files").exists():
        _replace(cluster.store.path, snapshot.folder / "files")
    cluster.history = snapshot.history
    cluster.start()


def boot_from_a_snapshot(site: Site) -> None:
    _boot_from(site, _last_snapshot(site))


def boot_with_backups(site: Site, snapshot: Snapshot) -> None:
    _replace(site.backups, snapshot.folder / "backups")
    site.record.retired = set(snapshot.retired)
    _boot_from(site, snapshot)


def boot_from_a_snapshot_with_the_backups(site: Site) -> None:
    """Only the repository shows that the machine was rolled back."""
    snapshot = _last_snapshot(site)
    site.copy_elsewhere()
    lost = site.cluster.history
    boot_with_backups(site, snapshot)
    site.try_restore()
    if site.rng.random() < 0.7:
        site.chat()
    site.resolve_divergence(lost)


def cloned_machine(site: Site) -> None:
    """A clone with its own backup directory copies into the same repository. It takes turns with the original."""
    hourly_job(site)
    clone = take_snapshot(site)
    site.chat()
    if is_original_first := site.rng.random() < 0.5:
        hourly_job(site)
    original = take_snapshot(site)
    boot_with_backups(site, clone)
    # Without a file or an erasure, which would change a shared store.
    site.cluster.send(GROUPS[0], "ann", f"clone {clone.folder.name}", b"", None)
    site.may_have_diverged = is_original_first
    assert site.job(is_daily=False).reports_divergence == is_original_first
    lost = site.cluster.history
    boot_with_backups(site, original)
    site.resolve_divergence(lost)


def backup_of_a_stale_disk(site: Site) -> None:
    snapshot = _last_snapshot(site)
    site.back_up_disks([site.rng.choice(snapshot.disks)], snapshot.history, site.cluster.store)


# -- machines


def power_cut(site: Site) -> None:
    """All processes die, perhaps in the middle of a backup."""
    cluster = site.cluster
    command = site.shell.start(ROOT, ("backup", site.backups, *cluster.api), site.shell.new_path("command"))
    before = set(site.backups.iterdir())
    wait_until(lambda: command.poll() is not None or set(site.backups.iterdir()) - before, "the backup")
    command.kill()
    cluster.kill()
    command.wait()
    site.record.add_new(cluster.mark())
    cluster.start()


def wrong_clock(site: Site) -> None:
    site.cluster.stop()
    site.cluster.start(site.rng.choice((8 * HOUR_MS, -8 * HOUR_MS, 400 * DAY_MS)))
    site.chat()
    site.job(is_daily=site.rng.random() < 0.5)
    site.cluster.stop()
    site.cluster.start()


def emptied_volumes(site: Site) -> None:
    """All nodes start without their data, and the job goes on."""
    store = site.cluster.store
    site.cluster.kill()
    site.cluster = site.new_cluster()
    if isinstance(store, Bucket):
        site.cluster.store, site.cluster.owns_store = store, False
    site.cluster.start()
    for _ in range(site.rng.randint(1, KEEP_COUNT)):
        daily_job(site)


def emptied_volume_of_one_node(site: Site) -> None:
    cluster = site.cluster
    if len(cluster.nodes) == 1:
        emptied_volumes(site)
        return
    _replace_disk(site, site.rng.choice(cluster.nodes))


def _replace_disk(site: Site, node: NodeProcess) -> None:
    cluster = site.cluster
    node.kill()
    shutil.rmtree(node.data_dir)
    cluster.start()
    wait_until(lambda: site.wukong("cluster", "status", "--check", *cluster.api).status == 0, "the new disk")


def lost_machine(site: Site) -> None:
    copy = site.copy_elsewhere()
    shutil.rmtree(site.backups)
    site.backups.mkdir()
    emptied_volumes(site)
    site.fetch(copy)


def forgotten_timer(site: Site) -> None:
    """The server moves by backup and restore. The job of the old machine goes on, although its server is stopped."""
    site.copy_elsewhere()
    if site.rng.random() < 0.5:
        site.back_up_by_hand()
    old_backups, old_api = shutil.copytree(site.backups, site.shell.new_path("old")), site.cluster.api
    site.recover(_newest_restorable_backup(site))
    site.chat()
    hourly_job(site)
    snapshots = site.list_snapshots()
    done = site.wukong("backup", "job", old_backups, *old_api)
    assert done.status and site.list_snapshots() == snapshots, done.output
    site.job(is_daily=site.rng.random() < 0.5)


def restore_from_outdated_backups(site: Site) -> None:
    """The job moves to a machine with an empty directory. That is lost, and the old machine's backups are restored."""
    site.copy_elsewhere()
    outdated = _newest_restorable_backup(site)
    old_backups = site.backups.rename(site.shell.new_path("old"))
    site.backups.mkdir()
    site.chat()
    site.copy_elsewhere()
    lost = site.cluster.history
    _replace(site.backups, old_backups)
    site.recover(outdated)
    site.resolve_divergence(lost)


# -- disks


def damaged_database(site: Site) -> None:
    """A single server is rescued from its log, and keeps its file store. A cluster's node gets a new disk instead."""
    cluster = site.cluster
    node = site.rng.choice(cluster.nodes)
    node.kill()
    for path in sorted((node.data_dir / "store").iterdir()):
        if path.suffix == ".sst" or path.name.startswith("MANIFEST"):
            path.write_bytes(bytes(path.stat().st_size))
    done = site.wukong("backup", site.backups, "--data", node.data_dir, "--incremental")
    added = site.record.add_new(cluster.mark())
    if len(cluster.nodes) > 1:
        assert done.status and not added and "Replace a disk" in done.output, done.output
        _replace_disk(site, node)
        return
    assert done.status == 0 and added, done.output
    files = cluster.unharmed_files()
    site.start_with_same_files(added[0])
    site.cluster.check_downloads(files)
    site.back_up_by_hand()


def full_backup_disk(site: Site) -> None:
    """The disk has room for an hour's messages, but not for a large file, and perhaps not for all messages."""
    hourly_job(site)
    site.chat()
    limit_bytes = site.rng.choice((FIRST_MESSAGE_BYTES, max(FILE_SIZES_BYTES))) // 2
    is_daily = site.rng.random() < 0.5
    done = site.job(is_daily=is_daily, limit_bytes=limit_bytes)
    assert done.status or not is_daily or limit_bytes > FIRST_MESSAGE_BYTES, done.output


def _flip_byte(site: Site, data: bytes) -> bytes:
    position = int(site.rng.random() * len(data))
    return data[:position] + bytes([data[position] ^ 0x55]) + data[position + 1 :]


def damaged_backup(site: Site) -> None:
    """A byte changes in one of the last backups, or a file there loses its end."""
    backup = site.rng.choice(site.record.current()[-3:])
    kinds = [sorted(backup.path.glob(each)) for each in ("*.rows", "*.log", "*.json*", "files/*/*")]
    path = site.rng.choice(site.rng.choice([each for each in kinds if each]))
    data = path.read_bytes()
    print(f"  damages {path.relative_to(site.backups)}")
    path.write_bytes(_flip_byte(site, data) if site.rng.random() < 0.75 else data[: len(data) // 2])


def damaged_file_store(site: Site) -> None:
    """Files are lost or damaged. The operator repairs them, perhaps only after the next backup."""
    store, files = site.cluster.store, site.cluster.unharmed_files()
    for file in site.rng.sample(files, min(len(files), 3)):
        if site.rng.random() < 0.4:
            store.lose(file)
        else:
            # Without a checksum, only a wrong size shows damage.
            store.overwrite(file, _flip_byte(site, file.data) if file.has_checksum else file.data[:-1])
    if site.rng.random() < 0.5:
        _back_up(site)
        site.try_restore()
    site.repair_files()


# -- the operator


def purge(site: Site) -> None:
    site.must("purge", "--yes", *site.cluster.api)


def backup_by_another_user(site: Site) -> None:
    """Root takes backups by hand. The job's user can read the first, but root has taken the second away."""
    if not second_user.is_available():
        return
    with site.job_as_second_user():
        for _ in range(2):
            site.back_up_as_root(*site.rng.choice(([], ["--incremental"])))
            site.chat()
        *_, readable, unreadable = site.record.present()
        # Only the folder, because its files are hard links, which earlier backups share.
        os.chown(unreadable.path, 0, 0)
        site.has_obstacles = True
        done = site.job(is_daily=site.rng.random() < 0.5)
        (denial,) = (line for line in done.output.splitlines() if "has no access" in line)
        assert unreadable.path.name in denial and readable.path.name not in denial, done.output
        for line in done.commands_after("To fix this, run as root"):
            site.shell.paste(line)
        site.has_obstacles = False
        hourly_job(site)


def rehearsal(site: Site) -> None:
    """A restore is tried out on spare machines, whose job writes into the same directory by mistake."""
    real = site.cluster
    site.start_restored(_newest_restorable_backup(site))
    site.chat()
    for _ in range(site.rng.randint(1, KEEP_COUNT)):
        daily_job(site)
    site.cluster.kill()
    site.cluster = real


def restore_of_an_earlier_backup(site: Site) -> None:
    site.recover(site.rng.choice(_restorable_backups(site)))


def _restorable_backups(site: Site) -> list[Saved]:
    own = [each for each in site.record.present() if continues(site.cluster.history, each.history)]
    return [each for each in own if each.has_intact_way]


def _newest_restorable_backup(site: Site) -> Saved:
    return max(_restorable_backups(site), key=lambda each: len(each.history))


EVENTS = (
    *(boot_from_a_snapshot, boot_from_a_snapshot_with_the_backups, cloned_machine, backup_of_a_stale_disk),
    *(power_cut, wrong_clock, emptied_volumes, emptied_volume_of_one_node, lost_machine),
    *(full_backup_disk, damaged_backup, damaged_file_store, purge, rehearsal, restore_of_an_earlier_backup),
    *(backup_by_another_user, forgotten_timer, restore_from_outdated_backups, damaged_database),
)
_EVENTS_WITH_COPIES = (
    *(boot_from_a_snapshot_with_the_backups, cloned_machine, lost_machine, backup_by_another_user),
    restore_from_outdated_backups,
)


# -- rounds


def _back_up(site: Site) -> None:
    step = site.rng.choice(BACKUPS)
    print(f"  {step.__name__}")
    step(site)


def begin(site: Site, first_version: Path) -> None:
    """Take the first backups, and upgrade a site that has an old version, perhaps after a restore by that version."""
    site.cluster.program = first_version
    site.cluster.start()
    site.chat()
    site.back_up_by_hand()
    if first_version == released_program("0.7") and site.rng.random() < 0.5:
        (backup,) = site.record.present()
        site.cluster.kill()
        for node in site.cluster.nodes:
            shutil.rmtree(node.data_dir)
        nodes = [
            part for node in site.cluster.nodes for part in ("--data-dir", node.data_dir, "--node-id", node.node_id)
        ]
        assert site.shell.wukong(first_version, "restore", backup.path, *nodes).status == 0
        site.cluster.start()
        site.back_up_by_hand()
    if first_version != ROOT:
        site.cluster.stop()
        site.cluster.program = ROOT
        site.cluster.start()
    daily_job(site)


def play_round(site: Site, event: Step) -> None:
    rng = site.rng
    if rng.random() < 0.5:
        # Until then, a site that began with an old version has not switched to the newest log format.
        site.cluster.call("/cluster/upgrade", {})
        site.cluster.settle()
    site.chat()
    event(site)
    site.try_restore()
    if rng.random() < 0.8:
        site.chat()
    _back_up(site)
    done = site.try_restore()
    if site.replace_damaged_backup():
        done = site.try_restore()
    if done.lists_histories:
        site.choose_history(done)
    if event in _EVENTS_WITH_COPIES:
        site.copy_elsewhere()
        site.try_restore(source=site.fetch_newest())
    if len(site.record.ends()) == 1 and rng.random() < 0.3:
        take_snapshot(site)
