"""Odd responses of back ends count, for events, pre-send hooks, the datasource and bots alike."""

import asyncio
import gzip
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import aiohttp
import pytest

from wukong.bots.program_client import ProgramClient
from wukong.bots.response_parser import BadResponse
from wukong.webhook import transport
from wukong.webhook.tolerant_http import HEADERS_LIMIT_BYTES
from wukong.webhook.transport import DeliveryFailed, HttpTransport

pytestmark = pytest.mark.timeout(60)

PAYLOAD = '{"content":"成功"}'.encode()
BODY = b'{"payload":%s}' % PAYLOAD
OK = b"HTTP/1.1 200 OK\r\n"
REST = b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
CHUNKS = CHUNKED + b"%x\r\n%s\r\n0\r\n\r\n" % (len(BODY), BODY)
PACKED = gzip.compress(BODY)

COMPLETE = {
    "long header": OK + b"Policy: " + b"a" * 300_000 + b"\r\n" + REST,
    "many headers": OK + b"Debug: a\r\n" * 5_000 + REST,
    "long reason": b"HTTP/1.1 200 " + b"a" * 9_000 + b"\r\n" + REST,
    "no reason": b"HTTP/1.1 200\r\n" + REST,
    "malformed headers": OK + b"A b: c\r\nNo colon\r\nD: \0\x7f\r\n folded\r\n\xff: e\r\n" + REST,
    "repeated headers": OK + b"Content-Type: a/b\r\nContent-Length: %d\r\n" % len(BODY) * 2 + REST,
    "length and chunks": OK + b"Content-Length: 3\r\n" + CHUNKS,
    "chunked twice": OK + b"Transfer-Encoding: chunked\r\n" + CHUNKS,
    "unknown encodings": OK + b"Transfer-Encoding: identity\r\nContent-Encoding: UTF-8\r\n" + REST,
    "gzip": OK + b"Content-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s" % (len(PACKED), PACKED),
    "length in characters": OK + b"Content-Length: %d\r\n\r\n%s" % (len(BODY.decode()), BODY),
    "text after the body": OK + REST + b"<b>Warning</b>",
    "text after the chunks": OK + CHUNKS + b"<b>Warning</b>",
    "text after Connection: close": OK + b"Connection: close\r\n" + REST + b"<b>Warning</b>",
    "rest of the previous body": b'"}' + OK + REST,
    "interim responses": b"HTTP/1.1 100 Continue\r\n\r\n" * 3 + OK + REST,
}
WITHOUT_BODY = {
    "length too large": OK + b"Content-Length: 999\r\n\r\n{}",
    "length is no number": OK + b"Content-Length: -1\r\n\r\n{}",
    "no length": OK + b"\r\n{}",
    "invalid chunk": OK + CHUNKED + b"{}\r\n",
    "invalid gzip": OK + b"Content-Encoding: gzip\r\n" + REST,
    "endless headers": OK + b"a" * HEADERS_LIMIT_BYTES,
}


@asynccontextmanager
async def answering(response: bytes, writers: list[asyncio.StreamWriter]) -> AsyncIterator[str]:
    """Start a back end that never closes a connection by itself, and yield its URL. writers: gets its connections."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        with suppress(asyncio.IncompleteReadError, OSError):
            while await reader.readuntil(b"[]"):
                writer.write(response)

    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
    finally:
        server.close()
        for writer in writers:
            writer.transport.abort()
            with suppress(OSError):
                await writer.wait_closed()


@asynccontextmanager
async def posting_to(
    response: bytes, writers: list[asyncio.StreamWriter] | None = None
) -> AsyncIterator[HttpTransport]:
    async with answering(response, [] if writers is None else writers) as url:
        client = HttpTransport(url, connections=1)
        try:
            yield client
        finally:
            await client.close()


async def ask_bot(response: bytes) -> bytes | None:
    programs = ProgramClient(1_000)
    try:
        async with answering(response, []) as url, programs.request(url, b"[]", {}) as answer:
            return await answer.payload()
    finally:
        await programs.close()


@pytest.mark.slow
@pytest.mark.parametrize("name", COMPLETE | WITHOUT_BODY)
async def test_the_status_alone_decides_about_an_event(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "HEADERS_TIMEOUT_S", 3_600.0)
    monkeypatch.setattr(transport, "TOTAL_TIMEOUT_S", 3_600.0)
    monkeypatch.setattr(transport, "UNUSED_BODY_TIMEOUT_S", 0.01)
    response = (COMPLETE | WITHOUT_BODY)[name]
    async with posting_to(response) as client:
        for _ in range(2):
            await client.post("msg.notify", b"[]", {})
    async with posting_to(response.replace(b" 200", b" 500", 1)) as client:
        with pytest.raises(DeliveryFailed, match="HTTP 500"):
            await client.post("msg.notify", b"[]", {})


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(OK + CHUNKED + b"1\r\nx\r\n" * 100_000, id="tiny chunks"),
        pytest.param(OK + b"Content-Length: 600000\r\n\r\n" + b"x" * 600_000, id="long"),
        pytest.param(OK + b"Content-Encoding: gzip\r\n\r\n" + gzip.compress(b"x" * 5_000_000), id="compressed"),
    ],
)
async def test_the_unused_body_of_an_answer_to_an_event_causes_little_work(
    response: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    pieces: list[int] = []
    feed_data = aiohttp.StreamReader.feed_data

    def count(reader: aiohttp.StreamReader, data: bytes, size: int = 0) -> object:
        pieces.append(len(data))
        return feed_data(reader, data, size)

    monkeypatch.setattr(aiohttp.StreamReader, "feed_data", count)
    async with posting_to(response) as client:
        await client.post("msg.notify", b"[]", {})
    assert len(pieces) <= 256 and sum(pieces) <= 64 * 1024


async def test_a_page_as_the_answer_to_events_keeps_the_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "UNUSED_BODY_TIMEOUT_S", 3_600.0)
    writers: list[asyncio.StreamWriter] = []
    page = OK + CHUNKED + b"1000\r\n%s\r\n" % (b"x" * 4096) * 10 + b"0\r\n\r\n"
    async with posting_to(page, writers) as client:
        for _ in range(30):
            await client.post("msg.notify", b"[]", {})
    assert len(writers) == 1


@pytest.mark.slow
@pytest.mark.parametrize("name", COMPLETE)
async def test_hooks_and_bots_get_the_body_of_an_odd_response(name: str) -> None:
    async with posting_to(COMPLETE[name]) as client:
        for _ in range(2):
            assert await client.request(b"[]", {}, follow_redirects=False) == BODY
    assert await ask_bot(COMPLETE[name]) == PAYLOAD


@pytest.mark.parametrize("name", ["invalid chunk", "invalid gzip", "endless headers"])
async def test_hooks_and_bots_do_not_wait_for_a_body_that_cannot_be_read(name: str) -> None:
    async with posting_to(WITHOUT_BODY[name]) as client:
        with pytest.raises(DeliveryFailed, match="incomplete or larger than"):
            await client.request(b"[]", {}, follow_redirects=False)
    with pytest.raises(BadResponse, match="broke before the response was complete"):
        await ask_bot(WITHOUT_BODY[name])
