"""Webhook requests over HTTP."""

import asyncio
import ssl
import threading
from base64 import b64decode
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from yarl import URL

from tests.support.certificates import write_certificate
from tests.support.cycles import freeing_frames
from tests.support.skips import require_ipv6
from tests.support.webhooks import Request, WebhookReceiver, webhook_receiver
from wukong.webhook import transport
from wukong.webhook.transport import DeliveryFailed, HttpTransport, Outcome, event_url


@pytest.fixture
def receiver() -> AsyncIterator[WebhookReceiver]:  # type: ignore[misc]
    with webhook_receiver() as opened:
        yield opened  # type: ignore[misc]


@pytest.fixture
async def client(receiver: WebhookReceiver) -> AsyncIterator[HttpTransport]:
    made = HttpTransport(receiver.address, connections=4)
    yield made
    await made.close()


@asynccontextmanager
async def transport_to(
    handler: Callable[..., Any], connections: int = 4, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[HttpTransport, asyncio.Server]]:
    """Start a server with this connection handler, and a transport that posts to it."""
    writers: list[asyncio.StreamWriter] = []

    def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Any:
        writers.append(writer)
        return handler(reader, writer)

    backend = await asyncio.start_server(handle, "127.0.0.1", 0, ssl=tls)
    origin = "https://localhost" if tls else "http://127.0.0.1"
    client = HttpTransport(f"{origin}:{backend.sockets[0].getsockname()[1]}", connections=connections)
    yield client, backend
    await client.close()
    backend.close()
    # Early releases of Python 3.11 leave the connection of a failed handler open.
    for writer in writers:
        writer.close()


async def failure_of(client: HttpTransport, text: str | None = None, body: bytes = b"[]") -> Outcome:
    with pytest.raises(DeliveryFailed, match=text) as failure:
        await client.post("msg.notify", body, {})
    return failure.value.outcome


@pytest.mark.parametrize(
    ("address", "url"),
    [
        ("http://h/hook", "http://h/hook?event=msg.notify"),
        # WuKongIM appends `?event=` even to a URL with a query.
        ("http://h/hook?key=v", "http://h/hook?key=v&event=msg.notify"),
        ("http://h", "http://h?event=msg.notify"),
        ("http://h/a#b", "http://h/a?event=msg.notify"),
        ("http://h/a b/回调?k=张 三", "http://h/a%20b/%E5%9B%9E%E8%B0%83?k=%E5%BC%A0%20%E4%B8%89&event=msg.notify"),
        # Encoded characters are not encoded again, and valid ones stay.
        ("http://h/a%20b?k=%2B+&s=a=b", "http://h/a%20b?k=%2B+&s=a=b&event=msg.notify"),
        ("http://h/100%/x", "http://h/100%25/x?event=msg.notify"),
        ("http://例子.cn:81", "http://xn--fsqu00a.cn:81?event=msg.notify"),
        ("http://u:p%40@[::1]:8/a", "http://u:p%40@[::1]:8/a?event=msg.notify"),
    ],
)
def test_the_event_is_the_last_parameter(address: str, url: str) -> None:
    assert event_url(address, "msg.notify") == url


async def test_a_request_is_a_post_of_json(client: HttpTransport, receiver: WebhookReceiver) -> None:
    await client.post("msg.notify", b'["x"]', {"X-Wukong-Id": "7"})
    (request,) = receiver.requests
    assert (request.path, request.body) == ("/hook?event=msg.notify", b'["x"]')
    assert request.headers["content-type"] == "application/json"
    assert request.headers["x-wukong-id"] == "7"


@pytest.mark.parametrize("status", [201, 204, 303, 400, 500])
async def test_only_status_200_is_success(client: HttpTransport, receiver: WebhookReceiver, status: int) -> None:
    # WuKongIM accepts only 200, too.
    receiver.answer = lambda request: status
    await failure_of(client, f"HTTP {status}")
    assert receiver.tries == 1


@pytest.mark.parametrize("status", [301, 302, 307, 308])
async def test_a_redirect_repeats_the_request_at_the_new_path(
    client: HttpTransport, receiver: WebhookReceiver, status: int
) -> None:
    receiver.answer = lambda request: 200 if request.path.startswith("/new") else status
    receiver.location = "/new 路径?event=msg.notify"
    await client.post("msg.notify", b'["x"]', {"X-Wukong-Signature": "v1=7"})
    (request,) = receiver.requests
    assert request.path == "/new%20%E8%B7%AF%E5%BE%84?event=msg.notify"
    assert (request.body, request.headers["x-wukong-signature"]) == (b'["x"]', "v1=7")


@pytest.mark.parametrize(
    ("location", "path"),
    [
        ("/new", "/new?event=msg.notify"),
        ("/new?key=a%26b#top", "/new?key=a%26b&event=msg.notify"),
        ("/new?event=other", "/new?event=other&event=msg.notify"),
    ],
)
async def test_an_event_keeps_its_name_if_a_redirect_drops_it(
    client: HttpTransport, receiver: WebhookReceiver, location: str, path: str
) -> None:
    receiver.answer = lambda request: 200 if request.path.startswith("/new") else 301
    receiver.location = location
    await client.post("msg.notify", b"[]", {})
    assert [request.path for request in receiver.requests] == [path]


@pytest.mark.parametrize("status", [429, 500, 503])
async def test_only_status_429_reports_an_overload(
    client: HttpTransport, receiver: WebhookReceiver, status: int
) -> None:
    receiver.answer = lambda request: status
    with pytest.raises(DeliveryFailed) as failure:
        await client.post("msg.notify", b"[]", {})
    assert failure.value.is_overload == (status == 429)
    assert failure.value.is_unavailable == (status == 503)


async def test_an_overload_tells_how_long_the_back_end_asks_to_wait() -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"[]")
        writer.write(b"HTTP/1.1 429 Too Many Requests\r\nretry-after: 7\r\nContent-Length: 0\r\n\r\n")

    async with transport_to(answer) as (client, _):
        with pytest.raises(DeliveryFailed) as failure:
            await client.post("msg.notify", b"[]", {})
    assert failure.value.retry_after_s == 7


PAGE = b"<!doctype html><title>Log in</title>"


@pytest.mark.parametrize(
    ("location", "body", "is_delivered"),
    [
        pytest.param(b"/login?next=/", PAGE, False, id="login page"),
        pytest.param(b"/login", b"\xef\xbb\xbf\n<?xml?><!-- a -->\n<HTML lang=en>", False, id="prologue"),
        pytest.param(b"/login", PAGE + b"<p>\r\n" * 50_000, False, id="large page"),
        pytest.param(b"/?again", PAGE, True, id="same path"),
        pytest.param(b"/new", b"<b>ok</b>", True, id="fragment"),
        pytest.param(b"/new", b"<?xml?><result>ok</result>", True, id="xml"),
        pytest.param(b"/new", b'{"echo": "<html>"}', True, id="json"),
        pytest.param(b"/new", b"ok" * 100_000, True, id="large text"),
    ],
)
async def test_a_redirect_to_an_html_document_at_another_path_is_a_failure(
    location: bytes, body: bytes, is_delivered: bool
) -> None:
    responses = [b"302 Found\r\nLocation: %s\r\n\r\n" % location, b"200 OK\r\nContent-Type: text/html\r\n\r\n" + body]

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"[]")
        writer.write(b"HTTP/1.1 " + responses.pop(0))
        writer.close()

    async with transport_to(answer) as (client, _):
        if is_delivered:
            await client.post("msg.notify", b"[]", {})
        else:
            assert await failure_of(client, "web page.*configure the final URL") is Outcome.REFUSED


@pytest.mark.parametrize(
    ("first", "later", "error"),
    [
        pytest.param(b"", PAGE, "web page", id="late page"),
        pytest.param(b"\n<!-- a -->", PAGE, "web page", id="late after a comment"),
        pytest.param(b"", b"", "ClientPayloadError", id="no body"),
        pytest.param(b"", b"ok", None, id="late text"),
        pytest.param(b"ok", None, None, id="endless text"),
    ],
)
async def test_the_response_at_another_path_is_awaited_while_it_may_be_a_web_page(
    first: bytes, later: bytes | None, error: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "UNUSED_BODY_TIMEOUT_S", 0)
    monkeypatch.setattr(transport, "HEADERS_TIMEOUT_S", 3_600.0)
    monkeypatch.setattr(transport, "TOTAL_TIMEOUT_S", 3_600.0)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"[]")
        writer.write(b"HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n")
        await reader.readuntil(b"[]")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n" + first)
        if later is not None:
            await asyncio.sleep(0.05)
            writer.write(later and later.ljust(1_000 - len(first)))
            writer.close()

    async with transport_to(answer) as (client, _):
        if error is None:
            await client.post("msg.notify", b"[]", {})
        else:
            await failure_of(client, error)


async def test_redirects_to_another_host_are_not_followed(client: HttpTransport, receiver: WebhookReceiver) -> None:
    receiver.answer = lambda request: 307
    with webhook_receiver() as other:
        for location in (
            other.address,
            f"http://localhost:{receiver.port}/",
            f"//localhost:{other.port}/",
            "http://[",
            "",
        ):
            receiver.location = location
            assert await failure_of(client, "HTTP 307 redirects to another host") is Outcome.REFUSED
        assert not other.tries
    assert receiver.tries == 5


async def test_a_redirect_loop_is_a_failure(client: HttpTransport, receiver: WebhookReceiver) -> None:
    receiver.answer, receiver.location = (lambda request: 308), "/again"
    await failure_of(client, "more than 5 redirects")
    assert receiver.tries == 6


@pytest.mark.parametrize(
    ("url", "location", "follows"),
    [
        ("http://h/a", "https://h/a", True),
        ("http://h:80/a", "http://h/b", True),
        ("https://h/a", "http://h/a", False),
        ("http://h/a", "https://h:444/a", False),
        ("http://h:81/a", "https://h/a", False),
        ("http://h/a", "https://i/a", False),
    ],
)
def test_a_redirect_may_upgrade_to_https_but_not_back(url: str, location: str, follows: bool) -> None:
    if follows:
        assert str(transport.redirect_target(URL(url), 308, location)) == location
    else:
        with pytest.raises(DeliveryFailed):
            transport.redirect_target(URL(url), 308, location)


async def test_an_unreachable_back_end_is_a_failure(client: HttpTransport, receiver: WebhookReceiver) -> None:
    receiver.close()
    assert await failure_of(client) is Outcome.UNREACHABLE


async def test_a_request_is_repeated_if_its_idle_connection_was_closed(
    client: HttpTransport, receiver: WebhookReceiver
) -> None:
    await client.post("msg.notify", b"[]", {})
    receiver.close()
    receiver.open()
    await client.post("msg.notify", b"[]", {})
    assert len(receiver.requests) == 2


async def test_a_missing_response_is_a_failure(receiver: WebhookReceiver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "HEADERS_TIMEOUT_S", 0.1)

    has_failed = threading.Event()

    def late(request: Request) -> int:
        has_failed.wait(60)
        return 200

    receiver.answer = late
    client = HttpTransport(receiver.address, connections=4)
    assert await failure_of(client, "timed out waiting for a response") is Outcome.UNANSWERED
    has_failed.set()
    await client.close()


@pytest.mark.parametrize("stays_down", [True, False])
async def test_a_crash_differs_from_an_unreachable_back_end(stays_down: bool) -> None:
    async def crash(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"[]")
        if stays_down:
            backend.close()
        writer.close()

    async with transport_to(crash) as (client, backend):
        assert await failure_of(client) is Outcome.CONNECTION_LOST


@pytest.mark.parametrize("is_hook", [False, True])
async def test_a_back_end_that_crashes_on_a_reused_connection_has_seen_the_request(is_hook: bool) -> None:
    async def crash_on_second(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"[1]")
        writer.write(OK + b"Content-Length: 0\r\n\r\n")
        await reader.readuntil(b"[2]")
        backend.close()
        writer.close()

    async with transport_to(crash_on_second) as (client, backend):
        send = partial(client.request, follow_redirects=False) if is_hook else partial(client.post, "msg.notify")
        await send(b"[1]", {})
        with pytest.raises(DeliveryFailed) as failure:
            await send(b"[2]", {})
        assert failure.value.outcome is Outcome.CONNECTION_LOST
        assert "closed the connection" in str(failure.value)
        assert await failure_of(client, "nothing listens") is Outcome.UNREACHABLE


@pytest.mark.slow
@pytest.mark.parametrize("resets", [False, True])
async def test_a_back_end_may_close_the_connection_after_each_response(resets: bool) -> None:
    """uWSGI does so, and gunicorn after two seconds."""
    taken: list[bytes] = []
    close_requests = 0

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal close_requests
        close_requests += b"onnection: close" in await reader.readuntil(b"\r\n\r\n")
        taken.append(await reader.readexactly(3))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()
        if resets:
            await reader.read(1)  # the next request is being sent
            writer.transport.abort()
        writer.close()

    async with transport_to(answer, connections=8) as (client, _):
        for number in range(20):
            await asyncio.gather(*(client.post("msg.notify", b"%03d" % (number * 8 + each), {}) for each in range(8)))
        assert sorted(taken) == [b"%03d" % number for number in range(160)]
        assert close_requests <= 80, "connections are meant to be used again"


async def test_a_crashing_request_is_sent_only_twice() -> None:
    """Also if several idle connections are open."""
    crashed = 0
    all_connected = asyncio.Barrier(8)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal crashed
        is_first = True
        while (await reader.readuntil(b"\r\n\r\n")) and (body := await reader.readexactly(3)) != b"bad":
            if is_first:
                await all_connected.wait()
            is_first = False
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        crashed += body == b"bad"
        writer.close()

    async with transport_to(answer, connections=8) as (client, _):
        await asyncio.gather(*(client.post("msg.notify", b"[1]", {}) for _ in range(8)))
        assert (await failure_of(client, body=b"bad"), crashed) == (Outcome.CONNECTION_LOST, 2)


async def test_an_untrusted_certificate_is_reported_with_the_reason(tmp_path: Path) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*write_certificate(tmp_path))
    async with transport_to(lambda reader, writer: writer.close(), tls=tls) as (client, _):
        assert await failure_of(client, "certificate is not trusted: self") is Outcome.UNREACHABLE


async def test_an_endless_response_is_not_read_completely() -> None:
    gone = asyncio.Event()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")
        try:
            while True:
                writer.write(b"x" * 65_536)
                await writer.drain()
        except OSError:
            writer.transport.abort()
            gone.set()

    async with transport_to(answer, connections=1) as (client, _), asyncio.timeout(60):
        await client.post("msg.notify", b"[]", {})
        await client.close()
        await gone.wait()


OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    ("response", "is_kept", "body"),
    [
        (CHUNKED + b"1\r\n{\r\n1;x=y\r\n}\r\n0\r\nTrailer: z\r\n\r\n", True, b"{}"),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\n\r\n" + OK + b"Content-Length: 2\r\n\r\n{}", True, b"{}"),
        (b"HTTP/1.0 200 OK\n\n{}", False, b"{}"),
        (OK + b"Content-Length: 9\r\n\r\n{}", False, None),
        (CHUNKED + b"2\r\n{}\r\nno size\r\n", False, None),
    ],
)
async def test_a_response_may_have_any_framing_and_arrive_in_pieces(
    monkeypatch: pytest.MonkeyPatch, response: bytes, is_kept: bool, body: bytes | None
) -> None:
    """For an event the status is enough, while a pre-send hook needs the whole body."""
    monkeypatch.setattr(transport, "TOTAL_TIMEOUT_S", 3_600.0)
    monkeypatch.setattr(transport, "UNUSED_BODY_TIMEOUT_S", 3_600.0)
    connections: list[asyncio.Task[Any] | None] = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(asyncio.current_task())
        with closing(writer), suppress(asyncio.IncompleteReadError, OSError):
            while await reader.readuntil(b"[]"):
                for at in range(0, len(response), 7):
                    writer.write(response[at : at + 7])
                    await asyncio.sleep(0.001)
                if not is_kept:
                    return

    async with transport_to(answer) as (client, _):
        await client.post("msg.notify", b"[]", {})
        if body is None:
            with pytest.raises(DeliveryFailed, match="incomplete or larger than"):
                await client.request(b"[]", {}, follow_redirects=False)
        else:
            assert await client.request(b"[]", {}, follow_redirects=False) == body
    assert len(connections) == (1 if is_kept else 2)
    await asyncio.gather(*filter(None, connections))


@pytest.mark.parametrize("stray", [OK + b"Content-Length: 0\r\n\r\n", b"HT"])
async def test_data_on_an_idle_connection_is_no_response_to_the_next_request(stray: bytes) -> None:
    writers: list[asyncio.StreamWriter] = []
    connections: list[asyncio.Task[Any] | None] = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        connections.append(asyncio.current_task())
        with closing(writer), suppress(asyncio.IncompleteReadError, OSError):
            while request := await reader.readuntil(b"]"):
                writer.write(OK + b"Content-Length: 3\r\n\r\n" + request[-3:])

    async with transport_to(answer) as (client, _):
        assert await client.request(b"[1]", {}, follow_redirects=False) == b"[1]"
        writers[0].write(stray)
        for _turn in range(3):  # the client reads it
            await asyncio.sleep(0.001)
        assert await client.request(b"[2]", {}, follow_redirects=False) == b"[2]"
    await asyncio.gather(*filter(None, connections))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "text"),
    [
        (b"HTTP/1.1 413 Large\r\nContent-Length: 0\r\n\r\n", "HTTP 413"),
        (b"+PONG\r\n", "not valid HTTP"),
        (b"", "timed out"),
    ],
)
async def test_a_large_request_fails_by_an_early_response_or_without_one(
    monkeypatch: pytest.MonkeyPatch, response: bytes, text: str
) -> None:
    monkeypatch.setattr(transport, "HEADERS_TIMEOUT_S", 60.0 if response else 0.1)
    monkeypatch.setattr(transport, "TOTAL_TIMEOUT_S", 3_600.0)
    may_read, is_closed = asyncio.Event(), asyncio.Event()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            if response:
                writer.write(response)
                await may_read.wait()
            await reader.read()
        is_closed.set()

    async with transport_to(answer) as (client, _):
        await failure_of(client, text, body=bytes(16 << 20))
        may_read.set()
        await is_closed.wait()


async def test_a_request_to_an_ipv6_address_without_a_path_is_valid() -> None:
    head: asyncio.Future[bytes] = asyncio.Future()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            head.set_result(await reader.readuntil(b"[]"))
            writer.write(OK + b"\r\n")

    require_ipv6()
    server = await asyncio.start_server(answer, "::1", 0)
    host = f"[::1]:{server.sockets[0].getsockname()[1]}"
    client = HttpTransport(f"http://u:p@{host}", connections=1)
    await client.post("msg.notify", b"[]", {})
    await client.close()
    server.close()
    assert head.result().startswith(f"POST /?event=msg.notify HTTP/1.1\r\nHost: {host}\r\n".encode())


async def test_credentials_in_the_url_may_have_any_characters(receiver: WebhookReceiver) -> None:
    client = HttpTransport(receiver.address.replace("//", "//张%20三:p%40ß@"), connections=1)
    await client.post("msg.notify", b"[]", {})
    assert b64decode(receiver.requests[0].headers["authorization"].removeprefix("Basic ")).decode() == "张 三:p@ß"
    await client.close()


async def test_the_name_contains_no_path_and_no_credentials() -> None:
    client = HttpTransport("http://user:password@h:80/token?key=secret", connections=1)
    assert client.name == "http://h:80"
    await client.close()


@pytest.mark.parametrize("is_reused", [False, True])
@pytest.mark.parametrize("response", [b"", b"not HTTP\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"])
async def test_a_failed_request_is_freed_without_a_garbage_collection(response: bytes, is_reused: bool) -> None:
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while (await reader.readuntil(b"]")).endswith(b"[1]"):
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        writer.write(response)
        writer.close()

    async with transport_to(respond) as (client, _), freeing_frames(transport.__name__):
        if is_reused:
            await client.post("msg.notify", b"[1]", {})
        with suppress(DeliveryFailed):
            await client.post("msg.notify", b"[]", {})


async def test_a_long_limit_for_connecting_is_not_rounded_up(monkeypatch: pytest.MonkeyPatch) -> None:
    loop, is_resolving = asyncio.get_running_loop(), asyncio.Event()

    async def hang(*arguments: object, **options: object) -> None:
        is_resolving.set()
        await asyncio.Future()

    now = int(loop.time())
    monkeypatch.setattr(loop, "getaddrinfo", hang)
    monkeypatch.setattr(loop, "time", lambda: now)
    client = HttpTransport("http://backend.test", connections=1)
    client.set_timeouts(connect_s=5.4, caller_s=6)
    posting = asyncio.create_task(client.post("event", b"", {}))
    await is_resolving.wait()
    now += 5.5
    for _ in range(20):
        await asyncio.sleep(0)
    has_ended = posting.done()
    await client.close()
    assert has_ended and posting.exception().outcome is Outcome.UNREACHABLE


@pytest.mark.parametrize("password", ["123/x", "123?x", "123#x"])
async def test_the_name_omits_a_password_whose_start_looks_like_a_port(password: str) -> None:
    client = HttpTransport(f"http://user:{password}@backend.test/path", connections=1)
    await client.close()
    assert client.name == "http://***"
