"""Separates the tests from the variables, the home directory and the servers of the developer."""

import os
from pathlib import Path

import pytest

from tests.support.downloads import hide_proxy_variables
from tests.support.port_guard import sitecustomize as port_guard

# The server, the commands, the examples and the backup job read these.
_PRODUCT_PREFIXES = ("WK_", "DEFAULT_WK_", "WUKONG_", "_WUKONG_", "AWS_", "S3_", "RESTIC_")
_PRODUCT_VARIABLES = {"BACKUP_FILES", "KEEP_FULL_BACKUPS", "KEEP_SNAPSHOTS", "NOTIFY_SOCKET", "JOURNAL_STREAM"}
# These change the colors, width or language of what commands print. Typer forces colors on GitHub's runners.
_OUTPUT_PREFIXES = ("LC_", "TTY_", "TYPER_", "_TYPER_")
_OUTPUT_VARIABLES = {
    *("FORCE_COLOR", "CLICOLOR_FORCE", "PY_COLORS", "PYTHON_COLORS", "COLORTERM", "GITHUB_ACTIONS"),
    *("COLUMNS", "LINES", "TERMINAL_WIDTH", "LANGUAGE"),
}
_PYTHON_VARIABLES = {
    *("PYTHONIOENCODING", "PYTHONUTF8", "PYTHONWARNINGS", "PYTHONSAFEPATH"),
    # Many containers set this one. Every server that a test starts would then compile the whole program again.
    "PYTHONDONTWRITEBYTECODE",
}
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


def reset_variables() -> None:
    """Remove the environment variables that would change the results of tests, and set those that all tests need."""
    hide_proxy_variables()
    unwanted = _PRODUCT_VARIABLES | _OUTPUT_VARIABLES | _PYTHON_VARIABLES
    for name in list(os.environ):
        is_unwanted = name in unwanted or name.startswith(_PRODUCT_PREFIXES + _OUTPUT_PREFIXES)
        if is_unwanted and name.removeprefix("WUKONG_") not in _TEST_SETTINGS:
            del os.environ[name]
    os.environ["LANG"] = "C.UTF-8"
    # Otherwise each process that imports aiohttp parses all root certificates twice, a tenth of a server's start.
    os.environ["SSL_CERT_FILE"] = os.devnull
    # Released versions would start workers by the CPU count of the machine. A test's own settings take precedence.
    os.environ["DEFAULT_WK_WUKONG_WORKERS"] = "0"
    # Tests poll /health like a load balancer, which would otherwise delay every stop.
    os.environ["DEFAULT_WK_WUKONG_STOPDELAY"] = "off"


def replace_home(home: Path, patch: pytest.MonkeyPatch) -> None:
    """Make an empty directory the home directory, with links to the files of tools in the real one."""
    for name in _TOOL_FILES:
        if (original := Path.home() / name).exists():
            (home / name).parent.mkdir(exist_ok=True)
            (home / name).symlink_to(original)
    patch.setenv("HOME", str(home))
    patch.delenv("XDG_CONFIG_HOME", raising=False)
    patch.delenv("XDG_STATE_HOME", raising=False)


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
