"""The site's settings, which the backup job saves as a restic snapshot of their own.

They contain live secrets, so they never go into the backup directory, which is not encrypted.
"""

import os
from pathlib import Path
from typing import Final

from wukong.cli.backup.restic import Repository, Snapshot
from wukong.cli.common.output import warn
from wukong.config import load_config
from wukong.config.sources import is_toml
from wukong.errors import ConfigError, WukongError
from wukong.util import paths
from wukong.util.scratch import scratch_directory

CONFIG_VARIABLE: Final = "BACKUP_CONFIG"
YAML_CONFIG: Final = "wk.yaml"
TOML_CONFIG: Final = "wk.toml"
NOT_SAVED: Final = "not-saved.txt"
"""Lists the files that the site uses but the snapshot lacks, one in each line."""
# The snapshot has the following files at their usual paths.
NGINX_FILES: Final = ("etc/nginx/conf.d/wukong.conf", "etc/nginx/wukong-site.conf", "etc/nginx/wukong-stream.conf")
OVERRIDE_FOLDERS: Final = tuple(
    f"etc/systemd/system/{unit}.d" for unit in ("wukong.service", "wukong-backup.service", "wukong-backup.timer")
)


def name_config(file: Path) -> str:
    """Return the name under which a configuration is saved and restored. Its suffix determines the format."""
    return TOML_CONFIG if is_toml(file) else YAML_CONFIG


def save_settings(repository: Repository, config_file: Path, root: Path = Path("/")) -> None:
    """Save the configuration, the nginx site and the overrides. Warns of unreadable files, except the configuration."""
    try:
        files = {name_config(config_file): config_file.read_bytes()}
    except OSError as error:
        # Without a new snapshot, the last complete one stays the newest.
        raise WukongError(
            f"cannot read {config_file}: {error.strerror}. Let the job's user read it, or correct {CONFIG_VARIABLE} in "
            "the job's settings"
        ) from None
    unreadable: list[OSError] = []
    files |= read_system_files(root, unreadable)
    plugins = _list_plugins(config_file, unreadable)
    for each in unreadable:
        warn(f"{each.filename} was not saved: {each.strerror}. Let the job's user read it, or keep a copy yourself")
    lacking = [*(each.filename for each in unreadable), *plugins]
    files[NOT_SAVED] = b"".join(os.fsencode(each) + b"\n" for each in lacking)
    # These are copies, because restic would save a symbolic link instead of its target.
    with scratch_directory("settings") as folder:
        for name, content in files.items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_bytes(content)
        repository.copy_settings(folder)


def fetch_settings(repository: Repository, snapshot: Snapshot) -> dict[str, bytes]:
    """Return the files of a snapshot of the settings, by their relative paths."""
    with scratch_directory("settings") as folder:
        repository.fetch_all(snapshot, folder)
        files = (each for each in paths.list_tree(folder) if not paths.is_symlink(each) and paths.is_file(each))
        return {str(each.relative_to(folder)): each.read_bytes() for each in files}


def read_system_files(root: Path, errors: list[OSError]) -> dict[str, bytes]:
    """Return the nginx files and overrides that exist, by their relative paths. Adds to `errors` if one is denied."""
    names, files = list(NGINX_FILES), {}
    for folder in OVERRIDE_FOLDERS:
        try:
            names += [f"{folder}/{name}" for name in sorted(os.listdir(root / folder)) if name.endswith(".conf")]
        except OSError as error:
            errors += [] if isinstance(error, FileNotFoundError) else [error]
    for name in names:
        try:
            files[name] = (root / name).read_bytes()
        except OSError as error:
            errors += [] if isinstance(error, FileNotFoundError) else [error]
    return files


def _list_plugins(config_file: Path, errors: list[OSError]) -> list[Path]:
    try:
        config, _ = load_config(config_file, {}, local_defaults=False, reads_key_files=False)
        return paths.list_dir(config.plugins_dir, "*.wkp")
    except ConfigError:
        pass  # the file alone may be invalid, if the service has variables that complete it
    except OSError as error:
        errors.append(error)
    return []
