"""Detects data directories of WuKongIM v2, which this server must never write to.

An existing `wk.yaml` names the directory of the old server. A server started there would be empty, and clients would
take that as the truth. So it refuses to start, and explains how to run both servers until the data is imported.
"""

import os
from pathlib import Path
from typing import Final

from wukong.util import paths

# Directories of its message store and of its Raft log.
_FOLDERS: Final = ("db/wukongimdb", "cluster/logdb")
_IMPORT: Final = "`wukong import` copies that data while the old server runs (docs/migration.md)"


def contains_wukongim_data(folder: Path) -> bool:
    """Whether a directory contains data of WuKongIM v2."""
    return any(os.path.isdir(folder / name) for name in _FOLDERS)  # ignores errors: it may be another user's folder


def startup_refusal(data_dir: Path) -> str:
    """Return the error text that refuses a start in a data directory of WuKongIM v2; empty for any other."""
    if paths.exists(data_dir / "node.json") or not contains_wukongim_data(data_dir):
        return ""
    # A path next to a mounted directory is lost with the container.
    parent = data_dir.absolute() if data_dir.is_mount() else data_dir.absolute().parent
    return (
        f"{data_dir} holds the data of WuKongIM v2, which this server cannot open: it would start empty. Use a "
        f"separate directory, for example dataDir: {parent / 'wukong-data'} (or the variable WK_DATADIR); {_IMPORT}. "
        "Nothing was changed"
    )


def import_hint(data_dir: Path, root_dir: Path) -> str:
    """Return a hint to run `wukong import`, logged at a first start next to data of WuKongIM v2; else ""."""
    for folder in (root_dir / "data", root_dir, data_dir.parent / "data", data_dir.parent):
        if contains_wukongim_data(folder):
            return f"this node starts empty, and {folder} holds the data of WuKongIM v2: {_IMPORT}"
    return ""
