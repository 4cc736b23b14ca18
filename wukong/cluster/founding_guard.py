"""Keeps a node that has lost its data from founding an empty site. It may still join its cluster.

Marks outside the data directory remember that the node has had data. See docs/design/cluster.md#founding.
"""

import logging
import os
import shlex
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final

from wukong.config import Config
from wukong.store.datadir import make_directory
from wukong.util import mounts
from wukong.util.process import fsync_directory

log = logging.getLogger("wukong")

MARKS_DIRECTORY = Path("/var/lib/wukong-marks")
"""The systemd unit and the image create it, and Compose mounts a volume there."""
START_EMPTY_FILE: Final = "START_EMPTY"
"""With this file in the data directory, the operator allows one new site."""
_SYSTEM_MOUNTS: Final = (Path("/"), Path("/var"), Path("/tmp"))
"""A machine doesn't start its services without these."""


def mark_paths(config: Config) -> list[Path]:
    """Return all places for this node's mark. Any of them may be read-only, or on the disk that is missing."""
    node, data_dir = config.cluster.node_id, os.path.abspath(config.data_dir)
    name = f"node-{node}-{blake2b(os.fsencode(data_dir), digest_size=8).hexdigest()}"
    places = [MARKS_DIRECTORY / name, _home_directory() / name]
    if config.file:
        # Not named after the data directory, so it also holds if dataDir is changed by mistake.
        places.append(Path(f"{config.file.absolute()}.node-{node}"))
    return [path for path in places if path.is_absolute() and not path.is_relative_to(data_dir)]


def _home_directory() -> Path:
    return Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "wukong")


def find_mark(config: Config) -> Path | None:
    """Return a mark that shows that this node has had data. Blocks."""
    return next(filter(os.path.exists, mark_paths(config)), None)  # ignores errors: no mark can be written there


def explain_refused_founding(config: Config) -> str:
    """Return why a node with an empty data directory must not found a site, and what to do; "" if it may. Blocks."""
    data_dir = config.data_dir.absolute()
    if os.path.exists(data_dir / START_EMPTY_FILE):  # ignores errors: the node keeps waiting
        return ""
    if mark := find_mark(config):
        reason = f"this node has had data before, according to {mark}"
    elif config.wukong.forbid_new_site:
        reason = "wukong.forbidNewSite is set"
    else:
        return ""
    return (
        f"{data_dir} has no data, but {reason}. Stop the node, mount its disk or restore a backup, and start it again. "
        "A node of a cluster rejoins by itself when it reaches a node that has the data. To create a new, empty site "
        f"instead, run `touch {shlex.quote(str(data_dir / START_EMPTY_FILE))}` on each node"
    )


class FoundingGuard:
    """Decides whether a starting node may found a site, and leaves the marks once it has data. Its methods block.

    config: replace it after a reload."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.is_holding = False
        """Whether the node has no data, and must not found a site."""
        self.lacks_mark = False
        """Whether this is a site whose marks would all be lost together with its data."""

    def explain_refusal(self) -> str:
        refusal = explain_refused_founding(self.config)
        if refusal and not self.is_holding:
            log.warning("%s", refusal)
        self.is_holding = bool(refusal)
        return refusal

    def record_data(self) -> None:
        """Call it at every start, when the node belongs to a cluster, and before it serves clients."""
        config, self.is_holding = self.config, False
        (config.data_dir / START_EMPTY_FILE).unlink(missing_ok=True)
        if (config.is_site or config.cluster.secret) and not config.is_trial:
            # A developer who deletes a project's folder expects to start over.
            paths = [path for path in mark_paths(config) if config.is_site or path.parent != _home_directory()]
            written = [path for path in paths if _write_mark(path, config)]
            self.lacks_mark = not _outlives_data(written, config.data_dir)


def _write_mark(path: Path, config: Config) -> bool:
    """Return whether the mark exists now."""
    with suppress(OSError):
        if not os.path.exists(path):  # ignores errors: writing fails too
            if path.parent != MARKS_DIRECTORY:
                make_directory(path.parent)
            path.write_text(
                f"Wukong's node {config.cluster.node_id} has had data. While this file exists, the node doesn't create "
                "an empty site if its data directory is missing.\n"
            )
            fsync_directory(path.parent)
    return os.path.exists(path)  # ignores errors: as above


def _outlives_data(marks: list[Path], data_dir: Path) -> bool:
    """Whether a mark remains without the data's disk or volume. Also true if the data is only temporary anyway."""
    table, is_container = mounts.current_mounts(), mounts.is_server_container(os.environ)
    data_mount = mounts.find_mount(data_dir, table)
    if mounts.is_temporary_by_choice(data_dir, table) or (is_container and mounts.data_loss_reason(data_dir, table)):
        return True
    if is_container:
        marks = [path for path in marks if not mounts.data_loss_reason(path, table)]
    elif data_mount is None or data_mount.point in _SYSTEM_MOUNTS:
        return bool(marks)
    return any(mounts.find_mount(path, table) != data_mount for path in marks)
