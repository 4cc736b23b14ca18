"""Downloads from the files' port and the API's routes, and their headers."""

import asyncio
import socket
from urllib.parse import quote, unquote, urlencode

import pytest

from tests.api.calls import GROUP
from tests.api.files.site import DATA, id_of, running_site
from wukong.api.files.media import encode_name
from wukong.limits import KIB, MIB

LARGE = bytes(24 * MIB)
"""More than the sockets' buffers hold."""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "claimed", "served", "disposition"),
    [
        ("a.png", "image/png", "image/png", "inline"),
        ("a.JPG", "image/*", "image/jpeg", "inline"),
        ("a", "Audio/WebM; codecs=opus", "audio/webm", "inline"),
        ("a.mov", "", "video/quicktime", "inline"),
        ("a.svg", "image/svg+xml", "application/octet-stream", "attachment"),
        ("a.png", "text/html", "application/octet-stream", "attachment"),
        ("a.pdf", "application/pdf", "application/octet-stream", "attachment"),
        ("a.html", "image/png\r\nSet-Cookie: a=b", "application/octet-stream", "attachment"),
    ],
)
async def test_only_pictures_sound_and_video_are_shown_in_the_browser(site, name, claimed, served, disposition):
    url, _ = await site.send_file(name=name, type=claimed)
    headers = (await site.request("GET", url)).headers
    assert headers["Content-Type"] == served
    assert headers["Content-Disposition"] == f"{disposition}; filename*=UTF-8''{name}"
    assert (headers["X-Content-Type-Options"], headers["Content-Security-Policy"]) == ("nosniff", "sandbox")
    assert (headers["Cache-Control"], headers["Access-Control-Allow-Origin"]) == ("private, no-cache", "*")
    assert (await site.request("GET", f"{url}?download")).headers["Content-Disposition"].startswith("attachment")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "kept"),
    [
        ("午餐 菜单（二）.png", "午餐 菜单（二）.png"),
        ('50% "off" #1?;{x}.png', '50% "off" #1?;{x}.png'),
        ("👩‍👧 می‌خواهم.png", "👩‍👧 می‌خواهم.png"),
        ("C:\\Users\\a\\b.png", "b.png"),
        ("../..", "file"),
        ("", "file"),
        ("a\u202egnp.exe", "agnp.exe"),
        ("a\r\nb\x00.png", "a  b.png"),
        ("图" * 1_000 + ".png", "图" * 251 + ".png"),
    ],
)
async def test_a_name_survives_in_the_address_and_the_header(site, name, kept):
    url, _ = await site.send_file(name=name)
    assert unquote(url.rpartition("/")[2]) == kept
    response = await site.request("GET", url)
    assert response.headers["Content-Disposition"].partition("''")[2] == quote(kept, safe="") == encode_name(kept)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("header", "status", "content_range", "body"),
    [
        ("bytes=0-1", 206, "bytes 0-1/10", b"01"),
        ("bytes=0-", 206, "bytes 0-9/10", DATA),
        ("bytes=7-99", 206, "bytes 7-9/10", b"789"),
        ("bytes=-3", 206, "bytes 7-9/10", b"789"),
        ("bytes=-99", 206, "bytes 0-9/10", DATA),
        ("bytes=10-", 416, "bytes */10", b""),
        (f"bytes={10**30}-", 416, "bytes */10", b""),
        ("bytes=0-1,4-5", 200, None, DATA),
        ("bytes=5-2", 200, None, DATA),
    ],
)
async def test_a_range_gets_its_bytes(site, header, status, content_range, body):
    url, _ = await site.send_file()
    response = await site.request("GET", url, headers={"Range": header})
    assert (response.status, response.headers.get("Content-Range")) == (status, content_range)
    assert await response.read() == body


async def test_a_cache_learns_of_a_recall_when_it_asks_again(site):
    url, message_id = await site.send_file()
    head = await site.request("HEAD", url)
    assert (head.status, head.content_length) == (200, len(DATA))
    cached = {"If-None-Match": head.headers["ETag"]}
    assert (await site.request("GET", url, headers=cached)).status == 304
    await site.recall(message_id)
    assert (await site.request("GET", url, headers=cached)).status == 404
    assert (await site.request("HEAD", url)).status == 404


async def test_the_port_serves_nothing_but_files_and_preflights(site):
    url, _ = await site.send_file()
    base = f"http://127.0.0.1:{site.port}"
    for method, address in (("GET", f"{base}/health"), ("POST", f"{base}/message/send"), ("DELETE", url), ("PUT", url)):
        assert await site.code(method, address) == (404, "file_not_found")
    assert await site.download(f"{base}/wukong-files/owner") == 404
    assert await site.download(f"{base}/wukong-files/wkfile{'f' * 36}/a") == 404
    preflight = await site.request("OPTIONS", url)
    assert (preflight.status, preflight.headers["Access-Control-Allow-Origin"]) == (204, "*")
    assert "PUT" in preflight.headers["Access-Control-Allow-Methods"]


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["recall", "lost bytes"])
async def test_a_slow_download_breaks_off_when_its_file_ends(site, ending):
    url, message_id = await site.send_file(LARGE)
    reader, writer = await site.begin_request("GET", url)
    assert b" 200 " in await reader.readline()
    if ending == "recall":
        await site.recall(message_id)
    else:
        next(site.directory.rglob("wkfile*")).write_bytes(b"")
    assert len(await reader.read()) < len(LARGE)
    writer.close()


@pytest.mark.slow
async def test_a_client_that_reads_slowly_but_steadily_gets_the_whole_file(tmp_path, idle_time):
    async with running_site(tmp_path, timeout_ms=300) as site:
        url, _ = await site.send_file(LARGE)
        reader, writer = await site.begin_request("GET", url, "Connection: close")
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
        await reader.readuntil(b"\r\n\r\n")
        # For three timeouts, far less than frees a third of the server's socket buffer in one.
        for _ in range(30):
            await reader.readexactly(48 * KIB)
            await asyncio.sleep(0.03)
        assert len(await reader.read()) == len(LARGE) - 30 * 48 * KIB
        writer.close()


async def test_lost_bytes_give_404_but_a_missing_mount_503(site, tmp_path):
    url, _ = await site.send_file()
    site.directory.rename(tmp_path / "away")
    assert await site.download(url) == 503
    (tmp_path / "away").rename(site.directory)
    next(site.directory.rglob("wkfile*")).unlink()
    assert await site.download(url) == 404
    assert site.files.failures["missing"] == 1


async def read_by_routes(site, url):
    """The routes of the API that serve a file."""
    routes = ("download", "reported", "export")
    answers = await asyncio.gather(*(site.api.request("GET", f"/file/{r}?file={quote(url)}", None, {}) for r in routes))
    return {route for route, answer in zip(routes, answers, strict=True) if await answer.read() == DATA}


async def test_each_route_of_the_api_serves_the_files_of_its_purpose(site):
    url = await site.upload()
    assert await read_by_routes(site, url) == await read_by_routes(site, id_of(url)) == {"download", "export"}
    message_id = await site.send(url)
    assert await read_by_routes(site, url) == {"download", "export"}
    await site.user("b").in_group("report", message_id=message_id)
    await site.recall(message_id)
    assert await read_by_routes(site, url) == {"reported", "export"}
    await site.api.post("/message/erase", {**GROUP, "message_seq": 1})
    assert await read_by_routes(site, url) == {"export"}


async def test_a_report_of_a_forwarded_link_opens_no_recalled_file(site):
    url, message_id = await site.send_file()
    await site.user().in_group("report", message_id=await site.send(url, uid="b"))
    await site.recall(message_id)
    assert await read_by_routes(site, url) == {"export"}
    assert await site.download(url) == 404


@pytest.mark.parametrize("is_edited_away", [False, True])
async def test_a_moderator_sees_a_reported_forward_as_long_as_the_members_do(site, is_edited_away):
    url, original_id = await site.send_file()
    other_url, _ = await site.send_file()
    for _ in range(3):
        # These keep both files out of the report's context.
        await site.send()
    forward_id = await site.send(url, uid="b")

    async def status_of(url, seq=6):
        query = urlencode({"file": url, **GROUP, "message_seq": seq})
        return (await site.api.request("GET", f"/file/reported?{query}", None, {})).status

    assert await status_of(url) == 404
    await site.user().in_group("report", message_id=forward_id)
    if is_edited_away:
        await site.edit(forward_id, 0, uid="b")
    assert [await status_of(url), await status_of(other_url), await status_of(url, seq=2)] == [200, 404, 404]
    await site.recall(original_id)
    assert await status_of(url) == 404


@pytest.mark.parametrize("is_recalled", [False, True])
async def test_an_open_report_does_not_keep_a_file_available_after_retention(site, is_recalled):
    url, message_id = await site.send_file()
    await site.user("b").in_group("report", message_id=message_id)
    if is_recalled:
        await site.recall(message_id)
    await site.send()
    path = f"/file/reported?{urlencode({'file': url})}"
    assert (await site.api.request("GET", path, None, {})).status == 200
    await site.api.post("/retention/set", {**GROUP, "count": 1})
    await site.api.post("/retention/run", GROUP)
    assert (await site.api.request("GET", path, None, {})).status == 404


async def test_a_report_does_not_bring_back_the_file_of_a_recalled_message(site):
    url, message_id = await site.send_file()
    await site.recall(message_id)
    await site.user("b").in_group("report", message_id=message_id)
    assert (await site.api.request("GET", f"/file/reported?{urlencode({'file': url})}", None, {})).status == 404


@pytest.mark.parametrize(("padding_count", "status_of_removed"), [(0, 404), (2_000, 200)], ids=["copy", "excerpt"])
async def test_a_report_keeps_only_the_files_that_its_version_may_have_had(site, padding_count, status_of_removed):
    removed_url, reported_url = await site.upload(DATA, "a"), await site.upload(DATA, "a")
    message_id = await site.send(removed_url, reported_url)
    await site.edit(message_id, 0, *map(str, range(padding_count)), reported_url)
    await site.user("b").in_group("report", message_id=message_id)
    await site.recall(message_id)
    for url, status in ((removed_url, status_of_removed), (reported_url, 200)):
        assert (await site.api.request("GET", f"/file/reported?{urlencode({'file': url})}", None, {})).status == status
