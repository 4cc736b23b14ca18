"""Request data and secrets never reach the log, on any level."""

import asyncio
import logging

import pytest
from aiohttp import web

from tests.api.calls import listening_server
from tests.support.stack import Stack
from wukong.api.http.server import ApiServer
from wukong.api.options import ApiOptions
from wukong.api.server import build_app

SECRET = "s3cret-of-somebody"
GET = "GET /health HTTP/1.1\r\nHost: x\r\n"
POST = f"POST /channel HTTP/1.1\r\nHost: x\r\ntoken: {SECRET}\r\n"
BAD_REQUESTS = {
    "a broken header": f"{GET}token {SECRET}\r\n\r\n",
    "a header with a zero byte": f"{GET}token: {SECRET}\0\r\n\r\n",
    "a broken request line": f"GET /health?token={SECRET} HTTP/9.x\r\n\r\n",
    "a method that is none": f"{SECRET}\x01 / HTTP/1.1\r\n\r\n",
    "a long header": f"{GET}token: {SECRET * 2_000}\r\n\r\n",
    "a length that is none": f"{POST}Content-Length: {SECRET}\r\n\r\n",
    "a body that is not chunked": f"{POST}Transfer-Encoding: chunked\r\n\r\n{SECRET}\r\n",
    "a second request that is broken": f"{GET}\r\nGET {SECRET}\r\nfoo\r\n\r\n",
    "TLS": f"\x16\x03\x01{SECRET}",
}


@pytest.mark.slow
@pytest.mark.parametrize("what", BAD_REQUESTS)
async def test_data_of_an_unreadable_request_is_not_logged(what: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    async with listening_server() as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(BAD_REQUESTS[what].encode("latin-1"))
        writer.write_eof()
        async with asyncio.timeout(60):
            await reader.read()
        writer.close()
    assert [record.getMessage() for record in caplog.records if record.levelno > logging.DEBUG] == []
    assert SECRET not in caplog.text


async def test_an_internal_error_is_logged_with_its_traceback_but_without_request_data(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def broken(request: web.Request) -> web.Response:
        try:
            int(request.headers["token"])
        except ValueError as error:
            raise KeyError(request.path) from error
        return web.Response()

    caplog.set_level(logging.DEBUG)
    app = build_app((await Stack().start()).use_cases, ApiOptions())
    app.router.add_get("/of/{name}", broken)
    server = ApiServer(app)
    port = await server.start("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(
        f"GET /of/{SECRET}?{SECRET} HTTP/1.1\r\nHost: x\r\ntoken: {SECRET}\r\nConnection: close\r\n\r\n".encode()
    )
    assert b"500" in await reader.readline()
    assert SECRET.encode() not in await reader.read()
    writer.close()
    await server.stop()
    (record,) = [record for record in caplog.records if record.levelno >= logging.ERROR]
    text = record.getMessage()
    assert "GET /of/{name}" in text
    assert "KeyError" in text and "ValueError" in text
    assert "in broken" in text
    assert SECRET not in caplog.text
