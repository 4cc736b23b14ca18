"""Servers on a copy of what a released version has written, and the commands of any version."""

import asyncio
import shutil
from pathlib import Path

from tests.released.write import BACKUPS, DATA, FILES, SETTINGS
from tests.support.cluster import merged
from tests.support.files import file_settings
from tests.support.forkserver import forkserver, run_wukong
from tests.support.server import ServerProcess


def server_for(directory: Path, version: str) -> ServerProcess:
    """Return a stopped server with the settings that a version's data needs."""
    files = {"wukong": {"files": file_settings()}} if version in FILES else {}
    return ServerProcess(directory, merged(SETTINGS, files))


def copied_server(directory: Path, version: str) -> ServerProcess:
    """Return a stopped server with a version's data directory and file store."""
    shutil.copytree(DATA[version], directory / "data")
    if version in FILES:
        shutil.copytree(FILES[version], directory / "files")
    return server_for(directory, version)


def restore_options(directory: Path, version: str) -> list[str]:
    """Return the options of `wukong restore` that fill the directories of a server."""
    return [f"--data-dir={directory / 'data'}", *([f"--files-dir={directory / 'files'}"] if version in FILES else [])]


def restored_server(directory: Path, version: str, *options: str) -> ServerProcess:
    """Return a stopped server that today's command has restored from a version's backups."""
    code, _, errors = run_wukong("restore", BACKUPS[version], *restore_options(directory, version), *options)
    assert code == 0, errors
    return server_for(directory, version)


async def run(program: Path, server: ServerProcess, *arguments: object, status: int = 0) -> str:
    """Run a command of a version against a server, and return its output."""
    (log := server.directory / "command.log").unlink(missing_ok=True)
    command = forkserver(program).start([*map(str, arguments), "--api", server.http_url], log)
    assert await asyncio.to_thread(command.wait) == status, log.read_text()
    return log.read_text()
