"""Issues the addresses of a new file, and takes its bytes."""

import asyncio
import hashlib
import secrets
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Annotated, Final

import msgspec
from aiohttp import BodyPartReader, web
from aiohttp.http import HttpProcessingError

from wukong.api.files.files import UPLOAD, Files, no_such_file
from wukong.api.files.media import encode_name, media_type_of
from wukong.api.http.connections import HTTP_CONNECTIONS
from wukong.channel.commands import BeginUpload, Command, FinishUpload, ReserveFile
from wukong.channel.messages.files.ids import SECRET_BYTES, id_of_token, slot_of_file, upload_token
from wukong.channel.messages.files.rows import FileState
from wukong.channel.messages.files.uploads import check_upload
from wukong.channel.permissions import SUCCESS
from wukong.channel.schema.formats import FILES_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import NOT_FOUND, UPLOAD_EXPIRED, UPLOAD_USED, Reply
from wukong.errors import RequestRefused
from wukong.files.store import CHUNK_BYTES, StoreError, StoreFull
from wukong.limits import KIB, MAX_UPLOADS_PER_USER, MIN_UNSENT_FILE_MS, SECOND_MS
from wukong.util.metrics import format_bytes

UPLOAD_FOLDER: Final = "upload"
_FORM_BYTES: Final = 64 * KIB
"""Room for what a form has beside the file."""
_SLOWEST_BYTES_PER_S: Final = KIB
_THREADED_HASH_BYTES: Final = 64 * KIB
"""Smaller pieces are hashed in less time than a thread needs to take them."""
_AGAIN: Final = "ask for a new address"
_REFUSALS: Final = {
    NOT_FOUND: (404, "upload_not_found", f"no upload has this address; {_AGAIN}"),
    UPLOAD_USED: (409, "upload_used", f"this address has been used; {_AGAIN}"),
    UPLOAD_EXPIRED: (410, "upload_expired", f"this address has expired; {_AGAIN}"),
}

ReadPiece = Callable[[], Awaitable[bytes]]
"""Returns the next bytes of a file, and none at its end."""


class UploadTarget(msgspec.Struct):
    # Named as in the result of the clients' option `upload`, so that a back end can pass the answer on.
    uploadUrl: Annotated[str, "Takes one PUT of the bytes, or one POST of a form with them, within an hour"]
    url: Annotated[str, "Put it into the message's payload after the upload. It is served while that message names it"]
    expires_at: Annotated[int, "Time in unix seconds after which the file is deleted, unless it has been sent"]


def unsent_lifetime_ms(files: Files) -> int:
    return max(MIN_UNSENT_FILE_MS, files.config.keep_deleted_ms)


async def check_new_file(files: Files, channel: ChannelId, size_bytes: int) -> None:
    """Raise RequestRefused or Unavailable if the upload of a file would fail, before it counts against a quota."""
    ownership, limit_bytes = files.ownership, files.config.max_bytes
    if size_bytes > limit_bytes:
        text = f"a file can have up to {limit_bytes} bytes ({format_bytes(limit_bytes)})"
        raise RequestRefused(text, status=413, error_code="too_large")
    await files.slots.read_in_format(channel.id, FILES_FORMAT)
    # A call never waits for a store that is down, because its connection's other calls would wait too.
    if ownership.problem is not None and ownership.problem.name != "unreachable":
        await ownership.check()
    try:
        _raise_problem(files)
    except StoreError as error:
        raise files.record_store_failure(error) from None


def _raise_problem(files: Files) -> None:
    if (problem := files.ownership.problem) is not None:
        raise (StoreFull if problem.name == "full" else StoreError)(problem.text)


async def reserve_file(
    files: Files, channel: ChannelId, uid: str, *, name: str, media_type: str, size_bytes: int
) -> UploadTarget:
    """Issue the addresses of a file for a user's message to a channel."""
    slots = files.slots
    token = upload_token(slots.chat_of(channel)[0], secrets.token_bytes(SECRET_BYTES))
    file_id, expires_ms = id_of_token(token), slots.now_ms + unsent_lifetime_ms(files)
    await execute(files, file_id, ReserveFile(file_id, channel, uid, size_bytes, media_type_of(media_type, name)))
    upload_url, url = f"{files.url}{UPLOAD_FOLDER}/{token}", f"{files.url}{file_id}/{encode_name(name)}"
    return UploadTarget(upload_url, url, expires_ms // SECOND_MS)


async def execute(files: Files, file_id: str, command: Command) -> None:
    """Execute a command of an upload. Raises RequestRefused if apply refuses it."""
    if (reason := (await files.slots.execute_in_slot(slot_of_file(file_id), command)).reason) != SUCCESS:
        raise _refusal(reason)


def _refusal(reason: int) -> RequestRefused:
    status, error_code, text = _REFUSALS[reason]
    return RequestRefused(text, status=status, error_code=error_code)


async def receive_upload(files: Files, request: web.Request, token: str) -> None:
    """Store the file that a PUT or a form has. What is refused before its bytes are read doesn't use up the address."""
    file_id, is_form = id_of_token(token), request.method == "POST"
    row = check_upload(await files.read_row(file_id), files.slots.now_ms)
    if isinstance(row, Reply):
        raise _refusal(row.reason)
    length = request.content_length
    if length is not None and not 0 <= length - row.size_bytes <= is_form * _FORM_BYTES:
        raise _wrong_size(row.size_bytes, length)
    running = files.uploads_by_user
    if running[row.uploader] >= MAX_UPLOADS_PER_USER:
        text = f"a user can upload {MAX_UPLOADS_PER_USER} files at once; wait"
        raise RequestRefused(text, status=429, error_code="rate_limited")
    running[row.uploader] += 1
    try:
        if request.headers.get("Expect", "").lower() == "100-continue" and request.transport is not None:
            request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        read_piece = await _open_form(request) if is_form else request.content.readany
        await store_upload(files, request, read_piece, file_id, row.size_bytes, BeginUpload(file_id))
    finally:
        running[row.uploader] -= 1
        if not running[row.uploader]:
            del running[row.uploader]


async def store_upload(
    files: Files,
    request: web.Request,
    read_piece: ReadPiece,
    file_id: str,
    size_bytes: int,
    begin: Command,
    known_digest: bytes = b"",
) -> None:
    """Have the log admit an upload with the command `begin`, store its bytes, and have the log confirm them.

    known_digest: of the first upload of a file that a backup revives."""
    async with files.transfer(UPLOAD):
        await require_writable_store(files)
        await execute(files, file_id, begin)
        digest = await store_bytes(files, request, read_piece, file_id, size_bytes, known_digest)
        # A backup's copy may be of a file that was damaged before, so hashing it now would approve the damage.
        finish = FinishUpload(file_id, digest if isinstance(begin, BeginUpload) else known_digest)
        reason = (await files.slots.execute_in_slot(slot_of_file(file_id), finish)).reason
        if reason == NOT_FOUND:
            await files.store.delete(file_id)
        if reason != SUCCESS:
            raise no_such_file()


async def require_writable_store(files: Files) -> None:
    """Raise StoreError unless this cluster may write to its file store at this moment."""
    await files.ownership.check()
    _raise_problem(files)


async def store_bytes(
    files: Files, request: web.Request, read_piece: ReadPiece, file_id: str, size_bytes: int, known_digest: bytes
) -> bytes:
    """Put a file into the store, and return its SHA-256. Nothing is stored if that differs from a known one."""
    checksum = hashlib.sha256()
    read_and_hash = _hashing(read_piece, checksum.update)

    async def read_and_compare() -> bytes:
        if not (piece := await read_and_hash()) and known_digest and checksum.digest() != known_digest:
            raise RequestRefused("these bytes differ from those of the file's upload", error_code="wrong_digest")
        return piece

    async with aclosing(_exact_pieces(files, request, read_and_compare, size_bytes)) as pieces:
        try:
            await files.store.put(file_id, size_bytes, pieces)
        except StoreError:
            # A directory fails an upload whose file is deleted meanwhile.
            if (row := await files.read_row(file_id)) is None or row.state is FileState.DELETING:
                raise no_such_file() from None
            raise
    # A move that began meanwhile may not have copied the file.
    await files.ownership.require_owner()
    return checksum.digest()


def _hashing(read_piece: ReadPiece, add_to_checksum: Callable[[bytes], None]) -> ReadPiece:
    async def read_and_hash() -> bytes:
        if len(piece := await read_piece()) < _THREADED_HASH_BYTES:
            add_to_checksum(piece)
        else:
            await asyncio.to_thread(add_to_checksum, piece)
        return piece

    return read_and_hash


async def _exact_pieces(
    files: Files, request: web.Request, read_piece: ReadPiece, size_bytes: int
) -> AsyncGenerator[bytes, None]:
    """Yield a file's bytes as they arrive. The last ones wait for the body's end, so that no longer file is stored."""
    loop, idle_s = asyncio.get_running_loop(), request.app[HTTP_CONNECTIONS].timeout_s
    deadline = loop.time() + min(2 * idle_s + size_bytes / _SLOWEST_BYTES_PER_S, MIN_UNSENT_FILE_MS / SECOND_MS / 2)

    async def read() -> bytes:
        try:
            async with asyncio.timeout_at(min(deadline, loop.time() + idle_s)):
                return await read_piece()
        except (TimeoutError, ConnectionError, ValueError, HttpProcessingError, web.RequestPayloadError):
            files.failures["broken"] += 1
            text = f"the upload has broken off or is too slow; {_AGAIN}"
            raise RequestRefused(text, status=408, error_code="upload_broken") from None

    received_bytes, piece = 0, b""
    while received_bytes < size_bytes:
        if piece:
            yield piece
        if not (piece := await read()):
            break
        received_bytes += len(piece)
        files.transferred_bytes[UPLOAD] += len(piece)
    if received_bytes == size_bytes:
        received_bytes += len(await read())
    if received_bytes != size_bytes:
        raise _wrong_size(size_bytes, received_bytes)
    yield piece


def _wrong_size(expected_bytes: int, found_bytes: int) -> RequestRefused:
    text = f"this address takes a file of exactly {expected_bytes} bytes; ask for one with the file's true size"
    status, error_code = (413, "too_large") if found_bytes > expected_bytes else (400, "wrong_size")
    return RequestRefused(text, status=status, error_code=error_code)


async def _open_form(request: web.Request) -> ReadPiece:
    """Skip to the first file of a form."""
    try:
        async with asyncio.timeout(request.app[HTTP_CONNECTIONS].timeout_s):
            parts = await request.multipart() if request.content_type == "multipart/form-data" else None
            while parts is not None and isinstance(part := await parts.next(), BodyPartReader):
                if part.filename is not None or part.name == "file":
                    return _reader_of(part)
    except (TimeoutError, ValueError, AssertionError, RuntimeError, HttpProcessingError, web.RequestPayloadError):
        pass  # aiohttp has no single error for a malformed form
    raise RequestRefused("send the bytes with PUT, or POST a form (multipart/form-data) with the field `file`")


def _reader_of(part: BodyPartReader) -> ReadPiece:
    async def read_piece() -> bytes:
        while not part.at_eof():
            if piece := await part.read_chunk(CHUNK_BYTES):
                return piece
        return b""

    return read_piece
