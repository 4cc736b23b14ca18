"""`wukong cluster secret`: generates the secret with which the nodes of a cluster authenticate each other."""

import secrets
from pathlib import Path
from typing import Annotated, Final

import typer

from wukong.cli.common.command import command
from wukong.cli.common.options import path
from wukong.cli.common.output import Result
from wukong.cli.common.private_files import write_if_absent

SECRET_BYTES: Final = 32


@command
def secret(
    file: Annotated[
        Path | None,
        typer.Argument(help="File to create. An existing file is never overwritten.", metavar="[FILE]", parser=path),
    ] = None,
) -> Result:
    """Generate a random value for cluster.secret.

    The value is printed, or written to FILE, which only its owner can read. All nodes need the same value, so generate
    it only once.

    Example: wukong cluster secret /etc/wukong/cluster.secret
    """
    value = generate_secret()
    if file is None:
        return Result({"secret": value}, value)
    is_written = write_if_absent(file, value)
    text = f"{file}: written" if is_written else f"{file}: already exists and was not changed"
    return Result({"file": str(file), "made": is_written}, text)


def generate_secret() -> str:
    """Return a new random secret, for `cluster.secret` or a token of a first configuration."""
    return secrets.token_urlsafe(SECRET_BYTES)
