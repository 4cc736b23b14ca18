"""Finds data that was moved together with its configuration file, whose rootDir still names the old place."""

import os
from collections.abc import Mapping
from pathlib import Path

from wukong.config.keys import Config


def moved_data_warnings(config: Config, environ: Mapping[str, str]) -> list[str]:
    """Return a warning if a node would start empty, although its data seems to be beside its file or in this directory.

    For example, the file names /old/wukongdata, but the data is in ./wukongdata."""
    is_overridden = environ.get("WK_ROOTDIR") or environ.get("WK_DATADIR")
    if config.file is None or is_overridden or os.path.exists(config.data_dir / "node.json"):
        return []
    key = "rootDir" if config.data_dir == config.root_dir / "data" else "dataDir"
    parts = config.data_dir.absolute().parts
    # Relative paths, because the current directory may have been deleted.
    for base in (config.file.parent, Path()):
        for start in range(1, len(parts)):
            if os.path.exists(base.joinpath(*parts[start:], "node.json")):
                found = base.joinpath(*parts[start:]).absolute()
                return [
                    f"{key}: the server starts empty in {config.data_dir.absolute()}, although {found} contains data. "
                    f"To use that data, set {key} to {found.parent if key == 'rootDir' else found} in {config.file}, "
                    "and start the server again"
                ]
    return []
