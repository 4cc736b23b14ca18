"""Offers this node's database and search index as files, for `wukong cluster copy-data` on a new node.

A copy runs as a backup with a checkpoint (backup.py), so it has the same limits. See docs/design/data-copy.md.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, Callable
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
from aiohttp import web

from wukong.api.admin.backup import CONFLICT, Backups, ResponseAborted
from wukong.api.admin.backup_routes import FRAMES_CONTENT_TYPE, stream_frames
from wukong.api.http.request import refuse_if
from wukong.api.http.route import operator_post
from wukong.backup.checkpoint import Checkpoint
from wukong.backup.data_copy import CopyStart, is_copied_name
from wukong.backup.framing import UNREADABLE, content_bytes, frame_of
from wukong.errors import DataError, RequestRefused, Unavailable
from wukong.raft.log import Snapshot
from wukong.search.index_files import link_index
from wukong.store.datadir import STORE_FOLDER, Formation
from wukong.store.own_files import SEARCH_FOLDER
from wukong.util import paths


class CopyBeginBody(msgspec.Struct):
    """Request body of /backup/data/begin."""

    search: Annotated[bool, "false: omit the search index"] = True


class CopyFileBody(msgspec.Struct):
    """Request body of /backup/data/file."""

    id: Annotated[str, "`backup.id` from the response of /backup/data/begin"]
    name: Annotated[str, "One of the `files` in that response"]
    offset: Annotated[int, "How many bytes of the file the client already has"] = 0


class DataCopyRoutes:
    """HTTP routes that copy this node's data. index: the folder of its search index."""

    def __init__(
        self, backups: Backups, formation: Formation, snapshot_at: Callable[[int, int], Snapshot], index: Path
    ) -> None:
        self._backups, self._formation, self._snapshot_at, self._index = backups, formation, snapshot_at, index

    @operator_post("/backup/data/begin", is_change=False)
    async def begin(self, body: CopyBeginBody) -> CopyStart:
        """Start a backup whose files fill the data directory of a new node with the same version."""
        try:
            backup, checkpoint = await self._backups.begin_with_checkpoint()
        except (OSError, DataError) as error:
            raise RequestRefused(
                f"this node cannot provide its files, because {error}. Copy from another node, or start the new node "
                "with an empty data directory",
                status=CONFLICT,
            ) from None
        try:
            members = [self._snapshot_at(slot, head.index).members for slot, head in enumerate(backup.slots)]
            if body.search:
                # Not before the checkpoint, whose rows say whether erased text may still have to be purged.
                await checkpoint.run(partial(link_index, self._index, checkpoint.path / SEARCH_FOLDER))
            files = await checkpoint.run(partial(_list_files, checkpoint.path))
        except (ValueError, OSError) as error:
            self._backups.end(backup.id)
            raise Unavailable(f"the copy could not be started: {error}; try again") from None
        return CopyStart(backup, list(self._formation.members), [list(each) for each in members], files)

    @operator_post("/backup/data/file", is_change=False, answers=(bytes,), content_type=FRAMES_CONTENT_TYPE)
    async def file(self, body: CopyFileBody, request: web.Request) -> web.StreamResponse:
        """Stream one of the files of such a backup."""
        refuse_if(not 0 <= body.offset < 1 << 62, "offset must be from 0 to the size of the file")
        checkpoint = self._backups.find_checkpoint(body.id)
        path = checkpoint.path / body.name.removeprefix(f"{STORE_FOLDER}/")
        is_listed = is_copied_name(body.name) and await asyncio.to_thread(paths.is_file, path)
        refuse_if(not is_listed, "name must be one of the files that /backup/data/begin has listed")
        frames = self._read_frames(body, checkpoint, path)
        return await stream_frames(request, self._backups.file(body.id, body.name, body.offset, frames))

    async def _read_frames(self, body: CopyFileBody, checkpoint: Checkpoint, path: Path) -> AsyncGenerator[bytes]:
        offset, frame_bytes = body.offset, self._backups.frame_bytes
        try:
            while frame := await checkpoint.run(partial(_read_frame, path, offset, frame_bytes)):
                yield frame
                offset += content_bytes(frame)
        except OSError as error:
            self._backups.cancel(body.id, f"{body.name} {UNREADABLE}: {error}")
            raise ResponseAborted from error


def _list_files(checkpoint: Path) -> dict[str, int]:
    folders = {STORE_FOLDER: checkpoint, SEARCH_FOLDER: checkpoint / SEARCH_FOLDER}
    return {
        f"{name}/{path.name}": path.stat().st_size
        for name, folder in folders.items()
        for path in paths.list_dir(folder)
        if paths.is_file(path)
    }


def _read_frame(path: Path, offset: int, size_bytes: int) -> bytes:
    """A frame with a part of a file; empty at its end."""
    with path.open("rb", buffering=0) as file:
        data = os.pread(file.fileno(), size_bytes, offset)
    return frame_of(data) if data else b""
