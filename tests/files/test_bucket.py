"""A bucket's configuration, and the faults of a store that SeaweedFS cannot be made to have.

Every request goes to a stand-in on loopback. Other addresses are only signed, which sends nothing.
"""

import asyncio
import os
import random
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import obstore
import pytest
from aiohttp import web

from tests.files.stores import chunks_of, errors_of_all_methods, new_id, put, read
from tests.support.certificates import write_certificate
from tests.support.waiting import until
from wukong.config.keys import BucketConfig
from wukong.files import bucket
from wukong.files.bucket import BucketStore
from wukong.files.bucket_access import create_client
from wukong.files.store import StoreError, StoreFull
from wukong.limits import MIB

KEYS = BucketConfig("chat", "http://127.0.0.1:1", access_key_id="our-key", secret_access_key="our-secret")
STORED = {"ETag": '"1"', "Last-Modified": "Tue, 01 Dec 2026 00:00:00 GMT"}
TOKEN = "X-Amz-Security-Token"

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


class StandIn:
    """A server that records its requests, and a store that uses it."""

    def __init__(self, url: str, requests: list[web.BaseRequest]) -> None:
        self.url, self.requests = url, requests
        self.config = replace(KEYS, endpoint=url)
        self.store = BucketStore(self.config)


Serve = Callable[..., Awaitable[StandIn]]


@pytest.fixture
async def serve() -> AsyncIterator[Serve]:
    async def start(handler: Handler, tls: ssl.SSLContext | None = None) -> StandIn:
        async def record(request: web.BaseRequest) -> web.StreamResponse:
            requests.append(request)
            return await handler(request)

        requests: list[web.BaseRequest] = []
        runner = web.ServerRunner(web.Server(record, handler_cancellation=True), shutdown_timeout=0.01)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls, backlog=256).start()
        host = "https://localhost" if tls else "http://127.0.0.1"
        stand_in = StandIn(f"{host}:{runner.addresses[0][1]}", requests)
        stack.push_async_callback(stand_in.store.close)
        return stand_in

    async with AsyncExitStack() as stack:
        yield start


@pytest.fixture
async def skip_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Returns a function that moves the event loop's clock past the timeout of a step."""
    loop = asyncio.get_running_loop()

    def skip() -> None:
        now = loop.time
        monkeypatch.setattr(loop, "time", lambda: now() + bucket.STEP_TIMEOUT_S + 1)

    return skip


async def accept(request: web.BaseRequest) -> web.Response:
    async for _ in request.content.iter_any():
        pass
    return web.Response(headers=STORED)


async def hang(request: web.BaseRequest) -> web.Response:
    return await asyncio.Future()


def refuse(status: int, code: str = "", more: str = "") -> Handler:
    async def answer(request: web.BaseRequest) -> web.Response:
        # Like Amazon, it repeats the request with its secrets.
        echo = f"<Resource>{request.raw_path}</Resource><Signed>{request.headers.get('Authorization')}</Signed>"
        await accept(request)
        return web.Response(status=status, text=f"<Error><Code>{code}</Code>{more}{echo}</Error>" if code else "no")

    return answer


async def begin_download(request: web.BaseRequest, size: int) -> web.StreamResponse:
    start = request.http_range.start
    response = web.StreamResponse(status=206, headers={**STORED, "Content-Range": f"bytes {start}-{size - 1}/{size}"})
    response.content_length = size - start
    await response.prepare(request)
    return response


# -- errors --


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "advice"),
    [
        (refuse(403, "RequestTimeTooSkewed"), "clocks"),
        (refuse(403, "AccessDenied", "<Message>Request has expired</Message>"), "clocks"),
        (refuse(403, "AccessDenied"), "allow s3:GetObject"),
        (refuse(400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>"), "The store expects eu-west-1"),
        (refuse(301, "PermanentRedirect"), "correct wukong.files.s3.region"),
        (refuse(403, "SecondLevelDomainForbidden"), "virtualHosted: true"),
        (refuse(400, "ExpiredToken"), "session token"),
        (refuse(401, "Unauthorized"), "correct wukong.files.s3.accessKeyId"),
        (refuse(429, "TooManyRequests"), "rate-limiting"),
        (refuse(503, "SlowDown"), "rate-limiting"),
        (refuse(404, "NoSuchBucket"), "no such bucket"),
        (refuse(404), "status 404; check wukong.files.s3.endpoint"),
        (refuse(500, "InternalError"), "status 500 (InternalError)"),
    ],
)
async def test_a_refusal_is_explained_without_secrets(serve: Serve, handler: Handler, advice: str) -> None:
    (text,) = await errors_of_all_methods((await serve(handler)).store)
    assert advice in text
    assert "our-key" not in text


@pytest.mark.slow
async def test_an_error_with_status_200_confirms_no_upload_and_no_deletion(serve: Serve) -> None:
    stand_in = await serve(refuse(200, "InternalError"))
    with pytest.raises(StoreError, match=r"\(InternalError\); see the store's log"):
        await put(stand_in.store, b"abc")
    with pytest.raises(StoreError, match="InternalError"):
        await stand_in.store.delete(new_id())
    assert [each.method for each in stand_in.requests] == ["PUT", "DELETE", "DELETE", "DELETE"]


def confirm(text: str) -> Handler:
    async def answer(request: web.BaseRequest) -> web.Response:
        await accept(request)
        return web.Response(text=text, headers=STORED)

    return answer


@pytest.mark.parametrize(
    "text",
    [
        '<?xml version="1.0" encoding="UTF-8"?>\n',
        '\n <?xml version="1.0"?><Err',
        "<!DOCTYPE html><title>Maintenance</title><p>Back soon",
        "<h1>Maintenance</h1>",
        "\ufeff<h1>Maintenance</h1><br>",
        '<html xmlns="http://www.w3.org/1999/xhtml"><body>Log in</body></html>',
    ],
)
async def test_a_page_or_cut_off_xml_with_status_200_confirms_nothing(serve: Serve, text: str) -> None:
    store = (await serve(confirm(text))).store
    with pytest.raises(StoreError, match="did not come from an S3 service"):
        await put(store, b"abc")
    with pytest.raises(StoreError, match="did not come from an S3 service"):
        await store.delete(new_id())


@pytest.mark.parametrize("text", ["", " \r\n ", "OK", ' <?xml version="1.0"?>\n<PutObjectResponse/>\n'])
async def test_a_confirmation_may_have_a_body(serve: Serve, text: str) -> None:
    store = (await serve(confirm(text))).store
    await store.delete(await put(store, b"abc"))


async def test_a_full_store_says_so(serve: Serve) -> None:
    with pytest.raises(StoreFull):
        await put((await serve(refuse(507, "XMinioStorageFull"))).store, b"x")


async def test_a_store_that_is_down_fails_within_seconds(unused_address: str) -> None:
    async with asyncio.timeout(bucket.STEP_TIMEOUT_S / 2):
        (text,) = await errors_of_all_methods(BucketStore(replace(KEYS, endpoint=f"http://{unused_address}")))
    assert f"s3://chat at http://{unused_address}: the file store cannot be reached" in text


@pytest.mark.slow
async def test_a_certificate_is_refused_until_it_is_trusted(
    serve: Serve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*write_certificate(tmp_path))
    (tmp_path / "other").mkdir()
    monkeypatch.setenv("SSL_CERT_FILE", str(write_certificate(tmp_path / "other", "other")[0]))
    monkeypatch.setattr(bucket, "client_context", bucket.client_context.__wrapped__)
    stand_in = await serve(accept, tls)
    (text,) = await errors_of_all_methods(stand_in.store)
    assert "certificate is not trusted" in text
    assert stand_in.requests == []
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    await upload_and_delete(stand_in.config)


async def test_an_object_whose_name_the_library_rejects_is_explained(serve: Serve) -> None:
    async def answer(request: web.BaseRequest) -> web.Response:
        entry = "<Key>a//b</Key><Size>1</Size><LastModified>2026-12-01T00:00:00Z</LastModified>"
        return web.Response(text=f"<ListBucketResult><Contents>{entry}</Contents></ListBucketResult>")

    with pytest.raises(StoreError, match=r"set wukong\.files\.s3\.prefix"):
        await (await serve(answer)).store.list_files("", 1)


# -- time and memory --


async def test_a_store_that_never_answers_fails_each_use(serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bucket, "STEP_TIMEOUT_S", 0.2)
    (text,) = await errors_of_all_methods((await serve(hang)).store)
    assert text.endswith("the file store does not respond")


async def test_an_upload_that_the_store_does_not_read_stops_reading_and_fails(
    serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    taken_mib = 0

    async def chunks() -> AsyncIterator[bytes]:
        nonlocal taken_mib
        for taken_mib in range(200):  # noqa: B007
            yield bytes(MIB)

    monkeypatch.setattr(bucket, "STEP_TIMEOUT_S", 0.3)
    with pytest.raises(StoreError, match="does not respond"):
        await (await serve(hang)).store.put(new_id(), 200 * MIB, chunks())
    assert taken_mib < 50, "only the buffers of the two sockets may fill"


async def test_a_slow_sender_is_no_failure_of_the_store(serve: Serve, skip_time: Callable[[], None]) -> None:
    async def chunks() -> AsyncIterator[bytes]:
        for _ in range(3):
            skip_time()
            await asyncio.sleep(0.01)
            yield b"x"

    await (await serve(accept)).store.put(new_id(), 3, chunks())


async def test_a_download_fails_if_the_store_stalls_but_not_if_its_reader_does(
    serve: Serve, skip_time: Callable[[], None]
) -> None:
    may_continue = asyncio.Event()

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        response = await begin_download(request, 9 * MIB)
        for _ in range(2):
            await response.write(bytes(bucket.CHUNK_BYTES + 1))
            await may_continue.wait()
        return await hang(request)

    chunks = (await serve(answer)).store.read(new_id(), 0, 9 * MIB)
    await anext(chunks)
    skip_time()
    may_continue.set()
    await anext(chunks)
    stalled = asyncio.ensure_future(anext(chunks))
    await asyncio.sleep(0)
    skip_time()
    with pytest.raises(StoreError, match="does not respond"):
        await stalled


async def test_a_download_continues_each_time_that_the_store_closes_its_connection(serve: Serve) -> None:
    data = random.randbytes(6 * MIB)

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        response = await begin_download(request, len(data))
        await response.write(data[request.http_range.start :][:MIB])
        response.force_close()
        return response

    assert await read((await serve(answer)).store, new_id(), 0, len(data)) == data


async def test_a_download_that_breaks_before_any_byte_is_not_repeated_forever(serve: Serve) -> None:
    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        response = await begin_download(request, MIB)
        response.force_close()
        return response

    with pytest.raises(StoreError, match="connection was interrupted"):
        await read((await serve(answer)).store, new_id(), 0, MIB)


@pytest.mark.parametrize("fault", ["closes", "redirects", "confirms early"])
async def test_an_upload_that_the_store_ends_halfway_fails_and_is_not_repeated(serve: Serve, fault: str) -> None:
    async def answer(request: web.BaseRequest) -> web.Response:
        if request.content_length == 1:
            return await accept(request)
        await request.content.readexactly(1000)
        if fault == "closes":
            request.transport.abort()
        return web.Response(status=307 if fault == "redirects" else 200, headers={"Location": "/elsewhere"})

    stand_in = await serve(answer)
    # aiohttp would only repeat a request on a connection that it has used before.
    await put(stand_in.store, b"x")
    with pytest.raises(StoreError):
        await stand_in.store.put(new_id(), 50 * MIB, chunks_of(bytes(50 * MIB)))
    assert len(stand_in.requests) == 2


async def test_the_last_bytes_of_an_upload_wait_for_the_end_of_its_chunks(serve: Serve) -> None:
    stand_in = await serve(hang)

    async def chunks() -> AsyncIterator[bytes]:
        yield b"first"
        await until(lambda: stand_in.requests)
        yield b"last"
        raise ValueError("longer than announced")

    with pytest.raises(ValueError, match="longer"):
        await stand_in.store.put(new_id(), 9, chunks())
    (request,) = stand_in.requests
    await until(lambda: request.transport is None)
    assert request.content.total_bytes == len(b"first")


@pytest.mark.slow
async def test_uploads_do_not_wait_for_the_connections_of_slow_ones(serve: Serve) -> None:
    stand_in, may_finish = await serve(accept), asyncio.Event()

    async def chunks() -> AsyncIterator[bytes]:
        yield b"x"
        await may_finish.wait()
        yield b"x"

    uploads = asyncio.gather(*(stand_in.store.put(new_id(), 2, chunks()) for _ in range(110)))
    await until(lambda: len(stand_in.requests) == 110)
    may_finish.set()
    await uploads


# -- configuration --


@pytest.fixture
def any_authority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The library creates no client for TLS without one, and the tests run with none."""
    monkeypatch.setenv("SSL_CERT_FILE", str(write_certificate(tmp_path)[0]))


@pytest.mark.usefixtures("any_authority")
@pytest.mark.parametrize(
    ("change", "address"),
    [
        ({"endpoint": "", "region": "eu-west-1"}, "https://s3.eu-west-1.amazonaws.com/chat/owner"),
        ({"endpoint": "", "region": "cn-north-1"}, "https://s3.cn-north-1.amazonaws.com.cn/chat/owner"),
        ({"endpoint": "", "virtual_hosted": True}, "https://chat.s3.us-east-1.amazonaws.com/owner"),
        ({"endpoint": "https://oss.example/", "virtual_hosted": True}, "https://chat.oss.example/owner"),
        ({"endpoint": "http://minio:9000/s3/", "prefix": "/a/b/"}, "http://minio:9000/s3/chat/a/b/owner"),
        ({"endpoint": "http://[::1]:9000"}, "http://[::1]:9000/chat/owner"),
    ],
)
def test_the_address_of_an_object_follows_from_the_configuration(change: dict[str, Any], address: str) -> None:
    signed = obstore.sign(create_client(replace(KEYS, **change)), "GET", "owner", timedelta(minutes=1))
    assert signed.partition("?")[0] == address


@pytest.mark.parametrize(
    ("change", "key"),
    [
        ({"access_key_id": "", "secret_access_key": ""}, "accessKeyId"),
        ({"secret_access_key": ""}, "accessKeyId"),
        ({"access_key_id": "our-key\n"}, "accessKeyId"),
        ({"bucket": "s3://chat"}, "bucket"),
        ({"bucket": "a..b", "endpoint": "http://localhost:1", "virtual_hosted": True}, "bucket"),
        ({"region": ""}, "region"),
        ({"prefix": "a//b"}, "prefix"),
        ({"prefix": "../b"}, "prefix"),
        ({"endpoint": "127.0.0.1:1"}, "endpoint"),
        ({"endpoint": "http://127.0.0.1:99999"}, "endpoint"),
        ({"endpoint": "http://127.0.0.999:1"}, "endpoint"),
        ({"endpoint": "http://me:our-secret@127.0.0.1:1"}, "endpoint"),
        ({"virtual_hosted": True}, "virtualHosted"),
    ],
)
async def test_a_configuration_that_cannot_work_fails_each_use_and_names_its_key(
    change: dict[str, Any], key: str
) -> None:
    config = replace(KEYS, **change)
    # First without any request, which a client without keys would send to the metadata address.
    with pytest.raises(StoreError):
        create_client(config)
    (text,) = await errors_of_all_methods(BucketStore(config))
    assert f"wukong.files.s3.{key}" in text
    assert "our-" not in text


def signatures(requests: list[web.BaseRequest]) -> set[tuple[str, str | None]]:
    """The access keys and session tokens of requests, which are in the query of an upload."""

    def signature(request: web.BaseRequest) -> tuple[str, str | None]:
        scope = request.query.get("X-Amz-Credential") or request.headers["Authorization"].partition("Credential=")[2]
        assert "/us-east-1/" in scope
        return scope.partition("/")[0], request.query.get(TOKEN, request.headers.get(TOKEN))

    return set(map(signature, requests))


async def upload_and_delete(config: BucketConfig) -> None:
    store = BucketStore(config)
    await store.delete(await put(store, b"x"))
    await store.close()


@pytest.mark.parametrize(("key", "token"), [("another-key", None), ("our-key", "token")])
async def test_the_environment_changes_nothing_but_adds_the_session_token_of_its_own_keys(
    serve: Serve, monkeypatch: pytest.MonkeyPatch, key: str, token: str | None
) -> None:
    ours, other = await serve(accept), await serve(accept)
    addresses = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_PROXY_URL", "HTTP_PROXY", "all_proxy")
    variables = dict.fromkeys(addresses, other.url) | {
        "AWS_ACCESS_KEY_ID": key,
        "AWS_SESSION_TOKEN": "token",
        "AWS_REGION": "eu-west-1",
        "AWS_SKIP_SIGNATURE": "true",
        "AWS_SERVER_SIDE_ENCRYPTION": "nonsense",
        "NO_PROXY": "",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    await upload_and_delete(ours.config)
    assert (len(ours.requests), other.requests) == (2, [])
    assert signatures(ours.requests) == {("our-key", token)}
    assert variables.items() <= os.environ.items()


@pytest.fixture
async def with_role(serve: Serve, any_authority: None, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Any]:
    """Returns a function that gives a configuration the role of a stand-in for the metadata service."""

    async def change(config: BucketConfig, handler: Handler) -> BucketConfig:
        metadata = await serve(handler)
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", metadata.url)
        config = replace(config, access_key_id="", secret_access_key="", use_role=True)
        # Before any request, because the library's default is the cloud's real address.
        assert create_client(config).config["metadata_endpoint"] == metadata.url
        return config

    return change


async def test_the_role_is_used_despite_keys_in_the_environment(
    serve: Serve, with_role: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answer(request: web.BaseRequest) -> web.Response:
        expiration = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
        keys = {"AccessKeyId": "role-key", "SecretAccessKey": "s", "Token": "role-token", "Expiration": expiration}
        return web.json_response(keys) if request.path.endswith("/chat") else web.Response(text="chat")

    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "another-key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "another-secret")
    stand_in = await serve(accept)
    await upload_and_delete(await with_role(stand_in.config, answer))
    assert signatures(stand_in.requests) == {("role-key", "role-token")}


async def test_a_machine_without_a_role_is_explained(with_role: Callable[..., Any]) -> None:
    (text,) = await errors_of_all_methods(BucketStore(await with_role(KEYS, refuse(404))))
    assert "cannot get credentials from the machine's IAM role" in text
