"""The elements with `wukong.files.access: members`, in Chromium, WebKit and Firefox."""

import re
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Browser, expect

from tests.scenarios.elements_site import Site, open_site, serving
from tests.scenarios.pages.test_element_files import (
    PICTURE,
    PICTURE_WIDTHS,
    PLAY_FIRST_VIDEO,
    VIDEO,
    upload,
)
from tests.support.browser import AWAY
from tests.support.driven_page import DrivenPage
from tests.support.engines import ENGINES, Engines
from tests.support.files import download, file_settings, request
from tests.support.server import ServerProcess
from wukong.client import ChannelType

pytestmark = pytest.mark.timeout(240)
DOT = bytes.fromhex("47494638396101000100800000000000ffffff2c00000000010001000002024401003b")
"""A GIF of one pixel."""
COUNT_CALLS = """void (() => {
    const send = WebSocket.prototype.send;
    window.callsCount = 0;
    WebSocket.prototype.send = function (text) {
        callsCount += text.includes('"file_urls"');
        send.call(this, text);
    };
})()"""
SHIFT_KEYS = """
from pathlib import Path
from wukong.api.files.keys import KeyCipher, period_end_s
from wukong.api.user_calls.files import file_urls

def shift(now_s):
    return now_s + 86_400 * int(Path({path!r}).read_text())

read_key = KeyCipher.read_key
KeyCipher.read_key = lambda self, file_id, key, now_s: read_key(self, file_id, key, shift(now_s))
file_urls.period_end_s = lambda uid, lifetime, now_s: period_end_s(uid, lifetime, shift(now_s))
"""
"""Puts the clock of the server's keys ahead by the days in a file."""
ARE_MESSAGES_STORED = """import(`${location.origin}/sdk/indexeddb.js`).then(async (module) => {
    const storage = module.createIndexedDbStorage();
    const values = await Promise.all((await storage.getAllKeys()).map((key) => storage.getItem(key)));
    return ["photo.png", "ball.webm"].every((name) => values.join().includes(name));
})"""
WAKE_AFTER_A_WEEK = "void (Date.now = ((now) => () => now() + 8 * 86_400_000)(Date.now), client.reconnect())"
PLAY_AS_THE_KEY_ARRIVES = """(video) => {
    const unsubscribe = client.subscribe(() => {
        if (inbox.chat.lastMessage.file.url !== video.src) {
            unsubscribe();
            Object.assign(video, { muted: true }).play().catch(() => {});
            inbox.focus();
        }
    });
    client.resume();
}"""
"""`focus` draws the element at once, so the player gets the new key before its event `play`."""


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    directory = tmp_path_factory.mktemp("private")
    with serving(directory, before=SHIFT_KEYS.format(path=str(directory / "days")), files=file_settings()) as server:
        yield server


@pytest_asyncio.fixture(loop_scope="session")
async def site(node: ServerProcess, browser: Browser) -> AsyncIterator[Site]:
    set_day(node, 0)
    async with open_site(node, browser) as opened:
        await set_access(opened, "members")
        yield opened


@pytest_asyncio.fixture(loop_scope="session", params=ENGINES)
async def ann(request: pytest.FixtureRequest, site: Site, engines: Engines) -> AsyncIterator[DrivenPage]:
    """Ann's list of chats in each engine."""
    url = site.page_url(site.ann, opens_team=False)
    async with engines.opening(request.param, url, [AWAY, "status of 403"]) as page:
        await page.expect("window.client?.state", "connected")
        yield page


async def set_access(site: Site, mode: str) -> None:
    await site.admin.call("POST", "/file/access", body={"access": mode})


def set_day(node: ServerProcess, day: int) -> None:
    (node.directory / "next-days").write_text(str(day))
    (node.directory / "next-days").replace(node.directory / "days")


async def upload_picture(site: Site, data: bytes = PICTURE) -> dict[str, Any]:
    return await upload(site, "photo.png", "image/png", data) | {"type": 2}


async def count_downloaded_bytes(node: ServerProcess) -> float:
    _, text = await request("GET", f"{node.http_url}/metrics")
    [count] = re.findall(r'wukong_file_transferred_bytes_total\{.*"download".*\} (.*)', text.decode())
    return float(count)


async def test_a_picture_is_downloaded_once_and_leaves_the_page_of_a_banned_or_removed_member(
    node: ServerProcess, site: Site, ann: DrivenPage
) -> None:
    picture = await upload_picture(site)
    await site.post(site.ben, picture, f"also at {picture['url']}")
    await ann.click(".chats button", "Team")
    await ann.expect(PICTURE_WIDTHS, [1280])
    url, link = await ann.evaluate("[all('.preview img')[0].src, all('.words a')[0].href]")
    assert [await download(each) for each in (url, link, picture["url"])] == [PICTURE, PICTURE, 403]

    downloaded_bytes = await count_downloaded_bytes(node)
    await ann.evaluate("void client.logout().then(() => (window.isLoggedOut = true))")
    await ann.expect("window.isLoggedOut")
    await ann.open(site.page_url(site.ann))
    await ann.expect(PICTURE_WIDTHS, [1280])
    assert await count_downloaded_bytes(node) == downloaded_bytes > 0

    await site.admin.ban(site.ann)
    await ann.expect("all('img[src*=wkfile], a[href*=\"key=\"]').length", 0)
    await site.admin.unban(site.ann)
    await ann.evaluate("client.resume()")
    await ann.expect(PICTURE_WIDTHS, [1280])

    await site.admin.remove_subscribers(site.team, ChannelType.GROUP, [site.ann])
    await ann.expect("all('img[src*=wkfile], a[href*=\"key=\"]').length", 0)
    assert await download(url) == 403
    await site.admin.add_subscribers(site.team, ChannelType.GROUP, [site.ann])
    await site.post(site.ben, await upload_picture(site, DOT))
    await ann.expect(f"{PICTURE_WIDTHS}.at(-1)", 1)

    await ann.evaluate("void inbox.chat.send(inbox.chat.lastMessage.image.url)")
    await ann.expect("inbox.chat.lastMessage.messageSeq", 4)
    assert (await ann.evaluate("inbox.chat.lastMessage.text")).endswith("/photo.png")


async def test_private_files_have_a_notice_after_an_offline_reload_and_load_with_the_connection(
    site: Site, ann: DrivenPage
) -> None:
    await site.post(site.ben, await upload_picture(site), await upload(site, "ball.webm", "video/webm", VIDEO))
    await ann.click(".chats button", "Team")
    await ann.expect(PICTURE_WIDTHS, [1280])
    await ann.expect(ARE_MESSAGES_STORED)
    site.offline_uids.add(site.ann)
    await ann.open(site.page_url(site.ann))
    await ann.expect("texts('.load-failure')", ["Loads when you are back online."] * 2)
    await ann.expect("texts('.file strong')", ["photo.png", "ball.webm"])

    site.offline_uids.clear()
    await ann.evaluate("client.resume()")
    await ann.expect(f"[{PICTURE_WIDTHS}, all('video[src*=key]').length, all('.load-failure').length]", [[1280], 1, 0])


async def test_a_new_key_interrupts_no_video_and_replaces_one_that_is_refused(
    node: ServerProcess, site: Site, ann: DrivenPage
) -> None:
    await site.post(site.ben, *[await upload(site, "ball.webm", "video/webm", VIDEO) for _ in range(2)])
    await ann.click(".chats button", "Team")
    await ann.expect("all('video[src*=key]').length", 2)
    await ann.evaluate(PLAY_FIRST_VIDEO)
    await ann.expect("video.currentTime > 1")
    await ann.evaluate("void ['emptied', 'pause'].map((name) => video.addEventListener(name, () => (window.cut = 1)))")

    set_day(node, 7)
    await ann.evaluate(WAKE_AFTER_A_WEEK)
    await ann.expect("inbox.chat.messages[0].file.url !== video.src")
    await ann.expect("all('video')[1].src === inbox.chat.messages[1].file.url")
    position_s = await ann.evaluate("video.currentTime")
    await ann.expect(f"video.currentTime > {position_s} && video.isConnected && !window.cut")

    set_day(node, 16)
    await ann.evaluate("void Object.assign(all('video')[1], { muted: true }).play().catch(() => {})")
    await ann.expect("all('video')[1]?.currentTime > 0")


async def test_an_open_page_replaces_keys_that_a_new_secret_or_a_logout_has_ended(site: Site, ann: DrivenPage) -> None:
    link = "all('a[href*=\"menu.txt?key=\"]')[0]?.href"
    await site.post(site.ben, await upload(site, "menu.txt", "text/plain", b"soup"))
    await site.post(site.ben, await upload(site, "ball.webm", "video/webm", VIDEO))
    await ann.click(".chats button", "Team")
    await ann.expect(f"all('video[src*=key]').length === 1 && !!{link}")

    async def end_keys(path: str, **body: object) -> str:
        """Returns the condition that the link has another key."""
        old = await ann.evaluate(link)
        await site.admin.call("POST", path, body=body)
        assert await download(old) == 403
        return f"![undefined, {old!r}].includes({link})"

    # A player notices its failure. A link gets its key with the next sync.
    is_renewed = await end_keys("/file/replace_secret")
    await ann.evaluate("void Object.assign(all('video')[0], { muted: true }).play().catch(() => {})")
    await ann.expect(f"all('video')[0]?.currentTime > 0 && {is_renewed}")

    is_renewed = await end_keys("/file/replace_secret")
    await ann.evaluate("void document.dispatchEvent(new Event('visibilitychange'))")
    await ann.expect(is_renewed)

    is_renewed = await end_keys("/user/device_quit", uid=site.ann, device_flag=-1)
    await ann.expect("client.state", "stopped")
    await ann.evaluate("client.start()")
    await ann.expect(is_renewed)
    assert await download(await ann.evaluate(link)) == b"soup"


async def test_a_video_plays_although_its_new_key_arrives_with_the_click(site: Site) -> None:
    await site.post(site.ben, await upload(site, "ball.webm", "video/webm", VIDEO))
    ann = await site.visit(site.ann, forgiven=["status of 403"])
    video = ann.locator("video[src*=key]")
    await video.wait_for()
    # A sync must not bring the new key too early.
    await ann.page.evaluate("client.pause()")
    await expect(ann.locator(".connection")).to_be_visible()
    await site.admin.call("POST", "/file/replace_secret", body={})
    await video.evaluate(PLAY_AS_THE_KEY_ARRIVES)
    await expect(video).not_to_have_js_property("currentTime", 0)


async def test_fifty_pictures_cost_two_calls_at_most_and_a_chat_without_files_none(site: Site, ann: DrivenPage) -> None:
    await site.admin.send_message(site.ann, ChannelType.PERSON, b'{"type": 1, "content": "hi"}', from_uid=site.cora)
    for _ in range(50):
        picture, cover = [await upload_picture(site, DOT) for _ in range(2)]
        await site.post(site.ben, picture | {"cover": cover["url"], "width": 800, "height": 600})
    await ann.expect("client.unread", 51)
    # After a new login, the chat has only its last message.
    await ann.evaluate("void client.logout().then(() => (window.isLoggedOut = true))")
    await ann.expect("window.isLoggedOut")
    await ann.open(site.page_url(site.ann, opens_team=False))
    await ann.evaluate(COUNT_CALLS)
    await ann.click(".chats button", "Cora")
    await ann.expect("inbox.chat?.isLoaded && texts('.words')", ["hi"])
    assert await ann.evaluate("callsCount") == 0

    await ann.click(".chats button", "Team")
    await ann.expect(f"{PICTURE_WIDTHS}.includes(1) && inbox.chat.messages.every((each) => each.image.cover)")
    await ann.expect("inbox.chat.unread < 50")
    assert 1 <= await ann.evaluate("callsCount") <= 2


async def test_an_open_page_follows_a_change_of_the_mode(site: Site, ann: DrivenPage) -> None:
    await set_access(site, "link")
    await site.post(site.ben, await upload_picture(site))
    await ann.click(".chats button", "Team")
    await ann.evaluate("client.refresh()")
    await ann.expect(f"{PICTURE_WIDTHS}.length === 1 && !inbox.chat.lastMessage.image.url.includes('?')")
    for count, mode in enumerate(("members", "link"), start=2):
        await set_access(site, mode)
        await site.post(site.ben, await upload_picture(site))
        await ann.expect(f"{PICTURE_WIDTHS}.length === {count} && {PICTURE_WIDTHS}.at(-1)", 1280)
