"""Secrets that a node generates and keeps in its data directory, readable only by the server's user.

Anyone who can read `operator.token` is an operator of this node. An address could not prove that, because proxies,
tunnels and sidecars also connect from this machine. The command line finds the file automatically
(cli/common/local_server.py).
"""

import logging
import os
import secrets
import stat
from pathlib import Path
from typing import Final

from wukong.errors import DataError
from wukong.util import paths
from wukong.util.process import sync_file

OPERATOR_TOKEN_FILE: Final = "operator.token"
SECRET_BYTES: Final = 32

log = logging.getLogger(__name__)

_OTHER_USERS: Final = stat.S_IRWXG | stat.S_IRWXO


def load_or_create_secret(path: Path, *, accept_readable: bool = False) -> str:
    """Read a hex secret from its file, or write a new one if the file is missing, invalid or exposed. Blocks.

    A secret that other users could have read is replaced, unless accept_readable is set: then only its permissions are
    corrected. Raises OSError, DataError.
    """
    if paths.is_dir(path):
        # Container engines create a directory if a file to mount does not exist.
        raise DataError(f"{path} must be a file, but is a directory; remove it so that the node can create the file")
    if existing := _read(path, accept_readable):
        return existing
    path.unlink(missing_ok=True)
    secret = secrets.token_hex(SECRET_BYTES)
    handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with os.fdopen(handle, "w") as file:
        file.write(secret)
        file.flush()
        sync_file(handle)
        if os.fstat(handle).st_mode & _OTHER_USERS:
            log.warning(
                "the secret in %s is readable by other users, because its file system does not support permissions; "
                "move the data directory to a file system that does",
                path,
            )
    return secret


def _read(path: Path, also_if_open: bool) -> str:
    """Read the secret from its file; "" if the file is missing, invalid or cannot be trusted."""
    try:
        handle = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError:
        # Includes symbolic links and files of other users: both are replaced.
        return ""
    with os.fdopen(handle, "rb") as file:
        text = file.read(2 * SECRET_BYTES + 1).decode(errors="replace")
        status = os.fstat(handle)
    if len(text) != 2 * SECRET_BYTES or not text.isalnum() or status.st_uid != os.geteuid():
        return ""
    if status.st_mode & _OTHER_USERS and _restrict_permissions(path) and not also_if_open:
        log.warning("%s was readable by other users; replacing the secret", path)
        return ""
    return text


def _restrict_permissions(path: Path) -> bool:
    """Make a file accessible to its owner only, and return whether that worked.

    False if the file system does not support it, so that a new file would not help.
    """
    try:
        path.chmod(0o600)
        return not path.stat().st_mode & _OTHER_USERS
    except OSError:
        return False
