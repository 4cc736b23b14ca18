"""Requests of simple HTTP clients that a strict parser would refuse."""

import asyncio
import gc
import json
import zlib
from collections.abc import AsyncIterator
from typing import Any, NamedTuple
from unittest.mock import Mock

import pytest
from aiohttp import StreamReader, web
from aiohttp.http_parser import DeflateBuffer
from aiohttp.web_protocol import MAX_MSG_QUEUE_SIZE

from tests.api.calls import listening_server
from tests.support.waiting import until
from wukong.api.http.parser import (
    HEAD_LIMIT_BYTES,
    HEADERS_LIMIT_COUNT,
    URL_LIMIT_BYTES,
    URL_LIMIT_PARTS,
    HttpConnection,
    normalize_head,
)
from wukong.limits import MIB

pytestmark = pytest.mark.slow


GROUP = "群组"
HOST = b"Host: im\r\n"
SEND = {"channel_id": GROUP, "channel_type": 2, "from_uid": "张三", "payload": "aGk="}


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: Any


@pytest.fixture
async def port() -> AsyncIterator[int]:
    async with listening_server() as port:
        yield port


async def exchange(port: int, *parts: bytes) -> Response:
    """Write bytes to a server in parts, and read one response."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for part in parts:
        writer.write(part)
        await writer.drain()
        if len(parts) > 1:
            await asyncio.sleep(0.01)  # otherwise the kernel joins the parts
    answer = await read_response(reader)
    writer.close()
    return answer


async def read_response(reader: asyncio.StreamReader) -> Response:
    head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in head[1:] if line)}
    if head[0].endswith(" 100 Continue"):
        return await read_response(reader)
    body = await reader.readexactly(int(headers.get("content-length", 0)))
    is_json = headers.get("content-type", "").startswith("application/json")
    return Response(int(head[0].split()[1]), headers, json.loads(body) if is_json else body.decode())


def get(address: str, headers: bytes = b"") -> bytes:
    return b"GET %b HTTP/1.1\r\n%b%b\r\n" % (address.encode(), HOST, headers)


def post(address: str, body: Any, headers: bytes = b"") -> bytes:
    content = json.dumps(body).encode()
    head = b"POST %b HTTP/1.1\r\n%b%b" % (address.encode(), HOST, headers)
    return head + b"Content-Length: %d\r\n\r\n%b" % (len(content), content)


SEQ = f"/channel/max_message_seq?channel_id={GROUP}&channel_type=2"


async def test_urls_may_contain_unescaped_non_ascii_characters(port: int) -> None:
    assert (await exchange(port, post("/message/send", SEND))).status == 200
    assert (await exchange(port, get(SEQ))).body == {"message_seq": 1}
    assert (await exchange(port, get(f"/cluster/channels/{GROUP}/2/subscribers"))).body == []


async def test_a_request_may_be_cut_at_any_byte(port: int) -> None:
    await exchange(port, post("/message/send", SEND))
    request = get(SEQ, b"User-Agent: a\r\nUser-Agent: b\r\n")
    cuts = [(request[:at], request[at:]) for at in range(1, len(request))]
    for pieces in (*cuts, (request[:2], request[2:42], request[42:-3], request[-3:])):
        assert (await exchange(port, *pieces)).body == {"message_seq": 1}, pieces


async def test_a_connection_accepts_several_non_ascii_urls(port: int) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for seq in (1, 2, 3):
        request = post("/message/send", SEND)
        writer.write(request[:-5])
        await asyncio.sleep(0.01)
        writer.write(request[-5:])
        assert (await read_response(reader)).status == 200
        writer.write(get(SEQ))
        assert (await read_response(reader)).body == {"message_seq": seq}
    writer.close()


ORDINARY = {
    "long address": get("/health?uid=" + "x" * 100_000),
    "long header": get("/health", b"Cookie: " + b"x" * 100_000 + b"\r\n"),
    "many headers": get("/health", b"".join(b"X-%d: 1\r\n" % number for number in range(500))),
    "letters in a header": get("/health", "X-Name: 张三\r\n".encode()),
    "agent twice": get("/health", b"User-Agent: one\r\nUser-Agent: two\r\n"),
    "type twice": get("/health", b"Content-Type: text/plain\r\ncontent-type: application/json\r\n"),
    "bare line feeds": get("/health").replace(b"\r\n", b"\n"),
    "header over three lines": get("/health", b"X-Name: one\r\n two\r\n\tthree\r\n"),
    "length twice": get("/health", b"Content-Length: 0\r\ncontent-length:0\r\n"),
    "whole address": b"GET http://im/health HTTP/1.1\r\nHost: im\r\n\r\n",
    "HTTP/1.0": b"GET /health HTTP/1.0\r\n\r\n",
}


@pytest.mark.parametrize("request_", ORDINARY.values(), ids=ORDINARY)
async def test_ordinary_requests_are_answered(port: int, request_: bytes) -> None:
    assert (await exchange(port, request_)).body == {"status": "ok"}


CHUNKED = json.dumps(SEND).encode()


SENDS = {
    "expects 100 Continue": post("/message/send", SEND, b"Expect: 100-continue\r\n"),
    "as a form": post("/message/send", SEND, b"Content-Type: application/x-www-form-urlencoded\r\n"),
    "another charset": post("/message/send", SEND, b"Content-Type: application/json; charset=gbk\r\n"),
    "offers HTTP/2": post(
        "/message/send",
        SEND,
        b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AA\r\n",
    ),
    "closes": post("/message/send", SEND, b"Connection: close\r\n"),
    "with a query": post(f"/message/send?from={GROUP}#top", SEND),
    "whole address": post("http://im:5001/message/send", SEND),
    "blank line first": b"\r\n" + post("/message/send", SEND),
    "longer than its Content-Length": post("/message/send", SEND) + b" }\r\n",
    "in chunks": b"POST /message/send HTTP/1.1\r\n%bTransfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n"
    % (HOST, len(CHUNKED), CHUNKED),
}


@pytest.mark.parametrize("request_", SENDS.values(), ids=SENDS)
async def test_messages_of_simple_http_clients_are_accepted(port: int, request_: bytes) -> None:
    assert (await exchange(port, request_)).status == 200
    assert (await exchange(port, get(SEQ))).body == {"message_seq": 1}


INVALID = {
    "words": (b"hello\r\n\r\n", 400, "invalid HTTP request"),
    "TLS": (b"\x16\x03\x01\x00\xa5\x01\x00", 400, "HTTPS"),
    "no host": (b"GET /health HTTP/1.1\r\n\r\n", 400, "Host"),
    "blank in the address": (get("/health?uid=a b"), 400, "invalid HTTP request"),
    "two lengths": (get("/health", b"Content-Length: 0\r\nContent-Length: 1\r\n"), 400, "Length"),
    "too long": (get("/health", b"A: " + b"x" * HEAD_LIMIT_BYTES + b"\r\n"), 431, str(HEAD_LIMIT_BYTES)),
    "too many headers": (get("/health", b"A: 1\r\n" * HEADERS_LIMIT_COUNT), 431, str(HEADERS_LIMIT_COUNT)),
    "an address of many parts": (get("/" + "a/" * 100_000), 414, str(URL_LIMIT_PARTS)),
    "a query of many fields": (b"\r\n" + get("/health?" + "a&" * 100_000), 414, str(URL_LIMIT_PARTS)),
    "long address": (get("/health?" + "a" * URL_LIMIT_BYTES), 414, str(URL_LIMIT_BYTES)),
}


@pytest.mark.parametrize(("request_", "status", "text"), INVALID.values(), ids=INVALID)
async def test_invalid_requests_get_a_json_error_and_are_counted(
    port: int, request_: bytes, status: int, text: str, caplog: pytest.LogCaptureFixture
) -> None:
    answer = await exchange(port, request_)
    assert (answer.status, answer.body["status"]) == (status, status)
    assert text in answer.body["msg"]
    assert "access-control-allow-origin" not in answer.headers
    counted = (await exchange(port, get("/metrics"))).body
    assert f'wukong_http_requests_total{{route="other",status="{status}"}} 1.0' in counted
    assert [record for record in caplog.records if record.levelname != "DEBUG"] == []


@pytest.mark.parametrize(
    ("request_", "status", "location"),
    [
        (get(f"/health/?uid={GROUP}"), 301, "../health?uid=%E7%BE%A4%E7%BB%84"),
        (post("/message/send/", SEND), 307, "../send"),
        (get("/cluster/channels/g/2/subscribers/"), 301, "../subscribers"),
        (post("/health/", {}), 404, None),
        (get("/nope/"), 404, None),
        (get("//health"), 404, None),
        (get("//im/"), 404, None),
    ],
)
async def test_a_trailing_slash_is_redirected(port: int, request_: bytes, status: int, location: str | None) -> None:
    answer = await exchange(port, request_)
    assert (answer.status, answer.headers.get("location")) == (status, location)


@pytest.mark.parametrize("cut", range(6))
async def test_requests_can_be_pipelined(port: int, cut: int) -> None:
    """cut: number of bytes of the second request that arrive with the first."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    second = post("/message/send", SEND)
    writer.write(post("/message/send", SEND) + b"\r\n" + second[:cut])
    assert (await read_response(reader)).status == 200
    writer.write(second[cut:] + get("/health"))
    assert [(await read_response(reader)).status for _ in range(2)] == [200, 200]
    writer.close()


@pytest.mark.parametrize("padding_bytes", [0, 200_000])
async def test_more_pipelined_requests_than_the_parser_queues_are_all_answered(port: int, padding_bytes: int) -> None:
    """padding_bytes: a long body pauses the parser too."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    requests = [post("/message/send", SEND | {"tag_key": "x" * padding_bytes}), post("/message/send", SEND)]
    writer.write(b"".join(requests) * MAX_MSG_QUEUE_SIZE)
    seqs = [(await read_response(reader)).body["message_seq"] for _ in range(2 * MAX_MSG_QUEUE_SIZE)]
    assert seqs == list(range(1, 2 * MAX_MSG_QUEUE_SIZE + 1))
    writer.close()


async def test_a_client_that_closes_its_sending_side_gets_the_response(port: int) -> None:
    """As `printf ... | nc` does."""
    for request in (post("/message/send", SEND), get(SEQ), b"", b"GET /hea", post("/message/send", SEND)[:-1]):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request)
        writer.write_eof()
        if request.endswith((b"}", b"\r\n\r\n")):
            assert (await read_response(reader)).status == 200
        async with asyncio.timeout(60):
            assert await reader.read() == b"", "the connection ends"
        writer.close()


def test_a_normal_head_is_not_changed() -> None:
    head = b"POST /a%20b?c=+ HTTP/1.1\r\nHost: x\r\nContent-Type: a\r\nAccept: b\r\nAccept: c\r\n\r\n"
    assert normalize_head(head) == head


def test_conflicting_length_headers_are_left_to_the_parser() -> None:
    head = b"POST / HTTP/1.1\r\nHost: a\r\nHost: b\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n"
    assert normalize_head(head) == head


async def test_compressed_bodies_are_refused_without_decompression(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    packed = zlib.compress(b'["%b"]' % (b"u" * MIB), wbits=31)
    head = b"POST /user/onlinestatus HTTP/1.1\r\n%bContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n"
    decompress = Mock(return_value=False)
    monkeypatch.setattr(DeflateBuffer, "feed_data", decompress)
    answer = await exchange(port, head % (HOST, len(packed)) + packed)
    decompress.assert_not_called()
    assert answer.status == 400
    assert "without Content-Encoding" in answer.body["msg"]


async def test_an_uncompressed_body_is_accepted_despite_its_content_encoding(port: int) -> None:
    for name in (b"gzip", b"utf-8", b"identity"):
        assert (await exchange(port, post("/message/send", SEND, b"Content-Encoding: %b\r\n" % name))).status == 200


HALF = b"Content-Length: 300001\r\n\r\n" + b"x" * 300_000


ABANDONED = {
    "body": b"POST /user/onlinestatus HTTP/1.1\r\n%b%b" % (HOST, HALF),
    "broken chunk": b"POST /user/onlinestatus HTTP/1.1\r\n%bTransfer-Encoding: chunked\r\n\r\n400\r\n%bno"
    % (HOST, 1024 * b"x"),
    "answered before": b"GET /health HTTP/1.1\r\n%b%b" % (HOST, HALF),
    "no such path": b"POST /nope HTTP/1.1\r\n%b%b" % (HOST, HALF),
    "no request": b"no request " + b"x" * 10_000 + b"\r\n\r\n",
    "does not read": post(
        "/channel/messagesync", {"channel_id": GROUP, "channel_type": 2, "login_uid": "a", "limit": 30}
    ),
}


async def test_data_of_closed_connections_is_freed(port: int) -> None:
    for _ in range(30):
        await exchange(port, post("/message/send", {**SEND, "payload": "aGkh" * 200_000}))

    def kept() -> list[object]:
        return [each for each in gc.get_objects() if isinstance(each, HttpConnection | web.BaseRequest | StreamReader)]

    gc.collect()
    gc.disable()
    gc.freeze()  # get_objects omits frozen objects
    try:
        writers = [(await asyncio.open_connection("127.0.0.1", port))[1] for _ in ABANDONED]
        for writer, request in zip(writers, ABANDONED.values(), strict=True):
            writer.write(request)
            await writer.drain()
        await asyncio.sleep(0.1)
        for writer in writers:
            writer.transport.abort()
        await until(lambda: not kept())
    finally:
        gc.unfreeze()
        gc.enable()
