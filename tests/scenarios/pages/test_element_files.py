"""The server's own files in the elements, in Chromium, WebKit and Firefox.

ball.webm is GStreamer's test pattern: 240 seconds of VP8 with 96 by 64 pixels, and no sound.
"""

import asyncio
import io
import json
import wave
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Browser, expect

from tests.scenarios.demo_page import button
from tests.scenarios.elements_site import Site, open_site, serving
from tests.support.browser import AWAY, PHONE
from tests.support.driven_page import ENTER, DrivenPage
from tests.support.engines import ENGINES, Engines
from tests.support.files import download, file_settings, request
from tests.support.server import ROOT, ServerProcess

pytestmark = pytest.mark.timeout(240)
PICTURE = (ROOT / "docs/images/demo-light-1280.png").read_bytes()
SMALL_PICTURE = (ROOT / "tests/support/media_samples/plain.webp").read_bytes()
"""The elements send this picture as it is, without a thumbnail."""
VIDEO = Path(__file__).with_name("ball.webm").read_bytes()
PLAY_FIRST_VIDEO = """void (() => {
    const play = () => video.play().catch(() => {});
    window.video = Object.assign(all("video")[0], { muted: true });
    video.addEventListener("stalled", () => video.currentTime < 1 && (video.load(), play()));
    play();
})()"""
"""On a busy machine, WebKitGTK sometimes stops for good within the first second, although it has the whole file."""
LIMIT_BYTES = 1 << 20
PICTURE_WIDTHS = "all('.preview img').map((each) => each.naturalWidth)"
FILE_REQUESTS = "performance.getEntriesByType('resource').filter((each) => each.name.includes('/wkfile')).length"
STORED_FILES_AND_MESSAGES = """import(`${location.origin}/sdk/indexeddb.js`).then(async (module) => {
    const storage = module.createIndexedDbStorage();
    const values = await Promise.all((await storage.getAllKeys()).map((key) => storage.getItem(key)));
    const isMessage = (value) => `${value}`.includes('"name":"send"');
    return [values.filter((value) => typeof value === "object").length, values.filter(isMessage).length];
})"""
# A slow network: from the start of an upload, the page's packets wait until any tab releases them.
HOLD_PACKETS = """void (() => {
    const [sendFile, sendPacket] = [XMLHttpRequest.prototype.send, WebSocket.prototype.send];
    window.held = [];
    XMLHttpRequest.prototype.send = function (body) {
        WebSocket.prototype.send = function (packet) { held.push(() => sendPacket.call(this, packet)) };
        this.addEventListener("load", () => (window.isUploaded = true));
        sendFile.call(this, body);
    };
    window.gate = new BroadcastChannel("release");
    gate.onmessage = () => {
        WebSocket.prototype.send = sendPacket;
        held.forEach((send) => send());
    };
})()"""


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("store") / "files"


@pytest.fixture(scope="module")
def node(starts_server: None, store: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with serving(tmp_path_factory.mktemp("files"), files=file_settings(dir=str(store), maxBytes=LIMIT_BYTES)) as server:
        yield server


@pytest_asyncio.fixture(loop_scope="session")
async def site(node: ServerProcess, browser: Browser) -> AsyncIterator[Site]:
    async with open_site(node, browser) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="session", params=ENGINES)
async def ann(request: pytest.FixtureRequest, site: Site, engines: Engines) -> AsyncIterator[DrivenPage]:
    """Ann's page in each engine, once she can send files."""
    async with engines.opening(request.param, site.page_url(site.ann), [AWAY, "status of (404|503)"]) as page:
        await page.expect("all('.attach').length", 1)
        yield page


async def send_from_page(page: DrivenPage, path: Path, data: bytes) -> None:
    await asyncio.to_thread(path.write_bytes, data)
    await page.choose_file(path)
    await page.click("textarea")
    await page.type(ENTER)


async def upload(site: Site, name: str, media_type: str, data: bytes) -> dict[str, Any]:
    """Upload a file of Ben, and return the content that sends it as a file."""
    body = {"channel_id": site.team, "channel_type": 2, "from_uid": site.ben, "name": name, "type": media_type}
    target = json.loads(await site.admin.call("POST", "/file/upload", body=body | {"size": len(data)}))
    assert (await request("PUT", target["uploadUrl"], data=data))[0] == 200
    return {"type": 8, "url": target["url"], "name": name, "size": len(data), "media_type": media_type}


async def change(site: Site, uid: str, call: str, seq: int, **fields: object) -> None:
    chat = {"channel_id": site.team, "channel_type": 2}
    rows = (await site.admin.user_call(uid, "messages", chat | {"seqs": [seq]}))["messages"]
    await site.admin.user_call(uid, call, chat | {"message_id": rows[0]["message_idstr"], **fields}, grants=[call])


def make_silence() -> bytes:
    data = io.BytesIO()
    with wave.open(data, "wb") as sound:
        sound.setparams((1, 1, 8_000, 0, "NONE", ""))
        sound.writeframes(b"\x80" * 800_000)
    return data.getvalue()


async def test_a_picture_sent_offline_survives_a_reload_arrives_once_and_goes_with_its_recall(
    site: Site, ann: DrivenPage, tmp_path: Path
) -> None:
    ben = await site.visit(site.ben)
    site.offline_uids.add(site.ann)
    await ann.evaluate("client.reconnect()")
    await ann.expect("texts('.connection')", ["Offline, reconnecting…"])
    await send_from_page(ann, tmp_path / "午饭 #1.webp", SMALL_PICTURE)
    await ann.type(f"look{ENTER}")
    await ann.expect("all('.message.sending').length", 2)
    await ann.expect(STORED_FILES_AND_MESSAGES, [1, 2])

    await ann.open(site.page_url(site.ann))
    await ann.expect("all('.message.sending').length", 2)
    await ann.expect(PICTURE_WIDTHS, [64])
    site.offline_uids.clear()
    await ann.evaluate("client.resume()")
    await ann.expect("all('.message.sent').length", 2)
    await ann.expect(
        "all('.preview img').map((each) => [each.alt, each.src[0], each.naturalWidth])", [["午饭 #1.webp", "b", 64]]
    )
    await expect(ben.locator(".message")).to_contain_text(["", "look"])
    await expect(ben.get_by_alt_text("午饭 #1.webp")).to_have_js_property("naturalWidth", 64)
    address = await ann.evaluate("inbox.chat.messages[0].image.url")
    assert await download(address) == SMALL_PICTURE
    assert await ann.evaluate("inbox.chat.lastMessage.messageSeq") == 2

    await ann.evaluate("void inbox.chat.recall(inbox.chat.messages[0])")
    await expect(ben.locator(".words")).to_have_text(["Message recalled", "look"])
    await ann.evaluate(f"void fetch({json.dumps(address)}).then((answer) => (window.answer = answer))")
    await ann.expect("window.answer?.status", 404)


async def test_a_second_tab_requests_a_picture_only_once_it_is_acknowledged(
    site: Site, ann: DrivenPage, tmp_path: Path
) -> None:
    await ann.evaluate(HOLD_PACKETS)
    await send_from_page(ann, tmp_path / "photo.webp", SMALL_PICTURE)
    await ann.expect("window.isUploaded && held.length > 0")
    await ann.open_tab(site.page_url(site.ann))
    await ann.expect("window.client?.isLoaded && all('.message').length", 1)
    assert await ann.evaluate("all('.sending img[src^=http]').length") == 0

    await ann.evaluate("new BroadcastChannel('release').postMessage('')")
    await ann.expect("all('.message.sent img[src^=http]').map((each) => each.naturalWidth)", [64])
    await ann.expect(FILE_REQUESTS, 1)
    assert await ann.evaluate("all('.message').length") == 1


async def test_a_video_seeks_and_plays_through_reactions_and_new_messages_until_its_recall(
    site: Site, ann: DrivenPage, tmp_path: Path
) -> None:
    await send_from_page(ann, tmp_path / "球.webm", VIDEO)
    await ann.expect("all('.player video').map((each) => each.getAttribute('aria-label'))", ["球.webm"])
    assert await ann.evaluate("(window.video = all('video')[0]).readyState") == 0
    address = await ann.evaluate("video.src")
    await ann.evaluate(PLAY_FIRST_VIDEO)
    # WebKitGTK loses the duration if `seekable` is read before the video has started.
    await ann.expect("video.currentTime > 1 && video.seekable.end(0)", 240)
    await ann.evaluate("video.currentTime = 100")
    await ann.expect("!video.seeking && video.currentTime > 100 && video.videoWidth", 96)

    await change(site, site.ben, "react", 1, emoji="👍")
    # Ann writes on another device, because the list would stop at unread messages anyway.
    await site.post(site.ann, *(f"number {number}" for number in range(80)))
    await ann.expect("inbox.chat.messages.length", 81)
    await ann.expect("all('.reactions button').length + all('.to-end').length", 2)
    assert await ann.evaluate("video.isConnected && !video.paused && video.currentTime > 100")

    await change(site, site.ann, "recall", 1)
    await ann.expect("[video.isConnected, video.paused, video.readyState]", [False, True, 0])
    assert await download(address) == 404


async def test_svg_and_html_run_no_script_in_the_chat_or_at_their_address(site: Site, ann: DrivenPage) -> None:
    script = "<script>window.hasRun = true</script>"
    html, svg = f"<!doctype html>{script}", f'<svg xmlns="http://www.w3.org/2000/svg">{script}</svg>'
    files = [
        await upload(site, name, media_type, text.encode())
        for name, media_type, text in (
            ("disguised.html", "image/png", html),
            ("page.html", "text/html", html),
            ("drawing.svg", "image/svg+xml", svg),
        )
    ]
    await site.post(site.ben, *files, *(file | {"type": 2} for file in files))
    await ann.expect("texts('.load-failure span')", ["This browser cannot open it."] * 3)
    assert await ann.evaluate("[all('a.file').length, all('img').length, window.hasRun ?? false]") == [6, 0, False]
    for file in files:
        await ann.open(file["url"])
        assert await ann.evaluate("[window.hasRun ?? false, document.querySelector('script:not([src])')]") == [
            False,
            None,
        ]


async def test_a_picture_returns_after_an_outage_of_the_store_and_a_deleted_file_says_so(
    site: Site, ann: DrivenPage, store: Path
) -> None:
    picture = await upload(site, "photo.png", "image/png", PICTURE) | {"type": 2}
    video = await upload(site, "ball.webm", "video/webm", VIDEO)
    await asyncio.to_thread(store.rename, store.with_name("unmounted"))
    try:
        await site.post(site.ben, picture, video)
        await ann.expect("all('video').length", 1)
        await ann.evaluate("void Object.assign(all('video')[0], { muted: true }).play().catch(() => {})")
        await ann.expect("texts('.load-failure span')", ["Could not be loaded."] * 2)
        assert await download(picture["url"]) == 503
    finally:
        await asyncio.to_thread(store.with_name("unmounted").rename, store)
    await ann.expect(PICTURE_WIDTHS, [1280])

    # A forwarded copy is a link to the original's file.
    await change(site, site.ben, "recall", 1)
    await site.post(site.cora, picture | {"url": f"{picture['url']}.copy"})
    await ann.expect("texts('.message:has(a.file:not([href])) .load-failure')", ["This file was deleted."])


async def test_files_are_saved_under_their_names_one_player_runs_and_a_large_file_is_refused(site: Site) -> None:
    files = {"报告 (终稿).pdf": ("application/pdf", b"%PDF"), "录音.wav": ("audio/wav", make_silence())}
    files |= {"球.webm": ("video/webm", VIDEO), "午饭.png": ("image/png", PICTURE)}
    ann, ben = await site.visit(site.ann), await site.visit(site.ben, size=PHONE, theme="dark")
    chosen = files | {"large.zip": ("application/zip", bytes(LIMIT_BYTES + 1))}
    await ann.locator("input").set_input_files(
        [{"name": name, "mimeType": media_type, "buffer": data} for name, (media_type, data) in chosen.items()]
    )
    await button(ann, "Send").click()
    await expect(ann.get_by_role("alert")).to_contain_text("too large")
    await expect(ben.locator(".message")).to_have_count(len(files))
    await site.check_accessibility()

    for name, (media_type, data) in files.items():
        is_picture = media_type == "image/png"
        if is_picture:
            await button(ben, name).click()
            await site.check_accessibility()
        async with ben.page.expect_download() as starting:
            await ben.get_by_role("link", name="Download" if is_picture else name).last.click()
        saved = await starting.value
        assert (saved.suggested_filename, await asyncio.to_thread((await saved.path()).read_bytes)) == (name, data)

    await button(ben, "Close").click()
    for selector, name in (("audio", "录音.wav"), ("video", "球.webm")):
        await ben.get_by_role("button", name=name).press("Space")
        await expect(ben.locator(selector)).to_have_js_property("readyState", 4)
    await expect(ben.locator("audio")).to_have_js_property("paused", True)
    await expect(ben.locator("video")).to_have_js_property("paused", False)
