"""Checks the data directory: its owner, permissions, identity, database and log. Changes nothing in it."""

import os
import stat
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from rich.filesize import decimal

from wukong.cli.common.listening_sockets import user_name
from wukong.cli.container.storage import nearest_existing
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, WARNING, CheckResult, not_checked
from wukong.cluster.founding_guard import explain_refused_founding, find_mark
from wukong.config import Config
from wukong.errors import DataError
from wukong.raft.wal import Wal
from wukong.store.datadir import Formation, check_second_cluster, read_own_info
from wukong.store.rocks import open_read_only
from wukong.util import paths

PERMISSIONS: Final = "permissions"
DATA: Final = "data"
LOG: Final = "log"

ENTRIES_LIMIT: Final = 5_000
"""Files checked; further ones are skipped."""
NAMED: Final = 3
_FIX_FIRST: Final = "fix this first, because the server does not start with this data directory"


class FileEntry(NamedTuple):
    """Owner and permission bits of a file or directory."""

    path: Path
    uid: int
    mode: int
    is_folder: bool


class Identity(NamedTuple):
    """Ids stored in the data directory: of its disk and of its cluster. 0 if there is none."""

    disk: int = 0
    cluster: int = 0
    founders: tuple[tuple[int, int], ...] = ()
    """(node, disk) pairs with which the cluster was formed or restored."""
    slot_count: int | None = None
    """None until the node has joined a cluster."""


def check_parents(directory: Path) -> list[CheckResult]:
    """Check that this user can enter all parents of the data directory, without which its data cannot be checked."""
    try:
        for parent in reversed(directory.absolute().parents):
            if paths.is_dir(parent) and not os.access(parent, os.X_OK):
                text = f"{user_name(os.geteuid())} has no permission to enter {parent}, which contains {directory}"
                return [CheckResult(PERMISSIONS, ERROR, text, "run this command as the server's user")]
        paths.check_links(directory)
    except OSError as error:
        text = f"{error.filename} cannot be reached: {error.strerror}"
        return [CheckResult(PERMISSIONS, ERROR, text, "check its links and its disk, as the server's user")]
    return []


def check_permissions(directory: Path) -> list[CheckResult]:
    """Check owners and permissions in the data directory, or that this user can create it if it is missing."""
    user = user_name(os.geteuid())
    if not paths.exists(directory):
        parent = nearest_existing(directory)
        if os.access(parent, os.W_OK | os.X_OK):
            return [CheckResult(PERMISSIONS, OK, f"{directory} does not exist yet; the first start creates it")]
        advice = "create it for the server's user, or set dataDir to the directory with the data"
        text = f"{directory} does not exist, and {user} has no permission to create it in {parent}"
        return [CheckResult(PERMISSIONS, ERROR, text, advice)]
    try:
        os.listdir(directory)
    except OSError as error:
        text = f"{directory} cannot be read by {user}: {error.strerror}"
        return [CheckResult(PERMISSIONS, ERROR, text, _as_owner(directory))]
    return evaluate_permissions(directory, list(_entries(directory)), os.geteuid())


def _entries(directory: Path) -> Iterator[FileEntry]:
    below = directory.rglob("*")  # ignores errors: the entry of an unreadable folder shows its owner and mode
    for path in (directory, *islice(below, ENTRIES_LIMIT)):
        try:
            # The directory itself may be a symbolic link, for example to another disk.
            status = path.stat() if path == directory else path.lstat()
        except OSError:
            continue  # a running server deletes files
        yield FileEntry(path, status.st_uid, stat.S_IMODE(status.st_mode), stat.S_ISDIR(status.st_mode))


def evaluate_permissions(directory: Path, entries: Sequence[FileEntry], uid: int) -> list[CheckResult]:
    """Report wrong owners and permissions in the data directory, which is itself the first of `entries`.

    `uid` is the current user. Problems that would stop other users are only warnings for root.
    """
    owner = entries[0].uid
    name = user_name(owner)
    results: list[CheckResult] = []
    level = ERROR if uid else WARNING
    if owner != uid:
        text = f"wrong permission: {directory} belongs to {name}, and this command runs as {user_name(uid)}"
        results.append(CheckResult(PERMISSIONS, level, text, _as_owner(directory)))
    if foreign := [entry.path for entry in entries if entry.uid != owner]:
        text = f"wrong permission: {_named(foreign)} in {directory} belong to a user other than {name}"
        advice = f"run chown -R {name} {directory}; a server or tool may have been started as another user"
        results.append(CheckResult(PERMISSIONS, ERROR, text, advice))
    if restricted := [entry.path for entry in entries if _is_closed(entry)]:
        text = f"wrong permission: {name} lacks read or write access to {_named(restricted)}"
        results.append(CheckResult(PERMISSIONS, level, text, f"chmod -R u+rwX {directory}"))
    if entries[0].mode & (stat.S_IRWXG | stat.S_IRWXO):
        text = f"{directory} is open to other users (mode {entries[0].mode:o}), and it contains all messages"
        results.append(CheckResult(PERMISSIONS, WARNING, text, f"chmod 700 {directory}"))
    return results or [CheckResult(PERMISSIONS, OK, f"{directory} is accessible only to {name}")]


def _is_closed(entry: FileEntry) -> bool:
    needed = stat.S_IRWXU if entry.is_folder else stat.S_IRUSR | stat.S_IWUSR
    if not entry.is_folder and "store" in entry.path.parts[-2:-1]:
        needed = stat.S_IRUSR  # the database creates some files read-only
    return entry.mode & needed != needed


def _as_owner(directory: Path) -> str:
    """Return the advice for a data directory that belongs to another user."""
    return f"run the server as the owner of {directory}, or change the owner: chown -R USER {directory}"


def _named(files: Sequence[Path]) -> str:
    """Format the first few file names for a message: `a, b, c and 5 more`."""
    listed = ", ".join(path.name for path in files[:NAMED])
    return listed if len(files) <= NAMED else f"{listed} and {len(files) - NAMED:,} more"


def check_data(config: Config, pid: int) -> tuple[Identity, list[CheckResult]]:
    """Check that the data directory fits the node id and slot count, and a stopped server's database and log.

    `pid` is 0 if the server is stopped.
    """
    directory, node = config.data_dir, config.cluster.node_id
    wal, identity, results = directory / "wal", Identity(), list[CheckResult]()
    try:
        check_second_cluster(directory)
        node_info = read_own_info(directory, node_id=node, slot_count=config.wukong.slot_count)
        if (node_info is None or node_info.is_empty) and (refusal := explain_refused_founding(config)):
            level = ERROR if config.cluster.is_single_node and find_mark(config) else WARNING
            return identity, [CheckResult(DATA, level, refusal, "see docs/node-failures.md#a-node-waits-for-its-data")]
        if node_info is None:
            return identity, [CheckResult(DATA, OK, "no data yet")]
        identity = Identity(node_info.disk, *(node_info.formation or Formation(0, ())))
        if not node_info.is_empty:
            identity = identity._replace(slot_count=node_info.slot_count)
        results = [CheckResult(DATA, OK, f"data of node {node}, disk {identity.disk:x}")]
        if pid:
            owner = f"process {pid}" if pid > 0 else "another process"
            text = (
                f"{owner} is using this data directory, so the log was not checked; the server checks it at every start"
            )
            return identity, [*results, CheckResult(DATA, NOTE, text)]
        results = _check_database(directory / "store") or results
        if not paths.list_dir(wal, "*.wal"):
            return identity, [*results, CheckResult(LOG, OK, "no log yet")]
        log = Wal.inspect(wal, node_id=node, group_count=node_info.slot_count)
    except DataError as error:
        if not results:
            return identity, [CheckResult(DATA, ERROR, str(error), _FIX_FIRST)]
        text = f"torn or damaged log: {error}"
        return identity, [
            *results,
            CheckResult(LOG, ERROR, text, "make a copy of the data directory before you try to repair it"),
        ]
    except OSError as error:
        check = LOG if results else DATA
        return identity, [*results, not_checked(check, f"{error.filename or directory}: {error.strerror}")]
    return identity, [*results, evaluate_log(log.size_bytes, log.torn_bytes)]


def _check_database(path: Path) -> list[CheckResult]:
    """Report a stopped server's database that cannot be opened. Its rows are not read."""
    try:
        # A first start that was interrupted may have left no database.
        if paths.exists(path / "CURRENT") or paths.list_dir(path, "*.sst"):
            with open_read_only(path):
                pass
    except DataError as error:
        return [CheckResult(DATA, ERROR, str(error), _FIX_FIRST)]
    except OSError as error:
        return [not_checked(DATA, f"{error.filename or path}: {error.strerror}")]
    return []


def evaluate_log(size_bytes: int, torn_bytes: int) -> CheckResult:
    """Warn if the write-ahead log ends in a torn write: normal after a power loss, else a sign of a failing disk."""
    if not torn_bytes:
        return CheckResult(LOG, OK, f"the log is intact ({decimal(size_bytes)})")
    text = (
        f"torn log: the last {torn_bytes:,} bytes are an incomplete write, which is normal after a power loss or a "
        "killed process. They contain no acknowledged data, and the next start removes them"
    )
    advice = (
        "if neither happened, the disk has lost data: check the disk, and compare this node with the others before it "
        "serves clients"
    )
    return CheckResult(LOG, WARNING, text, advice)
