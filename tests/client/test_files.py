"""Files with both clients, against a real server, and against stand-ins for a wrong public address."""

import asyncio
import json
import os
import traceback
import tracemalloc
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.support.files import download, file_settings
from tests.support.server import ServerProcess
from wukong.client import AdminClient, ApiError, ApiRefused, ApiUnavailable, ChannelType, Client, Kicked, connect, files
from wukong.limits import MIB

PERSON = ChannelType.PERSON
SECRET = "5" * 36


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    own = {
        "slotCount": 4,
        "backendMayErase": True,
        "userCalls": ["read", "upload"],
        "files": file_settings(maxBytes="20MiB", dailyBytes="21MiB"),
    }
    settings = {"tokenAuthOn": True, "managerToken": "manager-token", "backendToken": "backend-token", "wukong": own}
    process = ServerProcess(tmp_path_factory.mktemp("files"), settings)
    process.start()
    yield process
    process.kill()
    assert process.complaints() == []


@pytest.fixture
async def admin(node: ServerProcess) -> AsyncIterator[AdminClient]:
    async with AdminClient(node.http_url, "backend-token") as client:
        yield client


async def user(node: ServerProcess, admin: AdminClient, uid: str, *, calls: bool = True) -> Client:
    return connect(f"127.0.0.1:{node.tcp_port}", uid, token=await admin.new_token(uid), calls=calls)


@pytest.mark.parametrize(
    ("name", "size", "fields"),
    [
        ("午餐.PNG", 700_000, {"type": 2}),
        ("logo.svg", 5, {"type": 8, "media_type": "image/svg+xml"}),
        ("data:empty", 0, {"type": 8}),
    ],
)
async def test_a_user_sends_a_file_with_the_payload_of_the_javascript_client(
    node, admin, tmp_path: Path, name: str, size: int, fields: dict
) -> None:
    (path := tmp_path / name).write_bytes(data := os.urandom(size))
    async with await user(node, admin, "ann") as ann, await user(node, admin, "ben") as ben:
        await ann.send_file("ben", PERSON, path)
        payload = json.loads((await anext(ben)).payload)
    assert await download(payload.pop("url")) == data
    assert payload == {"name": name, "size": size, **fields}


async def test_a_large_file_is_streamed_and_refusals_have_the_servers_code(node, admin, tmp_path: Path) -> None:
    (path := tmp_path / "large").touch()
    async with await user(node, admin, "cat") as cat:
        os.truncate(path, 20 * MIB)
        tracemalloc.start()
        try:
            await cat.upload_file("ben", PERSON, path)
            assert tracemalloc.get_traced_memory()[1] < 5 * MIB
        finally:
            tracemalloc.stop()
        for size_bytes, code in ((20 * MIB + 1, "too_large"), (2 * MIB, "daily_limit")):
            os.truncate(path, size_bytes)
            with pytest.raises(ApiRefused) as refused:
                await cat.send_file("ben", PERSON, path)
            assert refused.value.code == code


async def test_wrong_arguments_say_what_to_do(node, admin, tmp_path: Path) -> None:
    async with await user(node, admin, "dan", calls=False) as dan:
        with pytest.raises(RuntimeError, match="omit calls=False"):
            await dan.send_file("ben", PERSON, b"x", name="x")
    for file, text in ((b"x", "name is required"), (tmp_path, "not a regular file")):
        with pytest.raises(ValueError, match=text):
            await admin.send_file("ben", PERSON, file)


async def test_a_back_end_uploads_reads_sends_and_deletes(admin: AdminClient) -> None:
    data = os.urandom(600_000)
    payload = await admin.upload_file("eve", PERSON, data, from_uid="bot", name="song", media_type="audio/ogg")
    url = payload["url"]
    assert (await download(url), payload["media_type"]) == (404, "audio/ogg")
    assert b"".join([piece async for piece in admin.download_file(url)]) == data
    await admin.send_message("eve", PERSON, payload, from_uid="bot")
    assert await download(url) == data
    await admin.delete_file(url)
    with pytest.raises(ApiRefused) as refused:
        await anext(admin.download_file(url))
    assert refused.value.code == "file_not_found"

    await admin.create_channel("news", subscribers=["eve"])
    await admin.send_file("news", ChannelType.GROUP, b"from the system", name="a.txt")
    message = await admin.last_message("news", ChannelType.GROUP)
    assert await download(json.loads(message.payload)["url"]) == b"from the system"


async def test_both_clients_send_a_file_with_a_cover_once_per_number(node, admin: AdminClient) -> None:
    async def send_as_back_end():
        cover = await admin.upload_file("hal", PERSON, b"cover", from_uid="shop", name="a.jpg")
        options = {"from_uid": "shop", "name": "a.mp4", "fields": {"cover": cover["url"]}, "client_msg_no": "tour"}
        return await admin.send_file("hal", PERSON, b"video", **options)

    first, *others = await asyncio.gather(*(send_as_back_end() for _ in range(3)))
    assert others == [first, first]
    content = json.loads((await admin.last_message("hal", PERSON, login_uid="shop")).payload)
    assert (first.message_seq, first.url) == (1, content["url"])
    assert (await download(first.url), await download(content["cover"])) == (b"video", b"cover")
    await admin.recall_message("shop", "hal", PERSON, first.message_id)
    repeat = await send_as_back_end()
    assert (repeat.message_id, repeat.url) == (first.message_id, "")

    for _ in range(2):
        async with await user(node, admin, "gus") as gus:
            assert (await gus.send_file("hal", PERSON, b"x", name="x", client_msg_no="1")).message_seq == 1


async def test_a_back_end_erases_a_connected_user_with_their_files(node, admin: AdminClient) -> None:
    async with await user(node, admin, "ida") as ida:
        sent = await admin.send_file("hal", PERSON, b"photo", from_uid="ida", name="a.png")
        assert (await admin.erase_account("ida")).erased == 1
        with pytest.raises(Kicked):
            async for _ in ida:
                pass
    assert await download(sent.url) == 404


async def test_a_back_end_forwards_the_call_upload(admin: AdminClient) -> None:
    body = {"channel_id": "ben", "channel_type": PERSON, "size": 1}
    assert "uploadUrl" in await admin.user_call("fay", "upload", body, grants=["upload"])


@asynccontextmanager
async def stand_in(handler) -> AsyncIterator[AdminClient]:
    """An API whose addresses for uploads lead to the handler, as does every other path."""

    async def route(request: web.BaseRequest) -> web.StreamResponse:
        if request.path == "/file/upload":
            return web.json_response({"uploadUrl": f"{request.url.origin()}/upload/{SECRET}", "url": "/file"})
        return await handler(request)

    async with RawTestServer(route) as server, AdminClient(str(server.make_url("")), "api-token") as admin:
        yield admin


@pytest.mark.parametrize(
    ("status", "body", "kind", "code"),
    [
        (410, '{"status":410,"msg":"expired","code":"upload_expired"}', ApiRefused, "upload_expired"),
        (507, '{"status":507,"msg":"no room","code":"store_full"}', ApiUnavailable, "store_full"),
        (413, "<html>", ApiRefused, "too_large"),
        (200, "<html>", ApiUnavailable, "upload_failed"),
        (200, "{}", ApiUnavailable, "upload_failed"),
        (0, "", ApiUnavailable, "upload_failed"),
    ],
)
async def test_a_failed_upload_has_a_code_and_reveals_no_secret(monkeypatch, status, body, kind, code) -> None:
    monkeypatch.setattr(files, "REPEAT_DELAYS_S", (0, 0))
    tokens = []

    async def answer(request: web.BaseRequest) -> web.Response:
        tokens.append(request.headers.get("token"))
        if not status:
            request.transport.abort()
        return web.Response(status=status or 200, text=body)

    async with stand_in(answer) as admin:
        with pytest.raises(ApiError) as failed:
            await admin.upload_file("ben", PERSON, bytes(MIB), name="x")
    assert (type(failed.value), failed.value.code, tokens) == (kind, code, [None] * (3 if status in (0, 410) else 1))
    assert SECRET not in "".join(traceback.format_exception(failed.value))


@pytest.mark.slow
@pytest.mark.parametrize("status", [0, 408, 409, 502, 503])
async def test_an_upload_is_repeated_with_a_new_url_after_a_failure_that_may_pass(monkeypatch, status: int) -> None:
    monkeypatch.setattr(files, "REPEAT_DELAYS_S", (0, 0))
    data, received, numbers = os.urandom(600_000), {}, iter(range(2))

    async def fail_once(request: web.BaseRequest) -> web.Response:
        received[request.path] = await request.read()
        if request.path == "/upload/1":
            return web.json_response({"status": 200})
        if not status:
            request.transport.abort()
        return web.Response(status=status or 200)

    async def reserve(fields) -> files.UploadTarget:
        number = next(numbers)
        return files.UploadTarget(f"{admin.base_url}/upload/{number}", f"/file/{number}")

    async with stand_in(fail_once) as admin:
        assert (await files.upload(data, "x", "", reserve))["url"] == "/file/1"
    assert received == {"/upload/0": data, "/upload/1": data}


async def test_an_upload_waits_while_the_user_has_too_many(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "RETRY_DELAY_S", 0.001)
    data, received = os.urandom(600_000), []

    async def refuse_once(request: web.BaseRequest) -> web.Response:
        if not received:
            received.append(None)
            return web.json_response({"status": 429, "code": "rate_limited"}, status=429)
        received.append(await request.read())
        return web.json_response({"status": 200})

    async with stand_in(refuse_once) as admin:
        await admin.upload_file("ben", PERSON, data, name="x")
    assert received == [None, data]


async def test_a_silent_port_ends_the_upload(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "SILENCE_S", 0.05)
    async with stand_in(lambda _: asyncio.Event().wait()) as admin:
        with pytest.raises(ApiUnavailable, match="timed out"):
            await admin.upload_file("ben", PERSON, b"x", name="x")


async def test_a_file_that_shrinks_is_not_blamed_on_the_network(tmp_path: Path) -> None:
    (path := tmp_path / "log").write_bytes(bytes(100))

    async def reserve(fields) -> files.UploadTarget:
        os.truncate(path, 1)
        return files.UploadTarget(f"{admin.base_url}/upload/{SECRET}", "")

    async with stand_in(lambda _: asyncio.Event().wait()) as admin:
        with pytest.raises(ValueError, match="was truncated"):
            await files.upload(path, "", "", reserve)


async def test_a_login_page_is_not_taken_for_a_file() -> None:
    async def page(request: web.BaseRequest) -> web.Response:
        return web.Response(text="<html>")

    async with stand_in(page) as admin:
        with pytest.raises(ApiUnavailable, match="no Wukong file id"):
            await anext(admin.download_file("x"))
