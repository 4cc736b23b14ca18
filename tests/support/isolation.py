"""Separates the tests from the variables, the home directory and the servers of the developer."""

import os
from pathlib import Path

import pytest

from tests.support.port_guard import sitecustomize as port_guard

# The server, the commands, the examples and the backup job read these.
_PRODUCT_PREFIXES = ("WK_", "DEFAULT_WK_", "WUKONG_", "_WUKONG_", "AWS_", "S3_", "RESTIC_")
_PRODUCT_VARIABLES = {"BACKUP_FILES", "KEEP_FULL_BACKUPS", "KEEP_SNAPSHOTS", "NOTIFY_SOCKET", "JOURNAL_STREAM"}
# These follow WUKONG_ in the variables that configure the tests themselves.
_TEST_SETTINGS = {
    *("CHROMIUM", "HAPROXY", "MINIO", "NGINX", "PROMTOOL", "RESTIC", "WEED"),
    *("DEVICE_ROUNDS", "IMPORT_LARGE", "IMPORT_MESSAGES", "NEMESIS_CYCLES", "SEED"),
    *("PACKAGE", "PLAIN", "TEST_PICTURES"),
}
# The settings and caches of the tools that tests run, relative to the home directory.
_TOOL_FILES = (
    *(".npm", ".npmrc", ".cache/pip", ".config/pip", ".pip", ".netrc", ".gitconfig", ".config/git"),
    *(".cargo", ".rustup", ".pyenv", ".asdf", ".tool-versions", ".volta"),
)


def remove_product_variables() -> None:
    """Remove the environment variables that configure Wukong, or tell it a server or a token."""
    for name in list(os.environ):
        is_of_product = name.startswith(_PRODUCT_PREFIXES) or name in _PRODUCT_VARIABLES
        if is_of_product and name.removeprefix("WUKONG_") not in _TEST_SETTINGS:
            del os.environ[name]


def replace_home(home: Path, patch: pytest.MonkeyPatch) -> None:
    """Make an empty directory the home directory, with links to the files of tools in the real one."""
    for name in _TOOL_FILES:
        if (original := Path.home() / name).exists():
            (home / name).parent.mkdir(exist_ok=True)
            (home / name).symlink_to(original)
    patch.setenv("HOME", str(home))
    patch.delenv("XDG_CONFIG_HOME", raising=False)


def guard_default_ports(attempts: Path, patch: pytest.MonkeyPatch) -> None:
    """Extend the port guard to the programs that this process starts. attempts: the file in which it records them."""
    attempts.touch()
    patch.setenv(port_guard.ATTEMPTS_VARIABLE, str(attempts))
    patch.setenv("PYTHONPATH", str(Path(port_guard.__file__).parent), prepend=os.pathsep)


def take_attempts(attempts: Path) -> list[str]:
    """Return the attempts to use a default port since the last call."""
    if lines := attempts.read_text().splitlines():
        attempts.write_text("")
    return lines
