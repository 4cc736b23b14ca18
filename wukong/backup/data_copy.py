"""The data directory of a new node, while it is filled with the files of a running one (docs/design/data-copy.md)."""

import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Annotated, Final

import msgspec

from wukong.backup.access import LOST_AND_FOUND
from wukong.backup.framing import BackupStart
from wukong.backup.restore import write_log
from wukong.errors import DataError
from wukong.node.node import APPLIED_KEY, read_applied
from wukong.raft.log import Member, Snapshot
from wukong.store import datadir
from wukong.store.datadir import STORE_FOLDER, UNFINISHED_COPY_FILE, Formation
from wukong.store.generations import META_PREFIX, current_prefixes
from wukong.store.overlay import prefix_end
from wukong.store.own_files import SEARCH_FOLDER
from wukong.store.rocks import REPAIR_ADVICE, open_read_only
from wukong.util import paths
from wukong.util.process import fsync_directory, sync_file

_COPIED_NAME: Final = re.compile(rf"({STORE_FOLDER}|{SEARCH_FOLDER})/\.?\w[\w.-]{{0,100}}", re.ASCII)
_OWN_NAMES: Final = ("node.json", "node.tmp", "wal", STORE_FOLDER, SEARCH_FOLDER)
"""The files and folders that a copy writes, in the order of their deletion."""
_ROWS_PER_STEP: Final = 100_000
_UNFINISHED_TEXT: Final = "`wukong cluster copy-data` has not finished. Run it again, or delete this directory.\n"


class CopyStart(msgspec.Struct, frozen=True):
    """Response of POST /backup/data/begin: what a new node needs to continue the log after a backup's moment."""

    backup: Annotated[BackupStart, "The backup, which /backup/end ends"]
    founders: Annotated[list[tuple[int, int]], "[node, disk] of the nodes with which the cluster was formed"]
    members: Annotated[list[list[tuple[int, int, bool]]], "[node, disk, is voter] of each slot's members"]
    files: Annotated[dict[str, int], "Size in bytes of each file, by its path in a data directory"]


def is_copied_name(name: str) -> bool:
    """Whether a path in a data directory can be that of a copied file."""
    return _COPIED_NAME.fullmatch(name) is not None


@contextmanager
def filling(directory: Path) -> Iterator[None]:
    """Lock an empty data directory, and keep nodes from starting in it until the block has succeeded.

    Deletes what an unfinished copy has left, also after a failure of the block. Raises DataError or OSError."""
    mark = directory / UNFINISHED_COPY_FILE
    # Also before the lock, so that a wrong directory stays unchanged.
    if not datadir.running_server_pid(directory):
        _check_empty(directory)
    lock = datadir.lock_directory(directory)
    try:
        _check_empty(directory)
        try:
            _delete_copy(directory)
            mark.write_text(_UNFINISHED_TEXT)
            fsync_directory(directory)
            yield
            mark.unlink()
            fsync_directory(directory)
        except BaseException:
            with suppress(OSError):
                _delete_copy(directory)
                mark.unlink()
                (directory / "lock").unlink()
            raise
    finally:
        os.close(lock)


def _check_empty(directory: Path) -> None:
    names = set(os.listdir(directory)) - {"lock", LOST_AND_FOUND} if paths.exists(directory) else set()
    if UNFINISHED_COPY_FILE in names:
        names -= {UNFINISHED_COPY_FILE, *_OWN_NAMES}
    if names:
        raise DataError(
            f"{directory} is not empty: it holds {', '.join(sorted(names)[:5])}. Nothing was changed. Check that this "
            "is the new node's configuration, and then move that directory aside"
        )


def _delete_copy(directory: Path) -> None:
    for path in (directory / name for name in _OWN_NAMES):
        if paths.is_dir(path):
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
    fsync_directory(directory)


def check_rows(directory: Path, backup: BackupStart, progress: Callable[[int], None]) -> int:
    """Read all copied rows, which checks their checksums, and return their number. Raises DataError or OSError.

    progress: gets the number of rows so far."""
    count = 0
    try:
        with open_read_only(directory / STORE_FOLDER) as store:
            for slot, prefix in enumerate(current_prefixes(store, len(backup.slots))):
                head, applied = backup.slots[slot], store.get(prefix + APPLIED_KEY)
                # The peer may have just installed a snapshot, or a damaged MANIFEST may hide the newest tables.
                if not applied or read_applied(applied) != (head.index, head.term):
                    raise OSError(
                        f"the copied rows of slot {slot} are not those that node {backup.node} has announced. Run the "
                        "command again, and if this repeats, copy from another node"
                    )
                rows = store.read_once(prefix, prefix_end(prefix))
                while step_count := sum(1 for _ in islice(rows, _ROWS_PER_STEP)):
                    count += step_count
                    progress(count)
            store.scan(META_PREFIX, prefix_end(META_PREFIX))
    except DataError as error:
        fault = str(error).removesuffix(f". {REPAIR_ADVICE}")
        raise DataError(
            f"the database that was copied from node {backup.node} is damaged, so the copy was deleted: {fault}. Copy "
            f"from another node. Node {backup.node} probably has the same damage; see docs/damaged-data.md"
        ) from error
    return count


def complete(directory: Path, node_id: int, start: CopyStart) -> None:
    """Sync the copied files, and add a log that continues them and node.json. Blocks. Raises OSError."""
    for folder in filter(paths.exists, (directory / STORE_FOLDER, directory / SEARCH_FOLDER)):
        for path in folder.iterdir():
            with path.open("rb") as file:
                sync_file(file.fileno())
        fsync_directory(folder)
    backup = start.backup
    snapshots = [
        Snapshot(head.index, head.term, tuple(Member(*each) for each in members))
        for head, members in zip(backup.slots, start.members, strict=True)
    ]
    write_log(directory / "wal", node_id, snapshots)
    datadir.write_first_info(
        directory,
        log_format=backup.format,
        node_id=node_id,
        slot_count=len(snapshots),
        disk=datadir.random_id(),
        formation=Formation(int(backup.cluster, 16), tuple(start.founders)),
        is_joining=True,
    )
