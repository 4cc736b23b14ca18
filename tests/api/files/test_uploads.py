"""The call `upload`, and the requests that bring a file's bytes."""

import asyncio
import hashlib
import os
import random
import runpy
import socket

import aiohttp
import pytest

from tests.api.calls import GROUP, Api, create_group
from tests.api.files.site import DATA, DAY_S, id_of, pieces_of, running_site
from tests.api.user_calls.users import User, code_of
from tests.support.waiting import until
from wukong.api.files import uploads
from wukong.api.http import public
from wukong.constants import ALL_GRANTS
from wukong.errors import NotProposed, Unavailable
from wukong.files import directory
from wukong.files.store import StoreError, StoreFull
from wukong.limits import GIB, KIB, MIB
from wukong.store.disk_usage import DiskUsage


def form_with(data, **fields):
    form = aiohttp.FormData(fields)
    form.add_field("file", data, filename="tmp_1.png", content_type="image/png")
    return form


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 1, 700_000])
@pytest.mark.parametrize("way", ["put", "chunks", "form"])
async def test_a_file_arrives_whole_by_each_way_of_sending_it(site, way, size):
    data, target = os.urandom(size), await site.reserve(size)
    body = {"put": data, "chunks": pieces_of(data), "form": form_with(data, user="a")}[way]
    assert await site.code("POST" if way == "form" else "PUT", target["uploadUrl"], data=body) == (200, "")
    assert await site.download(target["url"]) == 404
    await site.send(target["url"])
    assert await site.download(target["url"]) == data


async def test_null_counts_as_no_name_and_no_type(site):
    assert (await site.reserve(name=None, type=None))["url"].endswith("/file")


async def test_the_call_needs_its_own_grant_and_sync_says_so(site):
    plain = User(site.api, "a")
    assert await code_of(plain, "upload", size=1) == "not_granted"
    files = {"url": f"http://127.0.0.1:{site.port}/wukong-files/", "max_bytes": 25 * MIB, "access": "link"}
    assert (await plain.call("sync"))["files"] == files | {"can_upload": False}
    assert (await site.user().call("sync"))["files"] == files | {"can_upload": True}


async def test_a_server_without_files_says_which_key_turns_them_on(api: Api):
    await create_group(api, "a")
    user = User(api, "a", grants=ALL_GRANTS)
    status, code, text = await user.refusal("upload", **GROUP, size=1)
    assert (status, code) == (403, "files_off")
    assert "wukong.files.url" in text
    assert "files" not in await user.call("sync")


async def test_only_a_user_who_may_post_gets_addresses(site):
    assert await code_of(site.user("stranger"), "upload", size=1) == "channel_not_accessible"
    await site.api.post("/user/mute", {"uid": "b"})
    assert await code_of(site.user("b"), "upload", size=1) == "muted"
    await site.api.post("/channel/rules", {**GROUP, "post": "moderators"})
    assert await code_of(site.user(), "upload", size=1) == "not_moderator"
    await site.user("c").call("block", uid="a")
    assert await code_of(site.user(), "upload", size=1, channel_id="c", channel_type=1) == "blocked"


async def test_the_first_message_of_a_chat_of_two_can_be_a_file(site):
    url, _ = await site.send_file(channel_id="c", channel_type=1)
    assert await site.download(url) == DATA


async def test_the_quota_counts_small_files_as_256_kib_and_returns_after_a_day(tmp_path):
    async with running_site(tmp_path, max_bytes=MIB, daily_bytes=MIB) as site:
        assert await code_of(site.user(), "upload", size=MIB + 1) == "too_large"
        await site.reserve(512 * KIB)
        site.stack.clock.advance(3 * 3600)
        await site.reserve(1)
        await site.reserve(1)
        body = {"uid": "a", "call": "upload", "grants": ["upload"], "body": {**GROUP, "size": 1}}
        refusal = (await site.api.call("POST", "/user/call", body)).body
        assert refusal["code"] == "daily_limit"
        await site.reserve(MIB, "b")
        site.stack.clock.advance(refusal["retry_after_ms"] / 1000 - 1)
        assert await code_of(site.user(), "upload", size=1) == "daily_limit"
        site.stack.clock.advance(1)
        await site.reserve(512 * KIB)
        assert await code_of(site.user(), "upload", size=1) == "daily_limit"


async def test_a_back_end_has_no_quota_but_the_limit_of_a_file(tmp_path):
    async with running_site(tmp_path, max_bytes=MIB, daily_bytes=MIB) as site:
        for _ in range(3):
            target = await site.api.post("/file/upload", {**GROUP, "size": MIB})
        assert target["expires_at"] == site.stack.clock.now_ms() // 1000 + 8 * DAY_S
        refusal = await site.api.call("POST", "/file/upload", {**GROUP, "size": MIB + 1})
        assert (refusal.status, refusal.body["code"]) == (413, "too_large")


async def test_a_store_that_is_away_uses_up_neither_the_quota_nor_the_address(tmp_path):
    async with running_site(tmp_path / "files", max_bytes=MIB, daily_bytes=MIB) as site:
        target = await site.reserve()
        site.directory.rename(tmp_path / "away")
        assert await site.code("PUT", target["uploadUrl"], data=DATA) == (503, "unavailable")
        for _ in range(3):
            status, _, text = await site.user().refusal("upload", **GROUP, size=512 * KIB)
            assert status == 503
            assert str(tmp_path) not in text
        assert not site.directory.exists()
        (tmp_path / "away").rename(site.directory)
        await site.reserve(512 * KIB)
        assert await site.code("PUT", target["uploadUrl"], data=DATA) == (200, "")


async def test_an_address_works_once_and_for_an_hour(site):
    first, second = await site.reserve(), await site.reserve()
    results = await asyncio.gather(*(site.code("PUT", first["uploadUrl"], data=bytes([n]) * 10) for n in range(5)))
    assert sorted(results) == [(200, ""), *[(409, "upload_used")] * 4]
    await site.send(first["url"])
    assert await site.download(first["url"]) == bytes([results.index((200, ""))]) * 10
    site.stack.clock.advance(3600)
    assert await site.code("PUT", second["uploadUrl"], data=DATA) == (410, "upload_expired")


async def test_a_files_id_is_no_upload_address(site):
    target = await site.reserve()
    base = target["uploadUrl"].rpartition("/")[0]
    assert await site.code("PUT", f"{base}/{id_of(target['url'])[6:]}", data=DATA) == (404, "upload_not_found")
    assert await site.code("PUT", f"{base}/{'f' * 36}", data=DATA) == (404, "upload_not_found")


async def test_a_wrong_length_is_refused_before_the_bytes_are_sent_and_keeps_the_address(site):
    target = await site.reserve()
    for length, status in ((GIB, b"413"), (9, b"400")):
        headers = f"Content-Length: {length}", "Expect: 100-continue"
        reader, writer = await site.begin_request("PUT", target["uploadUrl"], *headers)
        assert (await reader.readline()).split()[1] == status
        writer.close()
    assert await site.code("PUT", target["uploadUrl"], data=DATA, expect100=True) == (200, "")


@pytest.mark.slow
@pytest.mark.parametrize("is_form", [False, True])
@pytest.mark.parametrize(("size", "refusal"), [(9, (400, "wrong_size")), (11, (413, "too_large"))])
async def test_a_body_that_turns_out_to_have_another_size_leaves_nothing(site, is_form, size, refusal):
    target = await site.reserve()
    body = form_with(bytes(size)) if is_form else pieces_of(bytes(size))
    assert await site.code("POST" if is_form else "PUT", target["uploadUrl"], data=body) == refusal
    await site.send(target["url"])
    assert await site.download(target["url"]) == 404
    await until(lambda: not site.stored())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("content_type", "body"),
    [
        ("image/png", DATA),
        ("multipart/form-data", DATA),
        ("multipart/form-data; boundary=x", b"no boundary here"),
        ("multipart/form-data; boundary=x", b"--x\r\nbad header\r\n\r\n0123456789\r\n--x--\r\n"),
        ("multipart/form-data; boundary=x", b'--x\r\nContent-Disposition: form-data; name="a"\r\n\r\n1\r\n--x--\r\n'),
    ],
)
async def test_a_post_without_a_file_in_a_form_says_what_to_send_and_keeps_the_address(site, content_type, body):
    target = await site.reserve()
    response = await site.request("POST", target["uploadUrl"], data=body, headers={"Content-Type": content_type})
    assert response.status == 400
    assert "PUT" in await response.text()
    assert await site.code("PUT", target["uploadUrl"], data=DATA) == (200, "")


@pytest.mark.parametrize("is_stalling", [False, True])
async def test_an_upload_that_breaks_off_or_stalls_leaves_no_bytes(tmp_path, idle_time, is_stalling):
    async with running_site(tmp_path, timeout_ms=500) as site:
        reader, writer = await site.begin_request("PUT", (await site.reserve())["uploadUrl"], "Content-Length: 10")
        writer.write(b"01234")
        await until(lambda: site.stored() or site.files.failures["broken"])
        if is_stalling:
            assert b" 408 " in await reader.readline()
        writer.close()
        await until(lambda: site.files.failures["broken"] and not site.stored())
        assert not site.files.uploads_by_user


async def test_a_file_that_is_deleted_during_its_upload_leaves_no_bytes(site):
    target = await site.reserve()
    reader, writer = await site.begin_request("PUT", target["uploadUrl"], "Content-Length: 10")
    writer.write(b"01234")
    await until(site.stored)
    await site.api.post("/file/delete", {"file": target["url"]})
    writer.write(b"56789")
    assert b" 404 " in await reader.readline()
    writer.close()
    assert not site.stored()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "error", "refusal", "is_used"),
    [
        ("BeginUpload", NotProposed("overload"), (503, "unavailable"), False),
        ("BeginUpload", Unavailable("no leader"), (409, "upload_interrupted"), True),
        ("put", StoreError("SlowDown"), (409, "upload_interrupted"), True),
        ("put", StoreFull("full"), (507, "store_full"), True),
        ("require_owner", StoreError("moving"), (409, "upload_interrupted"), True),
        ("FinishUpload", NotProposed("overload"), (409, "upload_interrupted"), True),
        ("FinishUpload", Unavailable("no leader"), (409, "upload_interrupted"), True),
    ],
)
async def test_a_failure_says_to_try_again_only_if_the_url_still_works(
    site, monkeypatch, step, error, refusal, is_used
):
    url, execute = (await site.reserve())["uploadUrl"], site.files.slots.execute_in_slot

    async def fail(*_):
        raise error

    async def execute_and_fail(slot, command, submit=None):
        is_failing = type(command).__name__ == step
        reply = await (fail() if is_failing and isinstance(error, NotProposed) else execute(slot, command))
        return await fail() if is_failing else reply

    with monkeypatch.context() as patch:
        patch.setattr(site.files.slots, "execute_in_slot", execute_and_fail)
        for owner in (site.store, site.files.ownership):
            if hasattr(owner, step):
                patch.setattr(owner, step, fail)
        response = await site.request("PUT", url, data=DATA)
    body = await response.json()
    assert (response.status, body["code"]) == refusal
    assert ("new upload URL" in body["msg"], "try again" in body["msg"]) == (is_used, not is_used)
    assert await site.code("PUT", url, data=DATA) == ((409, "upload_used") if is_used else (200, ""))


async def test_one_user_cannot_take_all_transfers(site, monkeypatch):
    monkeypatch.setattr(uploads, "MAX_UPLOADS_PER_USER", 1)
    _, writer = await site.begin_request("PUT", (await site.reserve())["uploadUrl"], "Content-Length: 10")
    await until(site.stored)
    assert await site.code("PUT", (await site.reserve())["uploadUrl"], data=DATA) == (429, "rate_limited")
    await site.upload(uid="b")
    writer.close()


async def test_uploads_stop_while_the_disk_still_has_the_reserve_for_messages(site, monkeypatch):
    url, _ = await site.send_file()
    target = await site.reserve()
    monkeypatch.setattr(directory, "read_disk_usage", lambda path: DiskUsage(2 * GIB, 100 * GIB))
    assert await site.code("PUT", target["uploadUrl"], data=DATA) == (507, "store_full")
    assert await code_of(site.user(), "upload", size=1) == "store_full"
    assert await site.download(url) == DATA
    await site.api.post("/file/delete", {"file": url})
    assert not site.stored()


@pytest.mark.slow
@pytest.mark.parametrize("size_bytes", [0, 10, 1_000_000])
async def test_the_list_has_the_checksum_of_an_upload(site, size_bytes):
    data = random.randbytes(size_bytes)
    await site.send_file(data)
    (listed,) = (await site.api.get("/file/list"))["files"]
    assert listed["digest"] == hashlib.sha256(data).hexdigest()


async def test_an_upload_works_on_a_python_that_lacks_the_name_of_a_socket_option(site, monkeypatch):
    option = getattr(socket, "TCP_NOTSENT_LOWAT", None)
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    assert option in (None, runpy.run_path(public.__file__)["_TCP_NOTSENT_LOWAT"])
    await site.upload()
