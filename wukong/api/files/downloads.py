"""Streams a file from the store, with the headers that keep a user's file from acting as a page."""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from typing import Final

from aiohttp import web

from wukong.api.files.files import DOWNLOAD, Files, no_such_file
from wukong.api.files.media import BYTES_TYPE, INLINE_TYPES, encode_name
from wukong.channel.messages.files.rows import FileRow
from wukong.files.store import FileMissing, StoreError

SAFE_HEADERS: Final = {
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": "sandbox",
    "Referrer-Policy": "no-referrer",
    # A cache has to ask each time, or it would outlive a recall.
    "Cache-Control": "private, no-cache",
}

MayRead = Callable[[FileRow], bool]


async def send_file(
    files: Files, request: web.Request, file_id: str, may_read: MayRead, name: str = ""
) -> web.StreamResponse:
    """Answer a GET or HEAD with a file, or with a range of it. The query `download` makes a browser save it."""
    store, row = files.store, await files.read_row(file_id)
    if row is None or not may_read(row):
        raise no_such_file()
    headers = {**SAFE_HEADERS, "ETag": f'"{file_id}"', "Accept-Ranges": "bytes"}
    if any(tag.value == file_id for tag in request.if_none_match or ()):
        return web.Response(status=304, headers=headers)
    wanted = _requested_range(request, row.size_bytes)
    if wanted is not None and not wanted:
        return web.Response(status=416, headers={**headers, "Content-Range": f"bytes */{row.size_bytes}"})
    response = web.StreamResponse(headers=headers | _content_headers(row, name, is_saved="download" in request.query))
    if wanted is None:
        wanted = range(row.size_bytes)
    else:
        response.set_status(206)
        response.headers["Content-Range"] = f"bytes {wanted.start}-{wanted[-1]}/{row.size_bytes}"
    response.content_length = len(wanted)
    if not wanted:
        return response

    def is_still_served() -> bool:
        return (present := files.local_row(file_id)) is not None and may_read(present)

    is_head = request.method == "HEAD"
    chunks = store.read(file_id, wanted.start, wanted.start + 1 if is_head else wanted.stop)
    async with files.transfer(DOWNLOAD), aclosing(chunks):
        if is_head:
            await _first_chunk(files, chunks, is_still_served)
        elif not await _stream(files, request, response, chunks, is_still_served):
            # The status has been sent, so only a broken connection tells the client that bytes are missing.
            response.force_close()
    return response


async def _first_chunk(files: Files, chunks: AsyncGenerator[bytes, None], is_served: Callable[[], bool]) -> bytes:
    try:
        return await anext(chunks)
    except FileMissing:
        # In a store that is not ours, such as a missing mount, that says nothing about the file.
        await files.ownership.require_owner()
        files.failures["missing"] += is_served()
        raise no_such_file() from None


async def _stream(
    files: Files,
    request: web.Request,
    response: web.StreamResponse,
    chunks: AsyncGenerator[bytes, None],
    is_served: Callable[[], bool],
) -> bool:
    """Returns whether all bytes were sent."""
    chunk = await _first_chunk(files, chunks, is_served)
    with suppress(ConnectionError, FileMissing):
        await response.prepare(request)
        while chunk and is_served():
            await response.write(chunk)
            files.transferred_bytes[DOWNLOAD] += len(chunk)
            # Otherwise each download would hold two chunks while the next one arrives.
            del chunk
            try:
                chunk = await anext(chunks, b"")
            except StoreError as error:
                files.record_store_failure(error)
                return False
        return not chunk
    return False


def _requested_range(request: web.Request, size_bytes: int) -> range | None:
    """None for the whole file, as also for several ranges or a malformed header. Empty if it is beyond the end."""
    try:
        wanted = request.http_range
    except ValueError:
        return None
    return None if wanted.start is None or not size_bytes else range(size_bytes)[wanted]


def _content_headers(row: FileRow, name: str, *, is_saved: bool) -> dict[str, str]:
    is_safe = row.media_type in INLINE_TYPES
    disposition = "inline" if is_safe and not is_saved else "attachment"
    return {
        "Content-Type": row.media_type if is_safe else BYTES_TYPE,
        "Content-Disposition": f"{disposition}; filename*=UTF-8''{encode_name(name)}",
    }
