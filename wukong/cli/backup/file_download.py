"""Downloads the users' files of a backup, after its rows and entries.

No failure of the store or of the node ends the backup: the files that it lacks are listed, and the next backup fetches
them.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from itertools import takewhile
from pathlib import Path
from typing import Final

import msgspec

from wukong.backup import file_saving
from wukong.backup.file_saving import CopyWriter, FileSaver
from wukong.backup.manifest import Backup, FilesPart, Manifest, backup_chain
from wukong.backup.saved_files import FileProgress, SavedFile
from wukong.channel.schema.formats import FILES_FORMAT
from wukong.cli.common.api_clients import FailoverClient
from wukong.client.admin import AdminClient, HttpResponse
from wukong.client.errors import ApiError, ApiUnavailable
from wukong.limits import MIB
from wukong.util.tasks import run_in_parallel

PARALLEL_COUNT: Final = 4
RETRY_DELAYS_S: Final = (0.2, 1.0)
# After this many files in a row have failed, the store counts as down.
FAILURES_LIMIT_COUNT: Final = 12
_READ_TIMEOUT_S: Final = 40.0
_EXPORT: Final = "/file/export"


class _Status(msgspec.Struct):
    store: str
    detail: str = ""


class _Page(msgspec.Struct):
    files: list[SavedFile]
    cursor: str


class FileDownload:
    """Saves the files of one backup."""

    def __init__(self, admin: FailoverClient, progress: FileProgress) -> None:
        self._admin = admin
        self._progress = progress
        self._failures_count = 0
        self._absent_ids: set[str] = set()
        self._store_problem = ""
        self.problem = ""
        """Why files could not be fetched that the store may have. Empty if it has lost all that the backup lacks."""
        self.damaged_count = 0
        """Files of which an earlier backup has a damaged copy."""

    async def run(self, folder: Path, manifest: Manifest, earlier: Sequence[Backup]) -> FilesPart | None:
        """Save the files that a new backup needs. None if the cluster has none. Raises DataError or OSError.

        earlier: the other backups of the directory, newest first."""
        if manifest.entries < FILES_FORMAT:
            return None
        store = await self._ask_store_kind() or file_saving.last_store_kind(earlier)
        if store == "bucket":
            return FilesPart(store="bucket")
        if manifest.base:
            wanted = await self._find_lacking(folder, manifest)
        else:
            wanted = await asyncio.to_thread(file_saving.required_files, folder, manifest.slots)
        if not wanted and not store:
            return None
        saver = FileSaver(folder, wanted, self._progress)
        for _ in saver.link_earlier(() if manifest.base else earlier):
            await asyncio.sleep(0)  # lets Ctrl-C end the command
        self.damaged_count = len(saver.damaged_ids)
        files = takewhile(lambda _: self._failures_count < FAILURES_LIMIT_COUNT, list(wanted.values()))
        await run_in_parallel(lambda file: self._fetch(file, saver), files, PARALLEL_COUNT)
        await self._drop_deleted(wanted)
        self.problem = (self._store_problem or self.problem) if wanted.keys() - self._absent_ids else ""
        return await asyncio.to_thread(saver.finish)

    async def _ask_store_kind(self) -> str:
        """Empty if the node has no store, or does not answer."""
        try:
            status = await self._admin.ask(_Status, "GET", "/file/status")
        except ApiError:
            return ""
        self._store_problem = status.detail
        return "" if status.store == "off" else status.store

    async def _list_files(self) -> AsyncIterator[SavedFile]:
        page = None
        while page is None or page.cursor:
            page = await self._admin.ask(_Page, "GET", "/file/list", query={"cursor": page.cursor if page else ""})
            for file in page.files:
                yield file

    async def _find_lacking(self, folder: Path, manifest: Manifest) -> dict[str, SavedFile]:
        """Return the files that an incremental backup needs, and of which its chain has no copy."""
        chain = await asyncio.to_thread(backup_chain, Backup(folder, manifest))
        named, present = await asyncio.to_thread(file_saving.survey_chain, chain[:-1])
        await asyncio.to_thread(named.update, file_saving.uploaded_ids(folder, manifest))
        try:
            # A file that was erased before the chain's full backup is needed at none of its times.
            return {
                each.id: each
                async for each in self._list_files()
                if each.id not in present and (each.is_required or (each.state == "erased" and each.id in named))
            }
        except ApiError as error:
            self.problem, self._failures_count = str(error), FAILURES_LIMIT_COUNT
            return {file_id: SavedFile(file_id) for file_id in named - present}

    async def _fetch(self, file: SavedFile, saver: FileSaver) -> None:
        nodes = self._admin.nodes
        for attempt, delay_s in enumerate((0, *RETRY_DELAYS_S)):
            await asyncio.sleep(delay_s)
            try:
                saver.add(file, await _download(nodes[attempt % len(nodes)], file, saver.folder))
            except ApiError as error:
                if error.code != "file_not_found":
                    self.problem = str(error)
                    continue
                self._absent_ids.add(file.id)
            self._failures_count = 0
            return
        self._failures_count += 1

    async def _drop_deleted(self, wanted: dict[str, SavedFile]) -> None:
        """Give up the files that the cluster has erased or deleted during the backup: those are not lost."""
        if not self._absent_ids:
            return
        try:
            lost = {each.id async for each in self._list_files() if each.is_required and each.id in self._absent_ids}
        except ApiError as error:
            self.problem, self._absent_ids = str(error), set()
            return
        for file_id in self._absent_ids - lost:
            del wanted[file_id]


async def _download(node: AdminClient, file: SavedFile, folder: Path) -> str:
    """Write a file's copy, and return its checksum. Raises ApiError, or OSError for the backup's disk."""
    writer = await asyncio.to_thread(CopyWriter, file.path_in(folder))
    try:
        async with aclosing(_read_chunks(node, file.id)) as chunks:
            async for chunk in chunks:
                await asyncio.to_thread(writer.write, chunk)
        if writer.size_bytes != file.size:
            raise ApiUnavailable(node.base_url, _EXPORT, "the response was interrupted")
        return await asyncio.to_thread(writer.finish)
    finally:
        writer.abort()


async def _read_chunks(node: AdminClient, file_id: str) -> AsyncGenerator[bytes, None]:
    # A generator, because the client would take an OSError of the backup's disk in its block for one of the network.
    async with node.open("GET", _EXPORT, query={"file": file_id}, silence_s=_READ_TIMEOUT_S) as answer:
        if answer.status != 200:
            raise node.refusal(_EXPORT, HttpResponse(answer.status, "", await answer.read()))
        async for chunk in answer.content.iter_chunked(MIB):
            yield chunk
