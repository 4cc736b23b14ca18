"""Finds data that was moved together with its configuration file, whose rootDir still names the old place."""

import os
from collections.abc import Mapping
from pathlib import Path

from wukong.config.keys import Config
from wukong.util import paths


def moved_data_warnings(config: Config, environ: Mapping[str, str]) -> list[str]:
    """Return a warning if a node would start empty, although its data seems to be beside its file or in this directory.

    For example, the file names /old/wukongdata, but the data is in ./wukongdata."""
    is_overridden = environ.get("WK_ROOTDIR") or environ.get("WK_DATADIR")
    if config.file is None or is_overridden or _describe_data(config.data_dir):
        return []
    key = "rootDir" if config.data_dir == config.root_dir / "data" else "dataDir"
    parts = config.data_dir.absolute().parts
    # Relative paths, because the current directory may have been deleted.
    for base in (config.file.parent, Path()):
        for start in range(1, len(parts)):
            is_near = os.path.lexists(base / parts[start])  # ignores errors: services start in any directory
            if is_near and (content := _describe_data(base.joinpath(*parts[start:]))):
                found = base.joinpath(*parts[start:]).absolute()
                return [
                    f"{key}: the server starts empty in {config.data_dir.absolute()}, although {found} {content}. "
                    f"To use that data, set {key} to {found.parent if key == 'rootDir' else found} in {config.file}, "
                    "and start the server again"
                ]
    return []


def _describe_data(directory: Path) -> str:
    try:
        return "contains data" if paths.exists(directory / "node.json") else ""
    except OSError as error:
        return f"may contain data ({error.strerror})"
