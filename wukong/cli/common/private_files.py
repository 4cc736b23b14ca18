"""Writes files that only their owner can read."""

import os
import secrets
from collections.abc import Callable
from pathlib import Path

from wukong.cli.common.output import os_errors_at
from wukong.util.process import sync_file


def write_if_absent(file: Path, value: str) -> bool:
    """Write a secret or a first configuration to a new private file. Returns False if the file exists.

    An existing file is not changed. Raises OSError.
    """
    try:
        write_private_file(file, value, os.link)
    except FileExistsError:
        return False
    return True


def write_private_file(file: Path, value: str, publish: Callable[[Path, Path], object]) -> None:
    """Write a file atomically, readable only by its owner: a secret, a first configuration, or the saved servers.

    `publish` moves the finished temporary file to its final name, for example `os.link` or `os.replace`.
    """
    temporary = file.with_name(f"{file.name}.{secrets.token_hex(8)}")
    with os_errors_at(file):
        try:
            with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as output:
                output.write(value + "\n")
                output.flush()
                sync_file(output.fileno())
            publish(temporary, file)
        finally:
            temporary.unlink(missing_ok=True)
