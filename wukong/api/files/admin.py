"""The routes with which operators check, adopt, back up and restore the store of files."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Final, Literal

import msgspec
from aiohttp import web

from wukong.api.data.channel_names import parse_operator_channel
from wukong.api.files.deletion import FileSweeper, totals_of_cluster
from wukong.api.files.downloads import send_file
from wukong.api.files.files import Files, no_such_file, parse_file_id
from wukong.api.files.media import media_type_of
from wukong.api.files.ownership import ProblemName
from wukong.api.files.routes import BYTES_ANSWER, FILE, FileQuery
from wukong.api.files.uploads import store_upload
from wukong.api.http.body import Uint8, Uint64
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok, Refusal, get, operator_post
from wukong.channel.commands import DeleteFile, ReviveFile
from wukong.channel.messages.files.ids import is_file_id, slot_of_file
from wukong.channel.messages.files.rows import COMPLETE_STATES, FileRow, FileState, files_after
from wukong.channel.schema.formats import FILES_FORMAT
from wukong.channel.schema.row_keys import channel_of_part
from wukong.errors import RequestRefused, Unavailable
from wukong.files.store import StoreError
from wukong.limits import MAX_FILE_BYTES

PAGE_COUNT: Final = 500
_CURSOR: Final = "`cursor` of the previous response; empty at first"
_NEXT_CURSOR: Final = "Send it to continue; empty when all is done"
_REFUSALS: Final = dict.fromkeys((403, 404, 409), Refusal)


class TotalShape(msgspec.Struct):
    files: Annotated[int, "Their number"]
    bytes: Annotated[int, "Their size"]


class FileStatusShape(msgspec.Struct):
    store: Annotated[Literal["off", "directory", "bucket"], "The kind of this node's store"]
    location: Annotated[str, "The directory's path or the bucket's address"]
    url: Annotated[str, "The beginning of the files' addresses"]
    problem: Annotated[ProblemName | Literal[""], "Why this node takes no uploads; empty if it does"]
    detail: Annotated[str, "The problem and what to do, for people"]
    installation: Annotated[str, "The cluster's installation id, which the store's owner must have"]
    epoch: Annotated[str, "The cluster's content epoch, which the store's owner must have"]
    totals: Annotated[dict[str, TotalShape], "The cluster's files by their state"]
    overdue_s: Annotated[int, "How long a deletion has been due"]


class ListQuery(msgspec.Struct):
    cursor: Annotated[str, _CURSOR] = ""


class FileShape(msgspec.Struct):
    id: Annotated[str, "The id in its address"]
    state: Annotated[str, "reserved, receiving, unsent, live, released, erased or deleting"]
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[int, CHANNEL_TYPE]
    message_seq: Annotated[int, "The message that it belongs or belonged to; 0 if it was never sent"]
    size: Annotated[int, "In bytes"]
    type: Annotated[str, "Its media type"]
    # Not `sha256`: the backups of version 0.8 would take that for the checksum of a copy that they have.
    digest: Annotated[str, "The SHA-256 of its upload, in hex; empty if it has none, as before log format 13"]


class FileListShape(msgspec.Struct):
    files: Annotated[list[FileShape], "In the order of their ids"]
    cursor: Annotated[str, _NEXT_CURSOR]


class CheckBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    cursor: Annotated[str, _CURSOR] = ""
    delete_extra: Annotated[bool, "true: delete the files that the cluster does not know"] = False


class CheckShape(msgspec.Struct):
    checked: Annotated[int, "Number of the cluster's files that this request has compared"]
    missing: Annotated[list[FileShape], "Files whose bytes the store lacks, or has with another size"]
    extra: Annotated[list[str], "Ids of the files in the store that the cluster does not know"]
    cursor: Annotated[str, _NEXT_CURSOR]


class DeleteBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    file: Annotated[str, FILE]


class AdoptBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    force: Annotated[bool, "true: also take a store that has no owner, or that a move has left"] = False


class RestoreQuery(msgspec.Struct):
    file: Annotated[str, FILE]
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[Uint8, CHANNEL_TYPE]
    message_seq: Annotated[Uint64, "The message that the file belonged to"]
    type: Annotated[str, "Its media type"] = ""


class FileAdmin:
    def __init__(self, files: Files, sweeper: FileSweeper) -> None:
        self._files, self._slots, self._sweeper = files, files.slots, sweeper

    @get("/file/status", for_operators=True)
    async def status(self) -> FileStatusShape:
        """Check this node's store of files, and count the cluster's files."""
        files = self._files
        problem = await files.ownership.check() if files.is_on else None
        slot_0 = (await self._slots.read_all())[0]
        return FileStatusShape(
            store="off" if not files.is_on else "bucket" if files.config.s3.bucket else "directory",
            location=files.store.location if files.is_on else "",
            url=files.url if files.is_on else "",
            problem="" if problem is None else problem.name,
            detail="" if problem is None else problem.text,
            installation=slot_0.installation_id,
            epoch=str(slot_0.content_epoch),
            totals={name: TotalShape(*total) for name, total in totals_of_cluster(self._slots).items()},
            overdue_s=self._sweeper.overdue_s,
        )

    @get("/file/list", for_operators=True)
    async def list_files(self, query: ListQuery) -> FileListShape:
        """A page of the cluster's files, in every state."""
        rows = await self._read_page(query.cursor)
        return FileListShape([_shape(*each) for each in rows], rows[-1][0] if len(rows) == PAGE_COUNT else "")

    async def _read_page(self, cursor: str) -> list[tuple[str, FileRow]]:
        _check_cursor(cursor)
        rows: list[tuple[str, FileRow]] = []
        for state in await self._slots.read_all():
            rows += files_after(state, cursor, limit=PAGE_COUNT - len(rows)) if len(rows) < PAGE_COUNT else []
        return rows

    @get("/file/export", for_operators=True, **BYTES_ANSWER)
    async def export(self, query: FileQuery, request: web.Request) -> web.StreamResponse:
        """The bytes of a file for a backup, also after it was released or erased."""
        states = (*COMPLETE_STATES, FileState.ERASED)
        return await send_file(self._files, request, parse_file_id(query.file), lambda row: row.state in states)

    @operator_post("/file/restore", other=_REFUSALS, streams_body=True, audit_batch="/file/restore")
    async def restore(self, query: RestoreQuery, request: web.Request) -> Ok:
        """Give a restored message its deleted file back. The body is the file's bytes from a backup."""
        file_id, size_bytes = parse_file_id(query.file), request.content_length or 0
        channel = parse_operator_channel(query.channel_id, query.channel_type)
        refuse_if(request.content_length is None or size_bytes > MAX_FILE_BYTES, "send the file's Content-Length")
        refuse_if(slot_of_file(file_id) != self._slots.chat_of(channel)[0], "the file is not of this channel")
        command = ReviveFile(file_id, channel, query.message_seq, size_bytes, media_type_of(query.type, ""))
        await store_upload(self._files, request, request.content.readany, file_id, size_bytes, command)
        return OK

    @operator_post("/file/delete", other=_REFUSALS, for_back_ends=True, coded_errors=(503,))
    async def delete(self, body: DeleteBody) -> Ok:
        """Delete a file at once, also a reported one. Its message stays, with an address that gives 404."""
        file_id = parse_file_id(body.file)
        if await self._files.read_row(file_id) is None:
            raise no_such_file()
        await self._slots.execute_in_slot(slot_of_file(file_id), DeleteFile(file_id))
        with _explaining("the file is no longer served, and its bytes are deleted once that is possible: "):
            await self._sweeper.delete_bytes([file_id])
        return OK

    @operator_post("/file/adopt", example={"force": False}, other=_REFUSALS, coded_errors=(503,))
    async def adopt(self, body: AdoptBody) -> Ok:
        """Take the store over from the cluster that this one was restored from. That takes 20 s."""
        await self._slots.read_all_in_format(FILES_FORMAT)
        with _explaining():
            await self._files.ownership.adopt(is_forced=body.force)
        return OK

    @operator_post("/file/check", example={"delete_extra": False}, other=_REFUSALS, audit_batch="/file/check")
    async def check(self, body: CheckBody) -> CheckShape:
        """Compare a page of the store with the cluster's files."""
        with _explaining():
            return await self._check_page(body.cursor, deletes_extra=body.delete_extra)

    async def _check_page(self, cursor: str, *, deletes_extra: bool) -> CheckShape:
        store = self._files.store
        # The store is read first. A row exists before its bytes do, so no upload looks like an extra file.
        sizes = dict(await store.list_files(_check_cursor(cursor), PAGE_COUNT))
        rows = dict(await self._read_page(cursor))
        end = min((max(page) for page in (sizes, rows) if len(page) == PAGE_COUNT), default="")
        if end:
            sizes = {file_id: size for file_id, size in sizes.items() if file_id <= end}
            rows = {file_id: row for file_id, row in rows.items() if file_id <= end}
        # Files come and go meanwhile, so each difference is looked at again.
        extra = [each for each in sizes if each not in rows and await store.size_of(each) is not None]
        suspects = [file_id for file_id, row in rows.items() if sizes.get(file_id) != row.size_bytes]
        missing = [_shape(each, rows[each]) for each in suspects if await self._is_missing(each, rows[each])]
        for file_id in extra if deletes_extra else ():
            await self._files.ownership.require_owner()
            if await self._files.read_row(file_id) is None:
                await store.delete(file_id)
        return CheckShape(len(rows), missing, extra, end)

    async def _is_missing(self, file_id: str, row: FileRow) -> bool:
        if row.state not in COMPLETE_STATES or await self._files.store.size_of(file_id) == row.size_bytes:
            return False
        return (present := await self._files.read_row(file_id)) is not None and present.state in COMPLETE_STATES


def _check_cursor(cursor: str) -> str:
    if cursor and not is_file_id(cursor):
        raise RequestRefused("the cursor is not from a previous response")
    return cursor


def _shape(file_id: str, row: FileRow) -> FileShape:
    channel = channel_of_part(row.part)
    state, digest = row.state.name.lower(), row.digest.hex()
    return FileShape(file_id, state, channel.id, channel.type, row.seq, row.size_bytes, row.media_type, digest)


@contextmanager
def _explaining(prefix: str = "") -> Iterator[None]:
    """Answer an error of the store with 503 and its text, which only operators may see."""
    try:
        yield
    except StoreError as error:
        raise Unavailable(f"{prefix}{error}") from None
