"""The routes for files. They go to an S3 bucket if there is one, and else to a folder."""

import asyncio
import secrets
from urllib.parse import quote

import storage
from aiohttp import web
from disk import FOLDER_LIMIT_BYTES, Disk
from readers import authenticate, read_field, read_text

UPLOAD_LIMIT_BYTES = 10 << 20
# SVG is missing because it can contain scripts.
PICTURE_TYPES = ("image/png", "image/jpeg", "image/gif", "image/webp", "image/avif")
FILE_ROUTE = "/files/{key:[0-9a-f]{32}}"
DOWNLOAD_HEADERS = {
    # A file that a browser opens all the same gets no scripts, and not the origin of the app.
    "Content-Security-Policy": "sandbox",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "private, max-age=86400",
}

routes = web.RouteTableDef()


def choose_headers(name: str, content_type: str) -> dict[str, str]:
    """Browsers show only pictures. They download all other files, so HTML and SVG never run."""
    is_picture = content_type in PICTURE_TYPES
    return {
        "Content-Type": content_type if is_picture else "application/octet-stream",
        "Content-Disposition": f"{'inline' if is_picture else 'attachment'}; filename*=UTF-8''{quote(name, safe='')}",
    }


def require_room(size: int) -> None:
    if not storage.BUCKET and not disk.has_room(size):
        raise web.HTTPConflict(text=f"The folder for files has reached its limit of {FOLDER_LIMIT_BYTES >> 30} GB.")


@routes.post("/api/uploads")
async def create_upload(request: web.Request) -> web.Response:
    authenticate(request)
    size = await read_field(request, "size")
    if type(size) is not int or not 1 <= size <= UPLOAD_LIMIT_BYTES:
        raise web.HTTPBadRequest(text=f"Choose a file that is not empty, and at most {UPLOAD_LIMIT_BYTES >> 20} MB.")
    require_room(size)
    key = secrets.token_hex(16)
    headers = choose_headers(await read_text(request, "name"), await read_text(request, "type"))
    upload_url = await asyncio.to_thread((storage if storage.BUCKET else disk).sign_upload, key, headers, size)
    # Messages get `url`, because a signed address expires.
    return web.json_response({"uploadUrl": upload_url, "headers": headers, "url": f"/files/{key}"})


if storage.BUCKET:

    @routes.get(FILE_ROUTE)
    async def redirect_to_file(request: web.Request) -> web.Response:
        authenticate(request)
        url = await asyncio.to_thread(storage.sign_download, request.match_info["key"])
        return web.Response(status=302, headers={"Location": url})

else:
    disk = Disk()

    @routes.put(FILE_ROUTE)
    async def write_file(request: web.Request) -> web.Response:
        authenticate(request)
        key, size = request.match_info["key"], request.content_length or 0
        headers = {name: request.headers.get(name, "") for name in ("Content-Type", "Content-Disposition")}
        # aiohttp would unpack a compressed body, which is then larger than the signed size.
        if "Content-Encoding" in request.headers or not disk.is_signed(request.raw_path, key, headers, size):
            raise web.HTTPForbidden(text="The signature is not for this file.")
        content = await request.content.readexactly(size)
        require_room(size)
        try:
            await disk.write(key, headers, content)
        except FileExistsError:
            raise web.HTTPConflict(text="This file was already uploaded.") from None
        return web.json_response({})

    @routes.get(FILE_ROUTE)
    async def read_file(request: web.Request) -> web.Response:
        authenticate(request)
        try:
            headers, content = await disk.read(request.match_info["key"])
        except FileNotFoundError:
            raise web.HTTPNotFound(text="There is no such file.") from None
        return web.Response(body=content, headers=headers | DOWNLOAD_HEADERS)
