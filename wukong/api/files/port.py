"""The application of the files' port. Anybody can reach it, so it serves nothing else, and logs no address."""

from typing import Final

from aiohttp import web

from wukong.api.files.downloads import SAFE_HEADERS, send_file
from wukong.api.files.files import PATH, Files, no_such_file
from wukong.api.files.permits import PERMITS, Permits
from wukong.api.files.uploads import UPLOAD_FOLDER, receive_upload
from wukong.api.http import responses
from wukong.api.http.log import log_internal_error
from wukong.api.http.parser import CONNECTION_CLASS
from wukong.api.http.public import PublicConnection
from wukong.api.http.request import Handler
from wukong.api.http.route import OK
from wukong.channel.messages.files.ids import ID_PATTERN, TOKEN_PATTERN
from wukong.channel.messages.files.rows import FileState
from wukong.errors import RequestRefused, Unavailable
from wukong.util.process import drop_tracebacks
from wukong.util.work_queue import TaskAdmissionQueue

# A URL is all that a request needs, so any page may make it.
_CORS_HEADERS: Final = {
    "Access-Control-Allow-Origin": "*",
    "Access-Control-Expose-Headers": "*",
    "Cross-Origin-Resource-Policy": "cross-origin",
}
_PREFLIGHT_HEADERS: Final = {
    "Access-Control-Allow-Methods": "GET, HEAD, PUT, POST",
    "Access-Control-Allow-Headers": "*",
    "Access-Control-Max-Age": "86400",
}


def build_files_app(files: Files) -> web.Application:
    async def upload(request: web.Request) -> web.Response:
        await receive_upload(files, request, request.match_info["token"])
        return responses.json_response(OK)

    async def download(request: web.Request) -> web.StreamResponse:
        if request.body_exists:
            raise RequestRefused("a download request must not have a body")
        file_id, name = request.match_info["id"], request.match_info.get("name", "")
        await files.catch_up(file_id, 0)
        if (row := files.local_row(file_id)) is None or row.state is not FileState.LIVE:
            raise no_such_file()
        may_read = await files.access.check_download(file_id, request.query.get("key", "").removesuffix("?download"))
        return await send_file(files, request, file_id, may_read, name)

    upload_path, file_path = f"/{UPLOAD_FOLDER}/{{token:{TOKEN_PATTERN}}}", f"/{{id:{ID_PATTERN}}}"
    app = web.Application(middlewares=[_answer])
    app[CONNECTION_CLASS], app[PERMITS] = PublicConnection, Permits(files.config.transfers)
    app.add_routes(
        [
            web.put(PATH + upload_path, upload, expect_handler=_answer_later),
            web.post(PATH + upload_path, upload, expect_handler=_answer_later),
            web.get(PATH + file_path, download),
            web.get(PATH + file_path + "/{name:.*}", download),
        ]
    )
    app.on_response_prepare.append(_add_headers)
    return app


async def _answer_later(request: web.Request) -> None:
    """`receive_upload` answers `Expect: 100-continue`, so that a refused client sends no bytes."""


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(SAFE_HEADERS | _CORS_HEADERS)


@web.middleware
async def _answer(request: web.Request, handler: Handler) -> web.StreamResponse:
    if request.method == "OPTIONS":
        return web.Response(status=204, headers=_PREFLIGHT_HEADERS)
    await TaskAdmissionQueue.current().wait_turn()
    try:
        return await handler(request)
    except Exception as error:
        refusal = _refusal_for(request, error)
        drop_tracebacks(error)
    error_code = refusal.error_code or "invalid_request"
    return responses.error_response(refusal.text, http_status=refusal.status, error_code=error_code)


def _refusal_for(request: web.Request, error: Exception) -> RequestRefused:
    if isinstance(error, RequestRefused):
        return error
    if isinstance(error, web.HTTPNotFound | web.HTTPMethodNotAllowed):
        return no_such_file()
    if isinstance(error, Unavailable | ConnectionError):
        # Their texts may name nodes and disks.
        return RequestRefused(
            "the server is temporarily unable to handle files; try again", status=503, error_code="unavailable"
        )
    log_internal_error(request, error)
    return RequestRefused("internal error", status=500, error_code="internal_error")
