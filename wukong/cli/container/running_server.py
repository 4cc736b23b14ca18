"""Reads address, token and data directory of the server in this container, for `docker exec` and health checks.

Such commands get the container's original environment, without the values that the entry point derived from it and from
the configuration file. So they are read from the server process. Health checks import this module every few seconds: it
must not import others.
"""

import json
import os
from typing import Final

SERVER_VARIABLE: Final = "WUKONG_IS_SERVER"
# Variables that commands take over from the server.
SHARED_VARIABLES: Final = ("WUKONG_API", "WUKONG_TOKEN", "WK_DATADIR")


def server_environment(processes: str = "/proc") -> dict[str, str]:
    """Read API address, token and data directory from the environment of the server process in this container.

    Returns nothing if there is no server, or if it runs as another user.
    """
    for process in _process_directories(processes):
        try:
            # On a host, /proc also lists servers in containers: skip them.
            if _mount_namespace(process) != _mount_namespace(f"{processes}/self"):
                continue
            with open(f"{process}/environ", "rb") as file:
                content = file.read()
        except OSError:
            continue
        found = dict(os.fsdecode(entry).split("=", 1) for entry in content.split(b"\0") if b"=" in entry)
        if SERVER_VARIABLE in found:
            return {name: found[name] for name in SHARED_VARIABLES if name in found}
    return {}


def read_secret_file(path: str) -> str:
    """Read the file of a WK_..._FILE variable, without its last line endings. Raises OSError, UnicodeError.

    It may be in UTF-16, as PowerShell writes it. A byte-order mark in UTF-8 stays, because other nodes may have it in
    the same secret. The server warns about that mark."""
    with open(path, "rb") as file:
        content = file.read()
    # JSON's detection works for every text that starts with ASCII characters.
    text = content.decode(json.detect_encoding(content).removesuffix("-sig"))
    if "\0" in text:
        raise UnicodeError("a variable cannot contain a null character")
    return text.replace("\r\n", "\n").replace("\r", "\n").rstrip("\n")


def _mount_namespace(process: str) -> str:
    """Return the id of a process's mount namespace, which differs between containers."""
    return os.readlink(f"{process}/ns/mnt")


def _process_directories(processes: str) -> list[str]:
    try:
        numbers = [int(name) for name in os.listdir(processes) if name.isdecimal()]
    except OSError:
        return []
    return [f"{processes}/{number}" for number in sorted(numbers)]
