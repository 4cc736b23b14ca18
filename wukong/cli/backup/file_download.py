"""Downloads the users' files of a backup, after its rows and entries.

No failure of the store, of the node or of the backup's disk ends the backup: the files that it lacks are listed, and
the next backup fetches them.
"""

import asyncio
import math
from collections.abc import Sequence
from contextlib import aclosing
from itertools import takewhile
from pathlib import Path
from time import monotonic
from typing import Literal, NamedTuple

import msgspec

from wukong.backup.files import selection
from wukong.backup.files.saved import FileProgress, SavedFile
from wukong.backup.files.saving import CopyWriter, FileFaults, FileSaver
from wukong.backup.manifest import Backup, FilesPart, Manifest, backup_chain
from wukong.channel.schema.formats import FILES_FORMAT
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.files.server import Total
from wukong.cli.files.transfers import NOT_FOUND, Transfers, find_unneeded, list_pages, read_chunks
from wukong.client.admin import AdminClient
from wukong.client.errors import ApiError


class FileOptions(NamedTuple):
    """What a command says about the files of its backup."""

    are_wanted: bool | None = None
    """--files or --without-files; None for the default."""
    time_limit_s: float = math.inf
    """After fetching for this long, it leaves the remaining files to the next backup."""


class _Status(msgspec.Struct):
    store: Literal["off", "directory", "bucket"] = "off"
    detail: str = ""
    totals: dict[str, Total] = {}


class FileDownload:
    """Saves the files of one backup."""

    def __init__(self, admin: FailoverClient, progress: FileProgress, options: FileOptions) -> None:
        self._admin = admin
        self._progress = progress
        self._options = options
        self._transfers = Transfers(admin)
        self._absent_ids: set[str] = set()
        self._problem = ""
        self._fetching_bytes = 0
        """The size of the files that are being downloaded."""
        self.faults = FileFaults()
        self.store_bytes = 0
        """The size of the cluster's files; 0 if no node has reported it."""

    async def run(self, folder: Path, manifest: Manifest, earlier: Sequence[Backup]) -> FilesPart | None:
        """Save the files that a new backup needs. None if the cluster has none. Raises DataError.

        earlier: the other backups of the directory, newest first."""
        if manifest.entries < FILES_FORMAT:
            return None
        status = await self._read_status()
        self.store_bytes = sum(total.bytes for total in status.totals.values())
        store = selection.last_store_kind(earlier) if status.store == "off" else status.store
        part = selection.plan_files(store, self._options.are_wanted, earlier)
        if part.is_left_out:
            return part if store else None
        if manifest.base:
            wanted = await self._find_lacking(folder, manifest)
        else:
            wanted = await asyncio.to_thread(selection.required_files, folder, manifest.slots)
        if not wanted and not store:
            return None
        saver = FileSaver(Backup(folder, manifest), earlier, wanted, self._progress, is_server_running=True)
        for _ in saver.link_earlier():
            await asyncio.sleep(0)  # lets Ctrl-C end the command
        if not self._problem:
            await self._fetch_all(saver)
        await self._drop_deleted(saver)
        part = await asyncio.to_thread(saver.finish, part)
        problem = ""
        if wanted.keys() - self._absent_ids - saver.damaged_ids:
            problem = saver.problem or self._problem or status.detail or self._transfers.problem
        self.faults = saver.faults._replace(problem=problem)
        return part

    async def _read_status(self) -> _Status:
        try:
            return await self._admin.ask(_Status, "GET", "/file/status")
        except ApiError:
            return _Status()

    async def _find_lacking(self, folder: Path, manifest: Manifest) -> dict[str, SavedFile]:
        """Return the files that an incremental backup needs, and of which its chain has no intact copy."""
        chain = await asyncio.to_thread(backup_chain, Backup(folder, manifest))
        named, checksums = await asyncio.to_thread(selection.survey_chain, chain[:-1])
        await asyncio.to_thread(named.update, selection.uploaded_ids(folder, manifest))
        try:
            # A file that was erased before the chain's full backup is needed at none of its times.
            return {
                each.id: each
                async for page in list_pages(self._admin)
                for each in page
                if not each.accepts(checksums.get(each.id, ""))
                and (each.is_required or (each.state == "erased" and each.id in named))
            }
        except ApiError as error:
            self._problem = str(error)
            return {file_id: SavedFile(file_id) for file_id in named - checksums.keys()}

    async def _fetch_all(self, saver: FileSaver) -> None:
        limit_s = self._options.time_limit_s
        deadline = monotonic() + limit_s
        files = takewhile(lambda _: saver.can_write and monotonic() < deadline, list(saver.wanted.values()))
        await self._transfers.for_each(files, lambda file: self._fetch(file, saver))
        if monotonic() >= deadline:
            self._problem = f"the job fetches files for at most {limit_s / 60:g} minutes; `wukong backup` has no limit"

    async def _fetch(self, file: SavedFile, saver: FileSaver) -> None:
        with saver.catching_disk_errors():
            saver.require_room(self._fetching_bytes + file.size)
            self._fetching_bytes += file.size
            try:
                sha256 = await self._transfers.attempt(lambda node: _download(node, file, saver.folder), [NOT_FOUND])
            except ApiError:
                self._absent_ids.add(file.id)
                return
            finally:
                self._fetching_bytes -= file.size
            if sha256:
                saver.add_copy(file, sha256)

    async def _drop_deleted(self, saver: FileSaver) -> None:
        """Give up the files that the cluster has erased or deleted during the backup: those are not lost."""
        try:
            for file_id in await find_unneeded(self._admin, self._absent_ids | saver.damaged_ids):
                del saver.wanted[file_id]
        except ApiError as error:
            self._problem, self._absent_ids = str(error), set()


async def _download(node: AdminClient, file: SavedFile, folder: Path) -> str:
    """Write a file's copy, and return its checksum. Raises ApiError, or OSError for the backup's disk."""
    writer = await asyncio.to_thread(CopyWriter, file.path_in(folder))
    try:
        async with aclosing(read_chunks(node, file)) as chunks:
            async for chunk in chunks:
                await asyncio.to_thread(writer.write, chunk)
        return await asyncio.to_thread(writer.finish)
    finally:
        writer.abort()
