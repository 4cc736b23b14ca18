"""Limits for slow and idle clients of the HTTP ports."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

import pytest
from aiohttp import ClientSession, web

from tests.support.waiting import until
from wukong.api.http.connections import HttpConnections
from wukong.api.http.responses import stream_list
from wukong.api.http.server import ApiServer
from wukong.limits import MIB

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Connect = Callable[[], Awaitable[Connection]]
GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"


@pytest.fixture
def callers(idle_time: None) -> HttpConnections:
    return HttpConnections(connections_limit=3, timeout_ms=200, idle_timeout_ms=2_000)


@pytest.fixture
async def connect(callers: HttpConnections) -> AsyncIterator[Connect]:
    async def answer(request: web.Request) -> web.Response:
        return web.Response(body=bytes(int(request.query.get("bytes", 2))))

    app = web.Application()
    app.router.add_get("/", answer)
    server = ApiServer(app, callers)
    port = await server.start("127.0.0.1", 0)
    opened: list[asyncio.StreamWriter] = []

    async def connect() -> Connection:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        opened.append(writer)
        return reader, writer

    yield connect
    for writer in opened:
        writer.close()
    await server.stop()


async def is_answered(connection: Connection) -> bool:
    connection[1].write(GET)
    async with asyncio.timeout(60):
        return (await connection[0].read(10_000)).startswith(b"HTTP/1.1 200")


async def is_closed(connection: Connection) -> bool:
    async with asyncio.timeout(60):
        try:
            return await connection[0].read(10_000) == b""
        except ConnectionError:
            return True


@pytest.mark.parametrize("begin", [b"", b"\r\n", GET[:-2]], ids=["nothing", "a blank line", "half a head"])
async def test_unfinished_requests_time_out(connect: Connect, callers: HttpConnections, begin: bytes) -> None:
    connection = await connect()
    connection[1].write(begin)
    assert await is_closed(connection)
    assert callers.closed["timeout",] == 1


async def test_idle_connections_have_a_longer_timeout(connect: Connect, callers: HttpConnections) -> None:
    connection = await connect()
    for _ in range(2):
        assert await is_answered(connection)
        await asyncio.sleep(0.3)
    assert callers.closed["timeout",] == 0
    assert await is_closed(connection)
    assert callers.closed["timeout",] == 1


@pytest.mark.slow
async def test_clients_that_do_not_read_are_disconnected(connect: Connect, callers: HttpConnections) -> None:
    _, writer = await connect()
    writer.write(GET.replace(b"/ ", b"/?bytes=%d " % (50 * MIB), 1))
    await until(lambda: callers.closed["timeout",])


async def test_at_the_limit_the_longest_idle_connection_is_closed(connect: Connect, callers: HttpConnections) -> None:
    busy, silent = await connect(), await connect()
    assert await is_answered(busy)
    others = [await connect(), await connect()]
    assert await is_closed(silent)
    assert callers.closed["rejected",] == 1
    for each in (busy, *others):
        assert await is_answered(each)


@pytest.mark.slow
@pytest.mark.usefixtures("idle_time")
async def test_unread_responses_have_a_total_limit_and_do_not_block_others() -> None:
    callers, most = HttpConnections(unread_bytes=8 * MIB), 0

    async def answer(request: web.Request) -> web.StreamResponse:
        def items() -> Iterator[str]:
            nonlocal most
            for _ in range(30):
                most = max(most, callers.unread_bytes)
                yield "x" * MIB

        return await stream_list(request, items())

    app = web.Application()
    app.router.add_get("/", answer)
    server = ApiServer(app, callers)
    port = await server.start("127.0.0.1", 0)
    silent = [await asyncio.open_connection("127.0.0.1", port, limit=1) for _ in range(40)]
    try:
        for _, writer in silent:
            writer.write(GET)
        async with asyncio.timeout(60):
            while callers.unread_bytes < 8 * MIB:
                await asyncio.sleep(0.01)
            async with ClientSession() as session, session.get(f"http://127.0.0.1:{port}/") as response:
                assert len(await response.json()) == 30
        assert callers.closed["unread",] > 0
        assert most < 50 * MIB, "those that had begun when it was reached have one piece each"
    finally:
        for _, writer in silent:
            writer.close()
        await server.stop()
