"""HTTP routes of online backups (backup.py)."""

import asyncio
import logging
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Annotated, Final

import msgspec
from aiohttp import web

from wukong.api.admin.backup import Backups, ResponseAborted
from wukong.api.data.slots import Slots
from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok, operator_post
from wukong.backup.framing import BackupStart
from wukong.channel.commands import RecordBackup, RecordBackupCopy

log = logging.getLogger(__name__)

FRAMES_CONTENT_TYPE: Final = "application/octet-stream"
# The response is aborted when the client reads nothing for this long.
SEND_TIMEOUT_S: Final = 30.0


class BeginBody(msgspec.Struct):
    """Request body of /backup/begin."""

    base: Annotated[
        list[tuple[int, int]], "[index, term] per slot of the backup that this one continues; empty: a full backup"
    ] = []
    cluster: Annotated[str, "The cluster's number in that backup"] = ""
    full: Annotated[bool, "true: the client will also read all rows, although there is a `base`"] = False


class RowsBody(msgspec.Struct):
    """Request body of /backup/rows."""

    id: Annotated[str, "`id` from the response of /backup/begin"]
    slot: Annotated[int, "Number of the slot, from 0"]
    after: Annotated[bytes, "Base64 of the last key that the client has; empty: from the start"] = b""


class EntriesBody(msgspec.Struct):
    """Request body of /backup/entries."""

    id: Annotated[str, "`id` from the response of /backup/begin"]
    slot: Annotated[int, "Number of the slot, from 0"]
    after: Annotated[int, "The last index that the client has; 0: from the base"] = 0


class EndBody(msgspec.Struct):
    id: Annotated[str, "`id` from the response of /backup/begin"]
    at_ms: Annotated[
        int, "`at_ms` from that response, once the whole backup is safely stored; 0: the backup has failed"
    ] = 0


class CopiedBody(msgspec.Struct):
    at_ms: Annotated[int, "`at_ms` of the newest backup in the copy; 0: no further copies will be made"]


class BackupRoutes:
    """HTTP routes of backups. For operators only, because a backup contains all data."""

    def __init__(self, backups: Backups, slots: Slots) -> None:
        self._backups = backups
        self._slots = slots

    @operator_post("/backup/begin", is_change=False)
    async def begin(self, body: BeginBody) -> BackupStart:
        """Start a backup."""
        return await self._backups.begin(body.base, body.cluster, is_full=body.full or not body.base)

    @operator_post("/backup/rows", is_change=False, answers=(bytes,), content_type=FRAMES_CONTENT_TYPE)
    async def rows(self, body: RowsBody, request: web.Request) -> web.StreamResponse:
        """Stream the rows of a slot from the snapshot of a running backup."""
        return await stream_frames(request, self._backups.rows(body.id, body.slot, body.after))

    @operator_post("/backup/entries", is_change=False, answers=(bytes,), content_type=FRAMES_CONTENT_TYPE)
    async def entries(self, body: EntriesBody, request: web.Request) -> web.StreamResponse:
        """Stream the entries of a slot's log since the previous backup, for an incremental one."""
        return await stream_frames(request, self._backups.entries(body.id, body.slot, body.after))

    @operator_post("/backup/end", is_change=False, coded_errors=(503,))
    async def end(self, body: EndBody) -> Ok:
        """End a backup, and record the time of a complete one for monitoring."""
        refuse_if(
            not 0 <= body.at_ms < 1 << 63,
            "at_ms must be the at_ms that /backup/begin returned, or 0 if the backup is incomplete",
        )
        self._backups.end(body.id)
        # The time comes from the client, because its session may have expired while it synced the files.
        if body.at_ms:
            await self._slots.execute_in_slot(0, RecordBackup(body.at_ms))
        return OK

    @operator_post("/backup/copied", example={"at_ms": 0}, is_change=False, coded_errors=(503,))
    async def copied(self, body: CopiedBody) -> Ok:
        """Record that the backups were copied to another machine. From then on, the status warns if copies stop."""
        refuse_if(
            not 0 <= body.at_ms < 1 << 63,
            "at_ms must be the time of the newest copied backup in unix ms, or 0 if no more copies will be made",
        )
        await self._slots.execute_in_slot(0, RecordBackupCopy(body.at_ms))
        return OK


async def stream_frames(request: web.Request, frames: AsyncGenerator[bytes]) -> web.StreamResponse:
    """Send frames as a streaming response. A client that misses END_FRAME requests the rest again."""
    # nginx would store up to 1 GiB on its disk. While a slow client reads that, the backup would expire as idle.
    response = web.StreamResponse(headers={"Content-Type": FRAMES_CONTENT_TYPE, "X-Accel-Buffering": "no"})
    await response.prepare(request)
    try:
        async with aclosing(frames):
            async for frame in frames:
                async with asyncio.timeout(SEND_TIMEOUT_S):
                    await response.write(frame)
        await response.write_eof()
    except (ResponseAborted, TimeoutError, ConnectionError) as error:
        log.info("a backup response was aborted: %s", type(error).__name__)
        if request.transport is not None:
            request.transport.abort()
    return response
