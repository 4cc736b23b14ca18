"""Photos and voice messages on their way from the draft to a reader, in each engine that can send them."""

import asyncio
from pathlib import Path

import pytest
import pytest_asyncio
from playwright.async_api import Browser, expect

from tests.scenarios.elements_site import Site
from tests.scenarios.pages.test_element_files import STORED_FILES_AND_MESSAGES, ann, node, site, store  # noqa: F401
from tests.support.driven_page import ENTER, DrivenPage
from tests.support.engines import Engines
from tests.support.files import download
from tests.support.photos import LATITUDE, save_photos

# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)
TURN_ON = "void (inbox.features = 'voice')"
HOLD_CHECKS = """void (() => {
    File.prototype.slice = () => ({ arrayBuffer: () => new Promise(() => {}) });
    const startTimer = setTimeout;
    window.setTimeout = (run, delayMs) => startTimer(run, delayMs === 15_000 ? 1e9 : delayMs);
})()"""
"""No check of a file ends, not even by its time limit of 15 seconds."""
RAW_PHOTO = b"II*\0" + bytes(400)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def photo(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return (await save_photos(browser, tmp_path_factory.mktemp("photo"), size=(2000, 1500)))[0]


async def send_and_reload_during_the_check(site: Site, page: DrivenPage, path: Path) -> None:
    await page.evaluate(HOLD_CHECKS)
    await page.choose_file(path)
    await page.click("textarea")
    await page.type(f"look{ENTER}")
    await page.expect(STORED_FILES_AND_MESSAGES, [1, 2])
    assert await page.evaluate("texts('.checking')") == ["Not sent yet: checking the files…"]
    await page.open(site.page_url(site.ann))


async def test_a_photo_survives_a_reload_during_its_check_and_arrives_small_with_a_thumbnail(
    site: Site, ann: DrivenPage, photo: Path
) -> None:
    await send_and_reload_during_the_check(site, ann, photo)
    await ann.expect("all('.message.sent').length", 2)
    picture, text = await ann.evaluate("inbox.chat.messages.map((each) => each.content)")
    assert (picture["width"], picture["height"], text["content"]) == (1600, 1200, "look")
    sent = await download(picture["url"])
    assert isinstance(sent, bytes) and LATITUDE not in sent
    assert len(sent) < (await asyncio.to_thread(photo.stat)).st_size / 2
    ben = await site.visit(site.ben)
    await expect(ben.locator(".preview img")).to_have_js_property("naturalWidth", 560)
    await ann.expect(STORED_FILES_AND_MESSAGES, [0, 0])


@pytest.mark.parametrize("ann", ["chromium"], indirect=True)
async def test_a_file_that_may_keep_its_position_asks_for_consent_after_a_reload_during_its_check(
    site: Site, ann: DrivenPage, tmp_path: Path
) -> None:
    path = tmp_path / "raw.tif"
    await asyncio.to_thread(path.write_bytes, RAW_PHOTO)
    await send_and_reload_during_the_check(site, ann, path)
    await ann.expect("texts('.message.sent .words')", ["look"])
    await ann.expect("texts('.message.failed').join().includes('may reveal where it was taken')")
    await ann.click(".message.failed button", "Send anyway")
    await ann.expect("all('.message.sent').length", 2)
    assert await download(await ann.evaluate("inbox.chat.lastMessage.content.url")) == RAW_PHOTO


@pytest.mark.parametrize("ann", ["chromium"], indirect=True)
async def test_the_user_and_the_app_learn_of_a_photo_that_could_not_be_shrunk(ann: DrivenPage, photo: Path) -> None:
    await ann.evaluate("void (Worker.prototype.postMessage = () => { throw new Error('out of memory') })")
    await ann.evaluate("void client.on('error', (error) => (window.reported = error.message))")
    await ann.evaluate(TURN_ON)
    await ann.choose_file(photo)
    await ann.click("textarea")
    await ann.type(ENTER)
    await ann.expect("inbox.chat.lastMessage?.state === 'sent' && inbox.chat.lastMessage.image.width", 2000)
    await ann.expect("texts('[role=alert]')", ["This browser could not shrink a photo, so its full size is used."])
    assert (await ann.evaluate("reported")).endswith("out of memory")


# WebKitGTK has no fake microphone.
@pytest.mark.parametrize(
    ("ann", "media_type", "reader_engine"),
    [("firefox", "audio/ogg", "chromium"), ("chromium", "audio/webm", "firefox")],
    indirect=["ann"],
)
async def test_a_voice_message_of_one_engine_seeks_and_plays_in_the_other(
    site: Site, ann: DrivenPage, engines: Engines, media_type: str, reader_engine: str
) -> None:
    await ann.evaluate(TURN_ON)
    await ann.click(".record")
    await ann.expect("texts('[role=timer]')[0] >= '0:03'")
    await ann.click(".recorder .primary")
    await ann.expect("inbox.chat.lastMessage?.state", "sent")
    content = await ann.evaluate("inbox.chat.lastMessage.content")
    assert content["media_type"] == media_type
    assert content["size"] / content["second"] * 60 < 300_000

    async with engines.opening(reader_engine, site.page_url(site.ben)) as ben:
        await ben.click(".sound input")
        # The element seeks once the file has opened. On a busy page, Chromium would play a few milliseconds first.
        await ben.evaluate("Object.assign(all('audio')[0], {preload: 'auto'}).load()")
        await ben.expect("all('audio')[0].currentTime > 0 && !all('audio')[0].seeking")
        # Without a sound card, Firefox plays only muted audio.
        await ben.evaluate("all('audio')[0].muted = true")
        await ben.click(".toggle")
        await ben.expect("all('audio')[0]?.ended")
        start_s, length_s = await ben.evaluate("[all('audio')[0].played.start(0), all('audio')[0].duration]")
        assert 0.5 < start_s < length_s < content["second"] + 2
