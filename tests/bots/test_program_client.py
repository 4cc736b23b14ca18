"""Why a program cannot be asked, in words for operators, without its address."""

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.bots.environment import stream
from tests.support.waiting import until
from wukong.bots.program_client import ProgramClient, Unreachable
from wukong.bots.response_parser import BadResponse


async def ask(address: str) -> str:
    """Why there is no answer."""
    programs = ProgramClient(1_000)
    try:
        async with programs.request(address, b"{}", {}) as answer:
            return str(await answer.payload())
    except (Unreachable, BadResponse) as fault:
        return f"{type(fault).__name__}: {fault}"
    finally:
        await programs.close()


def saying(status: int, body: bytes = b"{}", **headers: str) -> TestServer:
    async def answer(request: web.Request) -> web.Response:
        return web.Response(status=status, body=body, headers=headers)

    app = web.Application()
    app.router.add_post("/{path:.*}", answer)
    return TestServer(app)


@pytest.mark.parametrize(
    ("status", "why"),
    [
        (302, "BadResponse: the bot's service responded with HTTP 302"),
        (429, "Unreachable: HTTP 429"),
        (500, "BadResponse: the bot's service responded with HTTP 500"),
        (503, "Unreachable: HTTP 503"),
    ],
)
async def test_errors_distinguish_unreachable_programs_from_bad_responses(status: int, why: str) -> None:
    async with saying(status, Location="http://127.0.0.1:9/") as server:
        assert await ask(str(server.make_url("/"))) == why


async def test_an_answer_has_a_limit() -> None:
    async with saying(200, b'{"payload": {"a": "%s"}}' % (b"x" * 1_500)) as server:
        assert "payload is too large: 1509 bytes; the limit is 1000" in await ask(str(server.make_url("/")))
    async with saying(200, b"x" * 100_000) as server:
        assert await ask(str(server.make_url("/"))) == "CutOff: the bot's response exceeds the limit of 2000 bytes"


async def test_the_bytes_before_a_break_are_read_even_if_the_reader_is_late() -> None:
    app, programs = web.Application(), ProgramClient(1_000)

    async def answer(request: web.Request) -> web.StreamResponse:
        return await stream(request, "yes", "[DONE]", breaks=True)

    app.router.add_post("/", answer)
    async with TestServer(app) as server, programs.request(str(server.make_url("/")), b"{}", {}) as response:
        await until(lambda: response._response.content.exception() is not None)
        assert [text async for text in response.texts()] == ["yes"]
    await programs.close()


async def test_an_address_may_have_what_a_url_has_not_and_a_password() -> None:
    seen = []

    async def answer(request: web.Request) -> web.Response:
        seen.append((request.path, request.query_string, request.headers["Authorization"]))
        return web.json_response({})

    app = web.Application()
    app.router.add_post("/{path:.*}", answer)
    async with TestServer(app) as server:
        assert await ask(f"http://me:secret@127.0.0.1:{server.port}/机器 人?key=a%20b") == "None"
    assert seen == [("/机器 人", "key=a b", "Basic bWU6c2VjcmV0")]


async def test_without_tls_there_is_a_word_for_it() -> None:
    async with saying(200) as server:
        assert "TLS" in await ask(f"https://127.0.0.1:{server.port}/")
